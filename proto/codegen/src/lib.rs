//! What an application's `build.rs` calls.
//!
//! ```text
//! .proto ──protox──▶ descriptors ─┬─ tonic-prost-build ─▶ messages, FooClient, FooServer   (tonic's own)
//!                                 ├─ handle ────────────▶ FooHandle: direct when local, gRPC when not
//!                                 └─────────────────────▶ PACKAGE.descriptors.bin          (reflection)
//! ```
//!
//! ```no_run
//! // build.rs
//! fn main() -> Result<(), outpost_build::Error> {
//!     outpost_build::compile(&["proto/shop/v1/cart.proto"])
//! }
//! ```
//!
//! The application includes the code as with tonic: `tonic::include_proto!("shop.v1")`. For a service `Cart`, the code
//! contains a `CartHandle` beside `cart_client::CartClient` and `cart_server::{Cart, CartServer}`. No `protoc` is
//! needed.
//!
//! `import "outpost/v1/options.proto"` works without a copy of that file. Its options declare what happens to a call
//! whose answer was lost.

mod calls;
mod entities;
mod handle;
mod names;
mod options;
#[expect(unreachable_pub, reason = "`outpost-proto` exports the same file")]
mod routing;

use std::{
    collections::HashSet,
    fmt, io,
    path::{Path, PathBuf},
};

use prost_reflect::prost::Message as _;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use protox::file::{ChainFileResolver, GoogleFileResolver, IncludeFileResolver};
pub use tonic_prost_build;

use options::{Fault, Options};

/// Compiles `.proto` files with the default settings.
///
/// If the files are below the folder `proto`, imports are looked up there. Otherwise they are looked up in the files'
/// own folders.
///
/// # Errors
/// See [`Builder::compile`].
pub fn compile(files: &[impl AsRef<Path>]) -> Result<(), Error> {
    configure().compile(files)
}

/// Returns settings that can be changed before the compilation, for applications that [`compile`] does not fit.
#[must_use]
pub fn configure() -> Builder {
    Builder {
        includes: Vec::new(),
        out_dir: None,
        handles: Some("Handle".to_owned()),
        tonic: tonic_prost_build::configure(),
        prost: prost_build::Config::new(),
    }
}

/// The settings for compiling `.proto` files. [`configure`] returns the defaults.
#[derive(Debug)]
pub struct Builder {
    includes: Vec<PathBuf>,
    out_dir: Option<PathBuf>,
    handles: Option<String>,
    tonic: tonic_prost_build::Builder,
    prost: prost_build::Config,
}

impl Builder {
    /// Adds a folder in which imports are looked up. The first call replaces the default.
    #[must_use]
    pub fn include(mut self, dir: impl Into<PathBuf>) -> Self {
        self.includes.push(dir.into());
        self
    }

