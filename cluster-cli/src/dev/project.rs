//! Builds the current Cargo project and determines which files to watch.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use outpost_migrate::local::DevServer;
use serde::Deserialize;
use walkdir::{DirEntry, WalkDir};

use super::{
    database::{DevCluster, ProjectDatabase},
    notes::Notes,
    workspace::{Workspace, cargo, output},
};
use crate::{args::dev::DevArgs, error::dev::DevError};

#[derive(Debug)]
pub(super) struct Project {
    /// Workspace root directory.
    root: PathBuf,
    /// Extra flags for `cargo build`.
    flags: Vec<String>,
    binary: Option<String>,
    features: Option<String>,
    workspace: Workspace,
    /// Set if the project uses SQL.
    database: Option<ProjectDatabase>,
}

/// The part of cargo's JSON output that we need.
#[derive(Deserialize)]
struct CargoMessage {
    executable: Option<PathBuf>,
}

impl Project {
    pub(super) async fn find(args: &DevArgs) -> Result<Self, DevError> {
        Ok(Self {
            root: locate_workspace().await?,
            flags: flags(args),
            binary: args.bin.clone(),
            features: args.features.clone(),
            workspace: Workspace::default(),
            database: None,
        })
    }

    /// Opens the database if the project uses SQL, and returns its server with a description.
    pub(super) async fn open_database(
        &mut self,
        cluster: &DevCluster<'_>,
    ) -> Result<Option<(Arc<DevServer>, String)>, DevError> {
        self.workspace.refresh(self.binary.as_deref(), self.features.as_deref()).await?;
        if !self.workspace.uses_sql {
            return Ok(None);
        }
        let package = self.workspace.packages.first().map_or(&self.root, |package| &package.dir);
        let database = self.database.insert(ProjectDatabase::open(&self.root, package, cluster).await?);
        Ok(Some((Arc::clone(&database.server), database.describe())))
    }

    /// Builds the project and returns the path of its binary.
    ///
    /// Cargo prints directly to stderr. With `--quiet`, it would not say that it is waiting for a lock.
    pub(super) async fn build(&mut self, notes: &Notes) -> Result<PathBuf, DevError> {
        let mut command = cargo(&["build", "--message-format=json-render-diagnostics"]);
        command.args(&self.flags);
        let sources = self.sources();
        if let Some(database) = &mut self.database {
            self.workspace.refresh(self.binary.as_deref(), self.features.as_deref()).await?;
            database.before_build(&self.workspace.packages, &Vec::from_iter(sources), &mut command, notes).await?;
        }
        let built = output(command).await;
        if let Some(database) = &mut self.database {
            database.after_build(built.is_ok())?;
        }
        let programs: Vec<PathBuf> =
            built?.lines().filter_map(|line| serde_json::from_str::<CargoMessage>(line).ok()?.executable).collect();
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
                || file.ends_with("sqlx.toml")
                || file.extension().is_some_and(|it| it == "rs" || it == "proto" || it == "sql")
        })
    }
}

async fn locate_workspace() -> Result<PathBuf, DevError> {
    let found = cargo(&["locate-project", "--workspace", "--message-format=plain"]).output().await;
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
    // Ignore the target directory and `.sqlx`, since the build itself modifies them.
    files.retain(|file| !file.iter().any(|name| name == ".sqlx"));
    files.retain(|file| program.parent().is_none_or(|target| !file.starts_with(target)));
    files
}

/// Parses the prerequisites of a Makefile rule such as `program: a.rs with\ space.rs`.
fn prerequisites(rule: &str) -> Vec<PathBuf> {
    // Hide escaped spaces from the split by replacing them with NUL, which cannot occur in a path.
    let rule = rule.replace("\\ ", "\0");
    rule.split_ascii_whitespace().skip(1).map(|file| file.replace('\0', " ").into()).collect()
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
