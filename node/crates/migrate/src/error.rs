//! The errors of migrations.

use std::time::Duration;

use crate::text::describe;

#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    #[error("failed to run the migrations: {}", describe(.0))]
    Database(#[from] sqlx::Error),
    #[error("migration `{name}` failed: {problem}")]
    Failed { name: String, problem: String },
    #[error(
        "migration `{name}` was edited after it had been applied; restore the file, and put the change in a new migration"
    )]
    Modified { name: String },
    #[error(
        "migration `{name}` was already applied as `{applied}`, and would run again; give the file its old name back"
    )]
    Renamed { name: String, applied: String },
    #[error(
        "migration `{applied}` has been applied, but this release lacks it and has `{pending}` instead; restore the file, \
         or if you have deleted it on purpose, use `outpost::migrate!().ignore_missing()`"
    )]
    Missing { applied: String, pending: String },
    #[error(
        "migration `{name}` creates the table {table}, so it seems to be a dump of a database that Outpost has used; dump it \
         again with `pg_dump --schema-only --exclude-schema={store} --exclude-table='*._sqlx_migrations'`"
    )]
    Dump { name: String, table: String, store: String },
    #[error("migrations `{first}` and `{second}` have the same version; renumber the one that has not been applied")]
    SameVersion { first: String, second: String },
    #[error("migration {version} is marked as incomplete in `{table}`; finish or undo it by hand, and delete that row")]
    Dirty { version: i64, table: String },
    #[error(
        "migration `{name}` could not lock its tables within {limit:?} (`node.start_timeout`); end the long transactions \
         that use them, and start again (in the way: {sessions})"
    )]
    Locked { name: String, limit: Duration, sessions: String },
    #[error(
        "migration `{name}` was not applied, because it would break the running release:\n{breaks}\n\
         to apply it anyway, set `sql.allow_breaking_migration = \"{id}\"`"
    )]
    Breaking { name: String, id: String, breaks: String },
}

impl MigrationError {
    /// Adds the name of the migration that was being applied, if the error lacks it.
    pub(super) fn naming(self, name: String) -> Self {
        match self {
            Self::Database(error) => Self::Failed { name, problem: describe(&error) },
            error => error,
        }
    }
}
