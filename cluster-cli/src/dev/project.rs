//! Has cargo build the project of the working directory, and lists the files that the build reads.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use serde::Deserialize;
use tokio::process::Command;
use walkdir::{DirEntry, WalkDir};

use crate::{args::dev::DevArgs, error::dev::BadDev};

#[derive(Debug)]
pub(super) struct Project {
    /// The folder of the workspace.
    root: PathBuf,
    /// The flags of `cargo build`.
    flags: Vec<String>,
}

/// A line of cargo's output.
#[derive(Deserialize)]
struct Message {
    executable: Option<PathBuf>,
}

impl Project {
    pub(super) async fn find(args: &DevArgs) -> Result<Self, BadDev> {
        let found = cargo(&["locate-project", "--workspace", "--message-format=plain"]).output().await;
        let found = found.map_err(BadDev::NoCargo)?;
        if !found.status.success() {
            let said = String::from_utf8_lossy(&found.stderr);
            return Err(BadDev::NoProject(said.trim().trim_start_matches("error: ").to_owned()));
        }
        let mut root = PathBuf::from(String::from_utf8_lossy(&found.stdout).trim());
        root.pop();
        Ok(Self { root, flags: flags(args) })
    }

    /// Builds the program, and returns its path. Cargo itself shows its progress and the compiler's errors.
    pub(super) async fn build(&self) -> Result<PathBuf, BadDev> {
        let mut command = cargo(&["build", "--message-format=json-render-diagnostics"]);
        let child = command.args(&self.flags).stdout(Stdio::piped()).spawn().map_err(BadDev::NoCargo)?;
        let built = child.wait_with_output().await.map_err(BadDev::NoCargo)?;
        if !built.status.success() {
            return Err(BadDev::BuildFailed);
        }
        let lines = built.stdout.split(|byte| *byte == b'\n');
        let programs: Vec<PathBuf> =
            lines.filter_map(|line| serde_json::from_slice::<Message>(line).ok()?.executable).collect();
        match &programs[..] {
            [program] => Ok(program.clone()),
            [] => Err(BadDev::OnlyLibraries),
            several => {
                let files = several.iter().filter_map(|program| program.file_name()?.to_str());
                Err(BadDev::SeveralPrograms { programs: files.collect::<Vec<_>>().join(", ") })
            }
        }
    }

    /// Returns the sources in the workspace's folder, also those that no build has read yet.
    pub(super) fn sources(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let is_own = |entry: &DirEntry| {
            let name = entry.file_name().to_string_lossy();
            let is_target = entry.file_type().is_dir() && entry.path().join("CACHEDIR.TAG").exists();
            entry.depth() == 0 || !(name.starts_with('.') || name == "node_modules" || is_target)
        };
        let files = WalkDir::new(&self.root).into_iter().filter_entry(is_own).flatten().map(DirEntry::into_path);
        files.filter(|file| {
            file.ends_with("Cargo.toml") || file.extension().is_some_and(|it| it == "rs" || it == "proto")
        })
    }
}

/// Returns the flags that the arguments have for `cargo build`.
pub(super) fn flags(args: &DevArgs) -> Vec<String> {
    let bin = args.bin.as_ref().map(|bin| format!("--bin={bin}"));
    let features = args.features.as_ref().map(|features| format!("--features={features}"));
    let release = args.release.then(|| "--release".to_owned());
    [bin, features, release].into_iter().flatten().collect()
}

/// Returns the files that the last build of a program has read, such as templates and crates in other folders. Cargo
/// lists them beside the program.
pub(super) fn inputs(program: &Path) -> Vec<PathBuf> {
    let mut files = prerequisites(&fs::read_to_string(program.with_extension("d")).unwrap_or_default());
    // The build itself writes the generated ones.
    files.retain(|file| program.parent().is_none_or(|target| !file.starts_with(target)));
    files
}

/// Reads a rule of make: `program: a.rs with\ space.rs`.
fn prerequisites(rule: &str) -> Vec<PathBuf> {
    let rule = rule.replace("\\ ", "\0");
    rule.split_ascii_whitespace().skip(1).map(|file| file.replace('\0', " ").into()).collect()
}

fn cargo(words: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command.args(words).stdin(Stdio::null()).kill_on_drop(true);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_a_rule_may_have_spaces() {
        let files = prerequisites("/my\\ work/app: /my\\ work/main.rs /page.html\n");
        assert_eq!(files, [Path::new("/my work/main.rs"), Path::new("/page.html")]);
    }
}