    /// Writes the code into this folder instead of cargo's `OUT_DIR`.
    #[must_use]
    pub fn out_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.out_dir = Some(dir.into());
        self
    }

    /// Names the handles otherwise: with the suffix `Port`, the handle of a service `Cart` is `CartPort`. Use this for
    /// published interfaces that have a message `CartHandle`.
    #[must_use]
    pub fn handle_suffix(mut self, suffix: impl Into<String>) -> Self {
        self.handles = Some(suffix.into());
        self
    }

    /// Generates no handles, and so the same code as tonic does. Calls between modules of one process are then encoded, and
    /// server reflection does not know the services.
    #[must_use]
    pub fn without_handles(mut self) -> Self {
        self.handles = None;
        self
    }

    /// Changes the settings of [`tonic_prost_build`]: extern paths, attributes, bytes and the like. Settings about files
    /// and `protoc` have no effect: see [`Builder::out_dir`].
    ///
    /// ```no_run
    /// outpost_build::configure()
    ///     .tonic(|tonic| tonic.bytes(".").type_attribute(".shop.v1.Sku", "#[derive(Hash, Eq)]"))
    ///     .compile(&["proto/shop.proto"])?;
    /// # Ok::<(), outpost_build::Error>(())
    /// ```
    #[must_use]
    pub fn tonic(mut self, change: impl FnOnce(tonic_prost_build::Builder) -> tonic_prost_build::Builder) -> Self {
        self.tonic = change(self.tonic);
        self
    }

    /// Changes the settings of [`prost_build`] that [`Builder::tonic`] does not offer.
    #[must_use]
    pub fn prost(mut self, change: impl FnOnce(&mut prost_build::Config)) -> Self {
        change(&mut self.prost);
        self
    }

    /// Compiles the files into `OUT_DIR`. Cargo runs the build script again when one of the files or their imports
    /// changes.
    ///
    /// # Errors
    /// [`Error::Proto`] when a file does not parse or check, with its place; [`Error::NameTaken`] when a message has the
    /// name of a handle; [`Error::Output`] when the code can't be written.
    pub fn compile(mut self, files: &[impl AsRef<Path>]) -> Result<(), Error> {
        let includes = if self.includes.is_empty() { default_includes(files) } else { self.includes };
        let ParsedFiles { mut descriptors, embedded, options, sources } = parse(files, &includes)?;
        #[expect(clippy::print_stdout, reason = "how a build script speaks to cargo")]
        for source in &sources {
            println!("cargo:rerun-if-changed={}", source.display());
        }
        if let Some(suffix) = &self.handles {
            handle_names_are_free(&descriptors, suffix)?;
        }

        let out_dir = match self.out_dir {
            Some(dir) => dir,
            None => PathBuf::from(std::env::var_os("OUT_DIR").ok_or(Error::NoOutDir)?),
        };
        let comments = with_comments(&descriptors).encode_to_vec();
        let with_services = descriptors.file.iter().filter(|file| !file.service.is_empty());
        let packages: HashSet<&str> = with_services.map(FileDescriptorProto::package).collect();
        for package in packages {
            for (file, bytes) in
                [(handle::descriptors_file(package), &embedded), (handle::comments_file(package), &comments)]
            {
                let path = out_dir.join(file);
                std::fs::write(&path, bytes).map_err(|error| Error::Output { path, error })?;
            }
        }

        // Only this crate uses the file, and no message depends on it.
        descriptors.file.retain(|file| file.name() != options::FILE);
        let generator = handle::Generator::around(self.tonic.clone().service_generator(), options, self.handles);
        // A live topic has the name of its messages.
        self.prost.enable_type_names();
        self.prost.service_generator(Box::new(generator));
        // If tonic builds neither side, it does not replace the generator.
        self.tonic
            .out_dir(&out_dir)
            .build_client(false)
            .build_server(false)
            .compile_fds_with_config(descriptors, self.prost)
            .map_err(|error| Error::Output { path: out_dir, error })
    }
}

