//! Errors for `outpost dev`.

use std::{io, net::SocketAddr, path::PathBuf};

use outpost_credentials::owner::OwnerError;
use outpost_migrate::{MigrationError, local::LocalServerError, project::ProjectFileError, text::describe};

use crate::exit;

const UNSET_URL: &str = "remove `DATABASE_URL` from the environment and from `.env`";

/// An error from building or running a local cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DevError {
    #[error("program `{program}` not found{hint}")]
    NoProgram { program: String, hint: String },
    #[error("cannot run `{program}`: {reason}")]
    NotAProgram { program: String, reason: &'static str },
    #[error("--bin, --features and --release cannot be used with the prebuilt program `{program}`")]
    BuildFlagsWithProgram { program: String },
    #[error("failed to run cargo: {0}; install Rust, or run a prebuilt program with `outpost dev -- PROGRAM`")]
    NoCargo(io::Error),
    #[error(
        "{0}\n  run this command in a project (create one with `outpost new NAME`), or specify a program with \
         `outpost dev -- PROGRAM`"
    )]
    NoProject(String),
    #[error("the project has no binary target; add a src/main.rs, or run this command in a package that has one")]
    NoBinary,
    #[error("the project has multiple binaries ({programs}); select one with --bin")]
    MultipleBinaries { programs: String },
    #[error(transparent)]
    NoDatabase(#[from] LocalServerError),
    #[error("failed to read the output of `cargo metadata`: {0}")]
    Metadata(serde_json::Error),
    #[error(transparent)]
    ProjectFile(#[from] ProjectFileError),
    #[error("`{variable}` is not a PostgreSQL URL: {error}")]
    DatabaseUrl { variable: String, error: sqlx::Error },
    #[error("failed to use the database: {}", describe(.0))]
    Database(#[from] sqlx::Error),
    #[error("{0}\n  nothing was migrated; to let `outpost dev` run a database of its own, {UNSET_URL}")]
    OtherOwner(#[from] OwnerError),
    #[error("nodes that `outpost dev` has not started are running on {location}; stop them, or {UNSET_URL}")]
    DatabaseInUse { location: String },
    #[error("failed to update `{}`: {error}", path.display())]
    QueryCache { path: PathBuf, error: io::Error },
    #[error("failed to read the migrations in `{}`: {error}", dir.display())]
    Migrations { dir: PathBuf, error: sqlx::migrate::MigrateError },
    #[error(transparent)]
    Migration(#[from] MigrationError),
    #[error(
        "{0}\n  if only this database has it, undo it with `sqlx migrate revert`, or start over by deleting the database \
         and the cluster's directory"
    )]
    History(MigrationError),
    #[error("migration {version} has no statements yet")]
    BlankMigration { version: i64 },
    #[error("build failed")]
    BuildFailed,
    #[error(
        "failed to copy `{}` to the cluster's directory: {error}; free up disk space, or choose a different directory \
         with --dir", path.display())]
    Copy { path: PathBuf, error: io::Error },
    #[error("could not find five consecutive free ports at or above {from}; choose a different --base-port")]
    NoPorts { from: u16 },
    #[error("failed to listen on {address}: {error}; choose a different --base-port")]
    Listen { address: SocketAddr, error: io::Error },
    #[error("failed to access directory `{}`: {error}; choose a different one with --dir", path.display())]
    Dir { path: PathBuf, error: io::Error },
    #[error(
        "`{path}` is in use by another `outpost dev`; stop it, or choose a different directory with --dir\n  if it \
         was killed, its nodes may still be running; stop them with: fuser -k '{path}/lock'"
    )]
    DirInUse { path: String },
    #[error("path `{}` cannot be used in node settings because it is not valid UTF-8", path.display())]
    Path { path: PathBuf },
    #[error("failed to install signal handlers: {0}")]
    Signals(io::Error),
    #[error("all nodes have exited")]
    AllExited,
    #[error("shutdown was interrupted; the remaining nodes were killed")]
    Killed,
}

impl DevError {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::NoProgram { .. }
            | Self::NotAProgram { .. }
            | Self::BuildFlagsWithProgram { .. }
            | Self::NoCargo(_)
            | Self::NoProject(_)
            | Self::NoBinary
            | Self::NoDatabase(_)
            | Self::ProjectFile(_)
            | Self::DatabaseUrl { .. }
            | Self::OtherOwner(_)
            | Self::DatabaseInUse { .. }
            | Self::MultipleBinaries { .. }
            | Self::NoPorts { .. }
            | Self::DirInUse { .. }
            | Self::Path { .. } => exit::USAGE,
            Self::BuildFailed
            | Self::Metadata(_)
            | Self::Database(_)
            | Self::QueryCache { .. }
            | Self::Migrations { .. }
            | Self::Migration(_)
            | Self::History(_)
            | Self::BlankMigration { .. }
            | Self::Listen { .. }
            | Self::Copy { .. }
            | Self::Dir { .. }
            | Self::Signals(_)
            | Self::AllExited => exit::FAILURE,
            Self::Killed => exit::INTERRUPTED,
        }
    }
}
