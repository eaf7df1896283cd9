//! `new`: writes a project from the files in `template/`.

use std::{fs, io, path::Path};

use serde_json::json;

use crate::{
    args::new::NewArgs,
    error::{CliError, new::BadProject},
    output::Output,
};

/// The path and the text of each file.
const FILES: [(&str, &str); 12] = [
    (".dockerignore", include_str!("../template/gitignore.in")),
    (".gitignore", include_str!("../template/gitignore.in")),
    ("Cargo.toml", include_str!("../template/Cargo.toml.in")),
    ("Dockerfile", include_str!("../template/Dockerfile.in")),
    ("README.md", include_str!("../template/README.md.in")),
    ("build.rs", include_str!("../template/build.rs")),
    ("proto/app.proto", include_str!("../template/proto/app.proto")),
    ("src/counter.rs", include_str!("../template/src/counter.rs")),
    ("src/main.rs", include_str!("../template/src/main.rs")),
    ("src/site.rs", include_str!("../template/src/site.rs")),
    ("src/tests.rs", include_str!("../template/src/tests.rs")),
    ("values.yaml", include_str!("../template/values.yaml.in")),
];

/// The folders of a checkout whose crates a project uses.
const CRATES: [&str; 3] = ["node", "proto/codegen", "testkit"];

/// The names of cargo's own folders, and of the crates that the project's code uses.
const RESERVED: [&str; 10] =
    ["build", "deps", "examples", "incremental", "axum", "outpost", "prost", "serde", "tokio", "tonic"];
/// The names of the packages that a project gets from Outpost, after `outpost-`.
const PACKAGES: [&str; 7] = ["build", "identity", "json", "placement", "proto", "rs", "testkit"];

/// The workspace gets its `repository` when its crates are published.
const IS_PUBLISHED: bool = !env!("CARGO_PKG_REPOSITORY").is_empty();

/// The place from which a project gets Outpost's crates.
#[derive(Debug)]
enum Source {
    Checkout(String),
    Registry,
}

pub(crate) async fn run(args: &NewArgs, out: &mut Output) -> Result<(), CliError> {
    // Clap requires either a folder or `--options-proto`.
    let Some(dir) = &args.dir else {
        return out.print(outpost_proto::OPTIONS.trim_end()).await;
    };
    let name = name_of(dir)?;
    let source = Source::find(args.checkout.as_deref())?;
    if dir.symlink_metadata().is_ok() {
        return Err(BadProject::Exists(dir.clone()).into());
    }
    write(dir, name, &source).map_err(|error| BadProject::Write { path: dir.clone(), error })?;
    let dir = dir.display();
    out.print(&format!(
        "created {name} in {dir}. The first build takes some minutes:\n\n  cd {dir}\n  \
         cargo run              # one process, at http://localhost:7000\n  \
         cargo test             # three nodes in one test\n  \
         outpost dev --watch    # three processes, which take each edit one by one"
    ))
    .await
}

/// Returns the name of the program. It must suit cargo, an image and Kubernetes.
fn name_of(dir: &Path) -> Result<&str, BadProject> {
    let bad = || BadProject::Name(dir.file_name().unwrap_or(dir.as_os_str()).display().to_string());
    let name = dir.file_name().and_then(|name| name.to_str()).ok_or_else(bad)?;
    let has_good_signs = name.chars().all(|sign| matches!(sign, 'a'..='z' | '0'..='9' | '-'));
    let has_good_ends = name.starts_with(|sign: char| sign.is_ascii_lowercase()) && !name.ends_with('-');
    if !has_good_signs || !has_good_ends || name.len() > 40 {
        return Err(bad());
    }
    let is_package = name.strip_prefix("outpost-").is_some_and(|rest| PACKAGES.contains(&rest));
    if is_package || RESERVED.contains(&name) {
        return Err(BadProject::Reserved(name.to_owned()));
    }
    Ok(name)
}

/// Writes the project whole, or not at all.
fn write(dir: &Path, name: &str, source: &Source) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let parent = dir.parent().unwrap_or(&dir);
    fs::create_dir_all(parent)?;
    let aside = tempfile::tempdir_in(parent)?;
    let project = aside.path().join(name);
    for (path, text) in FILES {
        let path = project.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&project))?;
        fs::write(path, fill(text, name, source))?;
    }
    fs::rename(project, dir)
}

/// Replaces each `{{word}}` of a file.
fn fill(text: &str, name: &str, source: &Source) -> String {
    let mut text = text.replace("{{name}}", name);
    text = text.replace("{{version}}", env!("CARGO_PKG_VERSION"));
    text = text.replace("{{rust}}", env!("CARGO_PKG_RUST_VERSION"));
    for dir in CRATES {
        text = text.replace(&["{{source ", dir, "}}"].concat(), &source.dependency(dir));
    }
    match source {
        Source::Registry => text.replace("{{context}}", "").replace("{{checkout}}", ""),
        Source::Checkout(root) => text
            .replace("{{context}}", &format!("--build-context outpost={} ", json!(root)))
            .replace("{{checkout}}", &format!("COPY --from=outpost {}\n", json!([".", root]))),
    }
}

impl Source {
    fn find(checkout: Option<&Path>) -> Result<Self, BadProject> {
        let own = Path::new(env!("CARGO_MANIFEST_DIR"));
        let root = checkout.or(own.parent()).unwrap_or(own);
        let is_checkout = CRATES.iter().all(|dir| root.join(dir).join("Cargo.toml").is_file());
        let path = fs::canonicalize(root).ok().and_then(|root| root.into_os_string().into_string().ok());
        match path.filter(|_| is_checkout) {
            Some(path) => Ok(Self::Checkout(path)),
            None if checkout.is_none() && IS_PUBLISHED => Ok(Self::Registry),
            None => Err(BadProject::NoCheckout(root.to_owned())),
        }
    }

    /// Returns a dependency as Cargo.toml writes it. TOML accepts all of JSON's escapes.
    fn dependency(&self, dir: &str) -> String {
        match self {
            Self::Checkout(root) => format!("{{ path = {} }}", json!(format!("{root}/{dir}"))),
            Self::Registry => json!(env!("CARGO_PKG_VERSION")).to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_must_suit_cargo_and_kubernetes() {
        assert_eq!(name_of(Path::new("Work/my-shop2")).unwrap(), "my-shop2");
        for bad in
            ["", ".", "Shop", "my_shop", "2shop", "shop-", "a b", "build", "outpost", "outpost-rs", &"a".repeat(41)]
        {
            assert!(name_of(Path::new(bad)).is_err(), "{bad}");
        }
    }

    #[test]
    fn each_word_is_filled_in_for_both_sources() {
        let sources = [
            (Source::Registry, toml::Value::from(env!("CARGO_PKG_VERSION"))),
            (Source::Checkout("/a \"b".to_owned()), toml::toml! { path = "/a \"b/node" }.into()),
        ];
        for (source, dependency) in sources {
            for (path, text) in FILES {
                let text = fill(text, "shop", &source);
                assert!(!text.contains("{{"), "{path}: {text}");
                if path == "Cargo.toml" {
                    let manifest: toml::Table = text.parse().unwrap();
                    assert_eq!(manifest["dependencies"]["outpost-rs"], dependency);
                }
            }
        }
    }
}