/// The reason why `.proto` files could not be compiled. The `Debug` output is the message, since that is what cargo
/// prints for a failed `build.rs`.
#[derive(thiserror::Error)]
pub enum Error {
    /// An error in a file: `FILE:LINE:COLUMN: what is wrong`, where the position is known.
    #[error("{0}")]
    Proto(String),
    /// A message or enum that has the name of a service's handle.
    #[error(
        "{file}: `{name}` has the name of the handle of service `{service}`; name handles otherwise, with \
         `outpost_build::configure().handle_suffix(\"Port\")`"
    )]
    NameTaken {
        /// The file that defines the service.
        file: String,
        /// The name with two meanings.
        name: String,
        /// The service of the handle.
        service: String,
    },
    /// A failure to write the generated code.
    #[error("{}: {error}", path.display())]
    Output {
        /// The path of the file or folder.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A call from outside a build script.
    #[error("OUT_DIR is not set: call outpost_build from a build script (build.rs)")]
    NoOutDir,
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the files with their comments, for OpenAPI. Leaves out the files of options and well-known types, and each
/// location without a comment.
fn with_comments(descriptors: &FileDescriptorSet) -> FileDescriptorSet {
    let mut files = descriptors.clone();
    files.file.retain(|file| !["google.protobuf", "google.api", "outpost.v1"].contains(&file.package()));
    for info in files.file.iter_mut().filter_map(|file| file.source_code_info.as_mut()) {
        info.location.retain(|location| location.leading_comments.is_some() || location.trailing_comments.is_some());
    }
    files
}

fn default_includes(files: &[impl AsRef<Path>]) -> Vec<PathBuf> {
    let root = Path::new("proto");
    let mut dirs: Vec<PathBuf> = Vec::new();
    for file in files {
        let file = file.as_ref();
        let dir = if file.starts_with(root) { root } else { file.parent().unwrap_or(Path::new(".")) };
        // The parent of a bare file name is "".
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        if !dirs.iter().any(|known| known == dir) {
            dirs.push(dir.to_owned());
        }
    }
    dirs
}

/// The parsed files and their imports.
struct ParsedFiles {
    /// The descriptors with comments, and without options that are not protobuf's own.
    descriptors: FileDescriptorSet,
    /// The descriptors that nodes get. They have no comments, which are most of a descriptor's size and which neither
    /// reflection nor the compatibility check reads. They keep the options, since nodes read these.
    embedded: Vec<u8>,
    options: Options,
    /// The paths of all files that were read.
    sources: Vec<PathBuf>,
}

fn parse(files: &[impl AsRef<Path>], includes: &[PathBuf]) -> Result<ParsedFiles, Error> {
    let mut resolver = ChainFileResolver::new();
    // These resolvers come first, so that copies of these files are ignored. A copy of the options file may be older, and
    // the compiler can't read protobuf's newest `descriptor.proto`.
    resolver.add(options::Resolver);
    resolver.add(GoogleFileResolver::new());
    for include in includes.iter() {
        resolver.add(IncludeFileResolver::new(include.clone()));
    }
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(files).map_err(|error| Error::Proto(located(&error, includes)))?;
    let options = options::read(&compiler.descriptor_pool()).map_err(|faults| {
        let lines: Vec<String> = faults.iter().map(|fault| told(fault, includes)).collect();
        Error::Proto(lines.join("\n"))
    })?;
    Ok(ParsedFiles {
        descriptors: compiler.file_descriptor_set(),
        sources: compiler.files().filter_map(|file| file.path().map(Path::to_owned)).collect(),
        embedded: compiler.include_source_info(false).encode_file_descriptor_set(),
        options,
    })
}

/// Formats a fault like an error of the compiler.
fn told(Fault { file, at, problem }: &Fault, includes: &[PathBuf]) -> String {
    let path = path_of(file, includes).map_or_else(|| file.clone(), |path| path.display().to_string());
    match at {
        Some((line, column)) => format!("{path}:{line}:{column}: {problem}"),
        None => format!("{path}: {problem}"),
    }
}

/// Returns the path of a file relative to the build script, so that an editor can open it.
fn path_of(file: &str, includes: &[PathBuf]) -> Option<PathBuf> {
    includes.iter().map(|include| include.join(file)).find(|path| path.exists())
}

/// Formats a compiler error with the file's path: `shop/v1/cart.proto:3:9: ...`.
fn located(error: &protox::Error, includes: &[PathBuf]) -> String {
    // protox's `Debug` is the text with file, line and column; its `Display` has no place.
    let mut text = format!("{error:?}");
    if text.contains("name 'outpost.v1.") {
        text.push_str("; add `import \"outpost/v1/options.proto\";`");
    }
    let Some(file) = error.file() else { return text };
    let path = path_of(file, includes);
    if let Some(fault) = path.as_deref().and_then(edition) {
        return fault;
    }
    match (text.strip_prefix(file), path) {
        (Some(rest), Some(path)) => format!("{}{rest}", path.display()),
        (Some(_), None) => text,
        (None, Some(path)) => format!("{}: {text}", path.display()),
        (None, None) => format!("{file}: {text}"),
    }
}

/// Returns the error for a file that is written in an edition of protobuf, which the compiler does not know yet.
fn edition(path: &Path) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    let says =
        |line: &str| line.trim_start().strip_prefix("edition").is_some_and(|rest| rest.trim_start().starts_with('='));
    let at = text.lines().position(says)?;
    let path = path.display();
    Some(format!(
        "{path}:{}:1: editions of protobuf are not supported; compile a copy that begins with `syntax = \"proto3\";` and has \
         no `features`",
        at + 1
    ))
}

