//! Applies sqlx migrations while another release of the application is serving.
//!
//! The files and the history table are those of sqlx, but its `Migrator::run` is not used. That takes a session lock,
//! which a pooler leaks and `CREATE INDEX CONCURRENTLY` deadlocks with. It also rejects the history of a newer release,
//! and lets a waiting `ALTER TABLE` hold up every query on its table.
//!
//! **Invariant (INV-18):** a transactional migration doesn't commit if it breaks a checked query of a running release.

mod apply;
mod error;
mod gate;
mod history;
mod lock;
mod syntax;

use std::time::Duration;

use sqlx::{Connection as _, PgConnection, migrate::Migrator, postgres::PgConnectOptions};

pub use error::MigrationError;
pub use gate::CheckedQuery;
use lock::MigrationLock;

/// The migrations of one directory.
#[derive(Debug, Clone, Copy)]
pub struct MigrationSet<'a> {
    pub migrator: &'a Migrator,
    /// The schema that they belong to, if a module has its own.
    pub schema: Option<&'a str>,
}

/// A run of all pending migrations.
#[derive(Debug)]
pub struct MigrationRun<'a> {
    pub options: &'a PgConnectOptions,
    pub sets: &'a [MigrationSet<'a>],
    /// The queries that must keep working.
    pub running: &'a [CheckedQuery],
    /// One migration that may break them, as `VERSION` or `SCHEMA/VERSION`.
    pub allowed_to_break: &'a str,
    /// How long a migration keeps trying to lock its tables.
    pub lock_wait: Duration,
}

impl MigrationRun<'_> {
    /// Applies the pending migrations in the order of their versions, and returns their names.
    ///
    /// Any number of processes can do so at once. If the future is dropped, a non-transactional migration may be left
    /// incomplete.
    pub async fn run(&self) -> Result<Vec<String>, MigrationError> {
        let mut connection = PgConnection::connect_with(self.options).await?;
        if history::pending(&mut connection, self.sets).await?.is_empty() {
            let _ = connection.close().await;
            return Ok(Vec::new());
        }
        let mut lock = MigrationLock::acquire(connection).await?;
        let pending = history::pending(lock.connection(), self.sets).await?;
        let apply_all = async {
            let mut applied = Vec::new();
            for migration in pending {
                apply::apply(self, &migration).await?;
                applied.push(migration.name());
            }
            Ok(applied)
        };
        let result = tokio::select! {
            result = apply_all => result,
            error = lock.keep() => return Err(error.into()),
        };
        lock.release().await;
        result
    }
}
