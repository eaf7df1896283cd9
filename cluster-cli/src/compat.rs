//! Checks whether two versions of a program are compatible: `cluster check-compat`.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use comfy_table::{Table, presets};
use outpost_proto::{compat, descriptors};
use prost_reflect::ServiceDescriptor;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver, IncludeFileResolver};
use serde_json::json;
use tonic::metadata::MetadataMap;

use crate::{
    address::Address,
    args::{call::TlsArgs, cluster::CompatArgs, common::DataOutput},
    connect::{self, connect},
    error::{CliError, version::BadVersion},
    output::Output,
    reflect::Reflection,
};

pub(crate) async fn run(args: &CompatArgs, out: &mut Output) -> Result<(), CliError> {
    let old = services(&args.old, &args.tls).await?;
    let new = services(&args.new, &args.tls).await?;
    let mut found = compat::compare(&old.services, &new.services);
    if new.reflected {
        // The descriptors of a server arrive without the options of its methods.
        found.retain(|difference| difference.rule != compat::Rule::SubscriberOpened);
    }
    for (one, other) in [(&old, &new), (&new, &old)] {
        let listed = one.methods();
        let missing: Vec<String> = other.methods().difference(&listed).cloned().collect();
        if one.reflected && !missing.is_empty() {
            let _ = writeln!(
                io::stderr(),
                "note: {} does not list {}; a node shows clients only its public methods, so compare folders or files to \
                 check the private ones",
                one.text,
                missing.join(", ")
            );
        }
    }
    match args.output {
        DataOutput::Json => out.print_json(&json!({ "compatible": found.is_empty(), "differences": found })).await?,
        DataOutput::Table if found.is_empty() => {
            out.print(&format!("compatible: {} services were compared\n", old.services.len())).await?;
        }
        DataOutput::Table => {
            let mut table = Table::new();
            table.load_style(presets::NOTHING);
            table.set_header(["WHAT", "RULE", "PROBLEM"]);
            for found in &found {
                table.add_row([found.what.clone(), found.rule.to_string(), found.problem.clone()]);
            }
            out.print(&format!("{}\n", table.trim_fmt())).await?;
        }
    }
    match found.len() {
        0 => Ok(()),
        1 => Err(CliError::Failed("one difference keeps the two versions apart".to_owned())),
        count => Err(CliError::Failed(format!("{count} differences keep the two versions apart"))),
    }
}

/// A version to compare.
struct Version<'a> {
    text: &'a str,
    services: Vec<ServiceDescriptor>,
    /// Whether the services come from a server, which may not list all of them.
    reflected: bool,
}

impl Version<'_> {
    /// Returns the full names of all methods.
    fn methods(&self) -> BTreeSet<String> {
        self.services.iter().flat_map(ServiceDescriptor::methods).map(|method| method.full_name().to_owned()).collect()
    }
}

/// Reads the services of a version from a folder, a file or a server.
async fn services<'a>(text: &'a str, tls: &TlsArgs) -> Result<Version<'a>, CliError> {
    let path = Path::new(text);
    let mut reflected = false;
    let found = if path.is_dir() {
        compiled(path)?
    } else if path.is_file() {
        let read = fs::read(path).map_err(|error| CliError::File { path: path.to_owned(), error })?;
        let bad = |problem: String| BadVersion::Descriptors { path: path.to_owned(), problem };
        descriptors::decode(&read).map_err(bad)?.services().collect()
    } else {
        match text.parse::<Address>() {
            Ok(address) => {
                reflected = true;
                by_reflection(address, tls).await?
            }
            Err(error) => {
                return Err(BadVersion::Nothing { text: text.to_owned(), why: error.to_string() }.into());
            }
        }
    };
    if found.is_empty() {
        return Err(BadVersion::NoServices(text.to_owned()).into());
    }
    Ok(Version { text, services: found, reflected })
}

async fn by_reflection(address: Address, tls: &TlsArgs) -> Result<Vec<ServiceDescriptor>, CliError> {
    /// The prefix of services that every node has, whatever the program.
    const OWN: &str = "grpc.";
    let address = address.with_tls(tls.is_set());
    let channel = connect(&address, &connect::AddressSource::Address, Some(tls)).await?;
    let (mut reflection, names) =
        Reflection::begin(channel, MetadataMap::new(), &address, &connect::AddressSource::Address).await?;
    let mut services = Vec::new();
    for name in names.iter().filter(|name| !name.starts_with(OWN)) {
        services.push(reflection.service(name).await?);
    }
    Ok(services)
}

/// Compiles all .proto files below a folder. Imports are relative to that folder.
fn compiled(dir: &Path) -> Result<Vec<ServiceDescriptor>, CliError> {
    let mut files = Vec::new();
    below(dir, dir, &mut files).map_err(|error| CliError::File { path: dir.to_owned(), error })?;
    if files.is_empty() {
        return Err(BadVersion::Empty(dir.to_owned()).into());
    }
    files.sort();
    // protobuf's own files come with the library, which can't read newer copies of them. So the folder comes last.
    let google = GoogleFileResolver::new();
    files.retain(|file| google.open_file(&file.to_string_lossy()).is_err());
    let mut resolver = ChainFileResolver::new();
    resolver.add(google);
    resolver.add(Options);
    resolver.add(IncludeFileResolver::new(dir.to_owned()));
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    // Only the `Debug` text of these errors has the file, the line and the column.
    let bad = |error: protox::Error| {
        let source = error.file().and_then(|file| fs::read_to_string(dir.join(file)).ok());
        BadVersion::Proto(match source.as_deref().and_then(descriptors::edition) {
            Some((line, problem)) => format!("{}:{line}: {problem}", error.file().unwrap_or_default()),
            None => format!("{error:?}"),
        })
    };
    for file in &files {
        compiler.open_file(file).map_err(bad)?;
    }
    // Only the encoded form has the options of the methods.
    let pool = descriptors::decode(&compiler.encode_file_descriptor_set());
    Ok(pool.map_err(BadVersion::Proto)?.services().collect())
}

fn below(root: &Path, dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (path, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
        if kind.is_dir() {
            below(root, &path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto")
            && let Ok(relative) = path.strip_prefix(root)
        {
            files.push(relative.to_owned());
        }
    }
    Ok(())
}

/// Resolves the import of Outpost's options, which every program may use without a copy.
struct Options;

impl FileResolver for Options {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match name {
            "outpost/v1/options.proto" => File::from_source(name, outpost_proto::OPTIONS),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}
