//! The `cluster check-compat` command, which checks that two versions of a program are wire-compatible.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use outpost_proto::{compat, descriptors, signature::is_rust_method};
use prost_reflect::ServiceDescriptor;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver, IncludeFileResolver};
use serde_json::json;
use tonic::metadata::MetadataMap;

use crate::{
    address::Address,
    args::{call::TlsArgs, cluster::CompatArgs, common::DataOutput},
    connect::{self, connect},
    error::{CliError, version::CompatError},
    output::Output,
    reflect::Reflection,
    text::table,
};

pub(crate) async fn run(args: &CompatArgs, out: &mut Output) -> Result<(), CliError> {
    let old = services(&args.old, &args.tls).await?;
    let new = services(&args.new, &args.tls).await?;
    let mut found = compat::compare(&old.services, &new.services);
    if new.reflected {
        // Descriptors fetched through reflection lack method options, so this rule would report false positives.
        found.retain(|difference| difference.rule != compat::Rule::SubscriberOpened);
    }
    // A method that is missing from a reflected version may just be private, so point that out.
    for (one, other) in [(&old, &new), (&new, &old)] {
        let listed = one.methods();
        let missing: Vec<String> = other.methods().difference(&listed).cloned().collect();
        if one.reflected && !missing.is_empty() {
            let _ = writeln!(
                io::stderr(),
                "note: {} does not list {}; nodes only expose public methods through reflection, so compare .proto \
                 directories or descriptor sets to check private methods",
                one.text,
                missing.join(", ")
            );
        }
    }
    let unchecked = compat::opaque_types(&new.services);
    if args.output == DataOutput::Table {
        for (name, methods) in &unchecked {
            let methods = Vec::from_iter(methods.iter().map(String::as_str)).join(", ");
            let _ = writeln!(io::stderr(), "note: cannot see into the type `{name}`, which is used by {methods}");
        }
    }

    match args.output {
        DataOutput::Json => {
            out.print_json(
                &json!({ "compatible": found.is_empty(), "differences": found, "unchecked_types": unchecked }),
            )
            .await?
        }
        DataOutput::Table if found.is_empty() => {
            out.print(&format!("compatible: compared {} services\n", old.services.len())).await?;
        }
        DataOutput::Table => {
            let rows = found.iter().map(|found| [found.what.clone(), found.rule.to_string(), found.problem.clone()]);
            out.print(&table(["ITEM", "RULE", "PROBLEM"], rows)).await?;
        }
    }
    match found.len() {
        0 => Ok(()),
        1 => Err(CliError::Failed("found 1 incompatible change between the two versions".to_owned())),
        count => Err(CliError::Failed(format!("found {count} incompatible changes between the two versions"))),
    }
}

/// The services defined by one version of a program.
struct ProgramVersion<'a> {
    /// Command-line argument that identifies this version.
    text: &'a str,
    services: Vec<ServiceDescriptor>,
    /// Whether the services were fetched through server reflection, in which case private methods may be missing.
    reflected: bool,
}

impl ProgramVersion<'_> {
    /// Returns the fully qualified names of all methods.
    fn methods(&self) -> BTreeSet<String> {
        self.services.iter().flat_map(ServiceDescriptor::methods).map(|method| method.full_name().to_owned()).collect()
    }
}

/// Loads a version from a directory of `.proto` files, a descriptor set file or a server address.
async fn services<'a>(text: &'a str, tls: &TlsArgs) -> Result<ProgramVersion<'a>, CliError> {
    let path = Path::new(text);
    let mut reflected = false;
    let found = if path.is_dir() {
        compile_dir(path)?
    } else if path.is_file() {
        let read = fs::read(path).map_err(|error| CliError::File { path: path.to_owned(), error })?;
        let bad = |problem: String| CompatError::Descriptors { path: path.to_owned(), problem };
        descriptors::decode(&read).map_err(bad)?.services().collect()
    } else {
        match text.parse::<Address>() {
            Ok(address) => {
                reflected = true;
                by_reflection(address, tls).await?
            }
            Err(error) => {
                return Err(CompatError::Unrecognized { text: text.to_owned(), reason: error.to_string() }.into());
            }
        }
    };
    if found.is_empty() {
        return Err(CompatError::NoServices(text.to_owned()).into());
    }
    if reflected && found.iter().flat_map(ServiceDescriptor::methods).any(|method| is_rust_method(&method)) {
        return Err(CompatError::ReflectedRustService(text.to_owned()).into());
    }
    Ok(ProgramVersion { text, services: found, reflected })
}

async fn by_reflection(address: Address, tls: &TlsArgs) -> Result<Vec<ServiceDescriptor>, CliError> {
    /// Prefix of the standard gRPC services, such as health and reflection, which are not part of the program.
    const GRPC_PREFIX: &str = "grpc.";
    let address = address.with_tls(tls.is_set());
    let channel = connect(&address, &connect::AddressSource::Address, Some(tls)).await?;
    let (mut reflection, names) =
        Reflection::begin(channel, MetadataMap::new(), &address, &connect::AddressSource::Address).await?;
    let mut services = Vec::new();
    for name in names.iter().filter(|name| !name.starts_with(GRPC_PREFIX)) {
        services.push(reflection.service(name).await?);
    }
    Ok(services)
}

/// Compiles all `.proto` files under `dir`, which is also used as the import root.
fn compile_dir(dir: &Path) -> Result<Vec<ServiceDescriptor>, CliError> {
    let mut files = Vec::new();
    collect_protos(dir, dir, &mut files).map_err(|error| CliError::File { path: dir.to_owned(), error })?;
    if files.is_empty() {
        return Err(CompatError::Empty(dir.to_owned()).into());
    }
    files.sort();
    // protox bundles the well-known types and may fail to parse newer copies of them, so the bundled files take
    // precedence over any in `dir`.
    let google = GoogleFileResolver::new();
    files.retain(|file| google.open_file(&file.to_string_lossy()).is_err());
    let mut resolver = ChainFileResolver::new();
    resolver.add(google);
    resolver.add(OptionsResolver);
    resolver.add(IncludeFileResolver::new(dir.to_owned()));
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    // protox only includes the file, line and column in an error's `Debug` output.
    let bad = |error: protox::Error| {
        let source = error.file().and_then(|file| fs::read_to_string(dir.join(file)).ok());
        CompatError::Proto(match source.as_deref().and_then(descriptors::edition) {
            Some((line, problem)) => format!("{}:{line}: {problem}", error.file().unwrap_or_default()),
            None => format!("{error:?}"),
        })
    };
    for file in &files {
        compiler.open_file(file).map_err(bad)?;
    }
    // Round-trip through the encoded descriptor set, which is the only form that preserves method options.
    let pool = descriptors::decode(&compiler.encode_file_descriptor_set());
    Ok(pool.map_err(CompatError::Proto)?.services().collect())
}

/// Recursively collects the `.proto` files in `dir`, as paths relative to `root`.
fn collect_protos(root: &Path, dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (path, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
        if kind.is_dir() {
            collect_protos(root, &path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto")
            && let Ok(relative) = path.strip_prefix(root)
        {
            files.push(relative.to_owned());
        }
    }
    Ok(())
}

/// Resolves `outpost/v1/options.proto`, which programs can import without vendoring it.
struct OptionsResolver;

impl FileResolver for OptionsResolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match name {
            "outpost/v1/options.proto" => File::from_source(name, outpost_proto::OPTIONS),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}
