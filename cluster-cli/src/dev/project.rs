//! Builds the current Cargo project and determines which files to watch.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
};

use serde::Deserialize;
use tokio::process::Command;
use walkdir::{DirEntry, WalkDir};

use super::database::ProjectDatabase;
use crate::{args::dev::DevArgs, error::dev::DevError};

#[derive(Debug)]
pub(super) struct Project {
    /// Workspace root directory.
    root: PathBuf,
    /// Extra flags for `cargo build`.
    flags: Vec<String>,
    /// The directory of the package's migrations.
    migrations: PathBuf,
    /// Set if the project uses SQL.
    pub(super) database: Option<Arc<ProjectDatabase>>,
}

/// The part of cargo's JSON output that we need.
#[derive(Deserialize)]
struct CargoMessage {
    executable: Option<PathBuf>,
}

impl Project {
    pub(super) async fn find(args: &DevArgs) -> Result<Self, DevError> {
        let migrations = locate(&[]).await?.join("migrations");
        Ok(Self { root: locate(&["--workspace"]).await?, flags: flags(args), migrations, database: None })
    }

    /// Returns `true` if the project has turned on Outpost's `sqlx` feature.
    pub(super) async fn uses_sql(&self) -> Result<bool, DevError> {
        let mut command = cargo(&["tree", "--edges=normal", "--prefix=none"]);
        command.args(self.flags.iter().filter(|flag| flag.starts_with("--features")));
        // If this fails, so will the build, which reports the error.
        let tree = command.output().await.map_err(DevError::NoCargo)?.stdout;
        Ok(String::from_utf8_lossy(&tree).lines().any(|line| line.starts_with("outpost-sqlx ")))
    }

    /// Builds the project and returns the path of its binary.
    ///
    /// Cargo prints compiler warnings and errors directly to stderr, along with its progress unless `quiet` is set.
    pub(super) async fn build(&self, quiet: bool) -> Result<PathBuf, DevError> {
        let mut command = cargo(&["build", "--message-format=json-render-diagnostics"]);
        if let Some(database) = &self.database {
            database.migrate(&self.migrations).await?;
            command.env("DATABASE_URL", &database.server.url);
        }
        if quiet {
            command.arg("--quiet");
        }
        let child = command.args(&self.flags).stdout(Stdio::piped()).spawn().map_err(DevError::NoCargo)?;
        let built = child.wait_with_output().await.map_err(DevError::NoCargo)?;
        if !built.status.success() {
            return Err(DevError::BuildFailed);
        }
        let lines = built.stdout.split(|byte| *byte == b'\n');
        let programs: Vec<PathBuf> =
            lines.filter_map(|line| serde_json::from_slice::<CargoMessage>(line).ok()?.executable).collect();
        match &programs[..] {
            [program] => Ok(program.clone()),
            [] => Err(DevError::NoBinary),
            several => {
                let files = several.iter().filter_map(|program| program.file_name()?.to_str());
                Err(DevError::MultipleBinaries { programs: files.collect::<Vec<_>>().join(", ") })
            }
        }
    }

    /// Returns all source files in the workspace, including those that are not part of a build yet.
    pub(super) fn sources(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let should_visit = |entry: &DirEntry| {
            let name = entry.file_name().to_string_lossy();
            // Cargo marks its target directory with this file, whatever the directory is named.
            let is_target = entry.file_type().is_dir() && entry.path().join("CACHEDIR.TAG").exists();
            entry.depth() == 0 || !(name.starts_with('.') || name == "node_modules" || is_target)
        };
        let files = WalkDir::new(&self.root).into_iter().filter_entry(should_visit).flatten().map(DirEntry::into_path);
        files.filter(|file| {
            file.ends_with("Cargo.toml")
                || file.extension().is_some_and(|it| it == "rs" || it == "proto" || it == "sql")
        })
    }
}

/// Returns the directory of the current package, or of its workspace.
async fn locate(flags: &[&str]) -> Result<PathBuf, DevError> {
    let found = cargo(&["locate-project", "--message-format=plain"]).args(flags).output().await;
    let found = found.map_err(DevError::NoCargo)?;
    if !found.status.success() {
        let message = String::from_utf8_lossy(&found.stderr);
        return Err(DevError::NoProject(message.trim().trim_start_matches("error: ").to_owned()));
    }
    let mut dir = PathBuf::from(String::from_utf8_lossy(&found.stdout).trim());
    dir.pop();
    Ok(dir)
}

/// Returns the command-line flags that should be forwarded to `cargo build`.
pub(super) fn flags(args: &DevArgs) -> Vec<String> {
    let bin = args.bin.as_ref().map(|bin| format!("--bin={bin}"));
    let features = args.features.as_ref().map(|features| format!("--features={features}"));
    let release = args.release.then(|| "--release".to_owned());
    [bin, features, release].into_iter().flatten().collect()
}

/// Returns the input files listed in the dep-info file that cargo writes next to `program`.
///
/// This finds inputs that [`Project::sources`] misses, such as templates and path dependencies outside the workspace.
pub(super) fn inputs(program: &Path) -> Vec<PathBuf> {
    let mut files = prerequisites(&fs::read_to_string(program.with_extension("d")).unwrap_or_default());
    // Ignore generated files in the target directory, since the build itself modifies them.
    files.retain(|file| program.parent().is_none_or(|target| !file.starts_with(target)));
    files
}

/// Parses the prerequisites of a Makefile rule such as `program: a.rs with\ space.rs`.
fn prerequisites(rule: &str) -> Vec<PathBuf> {
    // Hide escaped spaces from the split by replacing them with NUL, which cannot occur in a path.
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
    fn prerequisites_can_contain_escaped_spaces() {
        let files = prerequisites("/my\\ work/app: /my\\ work/main.rs /page.html\n");
        assert_eq!(files, [Path::new("/my work/main.rs"), Path::new("/page.html")]);
    }
}