fn handle_names_are_free(descriptors: &FileDescriptorSet, suffix: &str) -> Result<(), Error> {
    // prost turns `cart_handle` into `CartHandle`.
    let folded = |name: &str| name.replace('_', "").to_ascii_lowercase();
    let mut types = HashSet::new();
    for file in &descriptors.file {
        types.extend(file.message_type.iter().map(|message| (file.package(), folded(message.name()))));
        types.extend(file.enum_type.iter().map(|kind| (file.package(), folded(kind.name()))));
    }
    for file in &descriptors.file {
        for service in &file.service {
            let name = format!("{}{suffix}", service.name());
            if types.contains(&(file.package(), folded(&name))) {
                let file = file.name().to_owned();
                let service = service.name().to_owned();
                return Err(Error::NameTaken { file, name, service });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns the error for the content of one file.
    fn error_of(proto: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("shop")).unwrap();
        let file = dir.path().join("shop/cart.proto");
        fs::write(&file, proto).unwrap();
        let includes = [dir.path().to_owned()];
        let error = match parse(&[&file], &includes) {
            Err(error) => error,
            Ok(parsed) => handle_names_are_free(&parsed.descriptors, "Handle").unwrap_err(),
        };
        // Cargo shows the `Debug` output of a failed build script.
        format!("{error:?}").replace(&*dir.path().to_string_lossy(), "DIR")
    }

    #[test]
    fn a_fault_has_file_line_and_column() {
        let text = error_of("syntax = \"proto3\";\nmessage Cart {\n  int32 lines 1;\n}\n");
        assert!(text.starts_with("DIR/shop/cart.proto:3:15: "), "{text}");
    }

    #[test]
    fn unknown_type_error_has_its_position() {
        let text = error_of("syntax = \"proto3\";\nmessage Cart {\n  Line line = 1;\n}\n");
        assert!(text.starts_with("DIR/shop/cart.proto:3:3: ") && text.contains("Line"), "{text}");
    }

    #[test]
    fn missing_import_error_has_its_position() {
        let text = error_of("syntax = \"proto3\";\nimport \"shop/line.proto\";\n");
        assert!(text.starts_with("DIR/shop/cart.proto:2:1: ") && text.contains("shop/line.proto"), "{text}");
    }

    #[test]
    fn option_without_its_import_is_refused_with_the_import() {
        let text =
            error_of("syntax = \"proto3\";\npackage shop;\nservice Cart { option (outpost.v1.key) = \"id\"; }\n");
        assert!(text.ends_with("add `import \"outpost/v1/options.proto\";`"), "{text}");
    }

    #[test]
    fn edition_is_refused_with_the_way_out() {
        let text = error_of("// comment\nedition = \"2023\";\npackage shop;\n");
        assert!(text.starts_with("DIR/shop/cart.proto:2:1: editions") && text.contains("proto3"), "{text}");
    }

    /// Trees of published files often have the newest `descriptor.proto`, which the compiler can't read.
    #[test]
    fn copies_of_protobufs_own_files_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("google/protobuf")).unwrap();
        fs::write(dir.path().join("google/protobuf/descriptor.proto"), "syntax = \"of the future\";").unwrap();
        let file = dir.path().join("cart.proto");
        fs::write(&file, "syntax = \"proto3\";\nimport \"google/protobuf/descriptor.proto\";\nservice Cart {}")
            .unwrap();
        assert!(parse(&[&file], &[dir.path().to_owned()]).is_ok());
    }

    #[test]
    fn a_message_named_like_a_handle_is_refused() {
        let text = error_of("syntax = \"proto3\";\npackage shop;\nservice Cart {}\nmessage CartHandle {}\n");
        assert_eq!(
            text,
            "shop/cart.proto: `CartHandle` has the name of the handle of service `Cart`; name handles otherwise, with \
             `outpost_build::configure().handle_suffix(\"Port\")`"
        );
    }

    #[test]
    fn method_without_a_usable_key_is_refused_with_the_remedy() {
        for (key, method, remedy) in [
            ("user", "(Ask);", "has the fields [id, tags, weight]; give the method `option (outpost.v1.method_key)"),
            ("id.name", "(Ask);", "the field before `name` is no message"),
            ("tags", "(Ask);", "`Ask.tags` is repeated"),
            ("weight", "(Ask);", "a key is an integer, string, bytes, bool or enum"),
            ("id", "(Ask) { option (outpost.v1.keyless) = EACH; }", "return a stream"),
            ("id", "(stream Ask); option (outpost.v1.entities) = true;", "must be unary"),
        ] {
            let text = error_of(&format!(
                "syntax = 'proto3'; import 'outpost/v1/options.proto';\n\
                 message Ask {{ string id = 1; repeated string tags = 2; float weight = 3; }}\n\
                 service Cart {{ option (outpost.v1.key) = '{key}';\nrpc Add(Ask) returns {method} }}"
            ));
            assert!(text.starts_with("DIR/shop/cart.proto:4:1: method `Add`") && text.contains(remedy), "{text}");
        }
    }

    /// Returns the error for one method with options. The method is in line 8 of its file.
    fn error_of_method(method: &str) -> String {
        error_of(&format!(
            "syntax = \"proto3\";\npackage shop;\nimport \"outpost/v1/options.proto\";\n\
             message Ask {{ uint64 after = 1; repeated uint64 all = 2; oneof a {{ uint64 one = 3; }} string name = 4; }}\n\
             message Event {{ uint64 sequence = 1; Ask ask = 2; bool flag = 3; bytes raw = 4; }}\n\n\
             service Cart {{\n{method}\n}}\n"
        ))
    }

    fn error_of_resume(response: &str, request: &str) -> String {
        error_of_method(&format!(
            "rpc Watch(Ask) returns (stream Event) {{\n  option (outpost.v1.resume) = {{ {response} {request} }};\n}}"
        ))
    }

    #[test]
    fn dedupe_delivery_of_streaming_methods_is_refused() {
        for kind in ["stream Ask) returns (Event", "Ask) returns (stream Event", "stream Ask) returns (stream Event"] {
            let text = error_of_method(&format!("rpc Add({kind}) {{\n  option (outpost.v1.delivery) = DEDUPE;\n}}"));
            assert!(text.starts_with("DIR/shop/cart.proto:9:3: method `Add` streams"), "{text}");
        }
    }

    #[test]
    fn only_server_streaming_methods_can_be_resumed() {
        for kind in ["Ask) returns (Event", "stream Ask) returns (Event", "stream Ask) returns (stream Event"] {
            let option = "option (outpost.v1.resume) = { response_field: \"sequence\" request_field: \"after\" };";
            let text = error_of_method(&format!("rpc Add({kind}) {{\n  {option}\n}}"));
            assert!(text.starts_with("DIR/shop/cart.proto:9:3: method `Add` can't be resumed"), "{text}");
        }
    }

    #[test]
    fn resume_fields_must_exist_and_match() {
        let sequence = "response_field: \"sequence\"";
        let after = "request_field: \"after\"";
        for (response, request, problem) in [
            (
                "response_field: \"sequel\"",
                after,
                "message `shop.Event` has no field `sequel`; it has `sequence`, `ask`",
            ),
            (sequence, "request_field: \"before\"", "message `shop.Ask` has no field `before`; it has `after`"),
            ("", after, "`response_field` is missing: name a field of message `shop.Event`"),
            (sequence, "", "`request_field` is missing: name a field of message `shop.Ask`"),
            (sequence, "request_field: \"name\"", "`shop.Event.sequence` is uint64 and `shop.Ask.name` is string"),
            (sequence, "request_field: \"all\"", "`shop.Ask.all` can't tell a place in a stream"),
            (sequence, "request_field: \"one\"", "`shop.Ask.one` can't tell a place in a stream"),
            ("response_field: \"ask\"", after, "`shop.Event.ask` can't tell a place in a stream"),
            ("response_field: \"flag\"", after, "`shop.Event.flag` can't tell a place in a stream"),
        ] {
            let text = error_of_resume(response, request);
            assert!(text.starts_with("DIR/shop/cart.proto:9:3: ") && text.contains(problem), "{text}");
        }
    }

    #[test]
    fn every_invalid_option_is_reported() {
        let text = error_of_method(
            "rpc A(Ask) returns (stream Event) {\n  option (outpost.v1.delivery) = DEDUPE;\n}\n\
             rpc B(Ask) returns (Event) {\n  option (outpost.v1.resume) = {};\n}",
        );
        let places: Vec<_> = text.lines().map(|line| line.split(": ").next().unwrap()).collect();
        assert_eq!(places, ["DIR/shop/cart.proto:9:3", "DIR/shop/cart.proto:12:3"], "{text}");
    }

    #[test]
    fn unknown_delivery_error_has_its_position() {
        let text = error_of_method("rpc Add(Ask) returns (Event) {\n  option (outpost.v1.delivery) = TWICE;\n}");
        assert!(text.starts_with("DIR/shop/cart.proto:9:") && text.contains("TWICE"), "{text}");
    }

    #[test]
    fn retired_method_has_no_saved_call_and_a_deprecated_handle_method() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cart.proto");
        let proto = "syntax = 'proto3'; package shop; import 'outpost/v1/options.proto'; message Ask {}\n\
                     service Cart { rpc Add(Ask) returns (Ask);\n\
                     rpc Gift(Ask) returns (Ask) { option (outpost.v1.retired) = true; } }";
        fs::write(&file, proto).unwrap();
        configure().out_dir(dir.path()).compile(&[file]).unwrap();
        let code: String = fs::read_to_string(dir.path().join("shop.rs")).unwrap().split_whitespace().collect();
        assert!(code.contains("pubfnadd(request:") && !code.contains("pubfngift(request:"), "{code}");
        assert!(code.contains("#[deprecated]pubasyncfngift(&self,"), "{code}");
        assert!(!code.contains("#[deprecated]pubasyncfnadd("), "{code}");
        assert!(code.contains(r#""/shop.Cart/Gift"=>"#), "the server must still route saved calls: {code}");
    }

    #[test]
    fn default_include_is_the_proto_folder_or_the_files_own() {
        assert_eq!(default_includes(&["proto/shop/v1/cart.proto", "proto/a.proto"]), [Path::new("proto")]);
        assert_eq!(default_includes(&["api/cart.proto"]), [Path::new("api")]);
        assert_eq!(default_includes(&["cart.proto"]), [Path::new(".")]);
    }
}
