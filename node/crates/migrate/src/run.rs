//! Applies sqlx migrations while another release of the application is serving.
//!
//! The files and the history table are those of sqlx, but its `Migrator::run` is not used. That takes a session lock,
//! which a pooler leaks and `CREATE INDEX CONCURRENTLY` deadlocks with. It also rejects the history of a newer release,
//! and lets a waiting `ALTER TABLE` hold up every query on its table.
//!
//! **Invariant (INV-18):** a transactional migration doesn't commit if it breaks a checked query of a running release.

use std::{collections::BTreeSet, time::Duration};

use sqlx::{Connection as _, migrate::Migrator, postgres::PgConnectOptions};

use crate::{
    MigrationError, MigrationEvent, apply,
    check::QueryCheck,
    history::{self, SetMigration},
    lock::MigrationLock,
    releases::{LeaseHolders, RunningReleases},
    text::{connect, describe},
};

/// The migrations of one directory.
#[derive(Debug, Clone, Copy)]
pub struct MigrationSet<'a> {
    pub migrator: &'a Migrator,
    /// The schema that they belong to, if a module has its own.
    pub schema: Option<&'a str>,
}

/// A run of all pending migrations.
pub struct MigrationRun<'a> {
    pub options: &'a PgConnectOptions,
    pub sets: &'a [MigrationSet<'a>],
    /// The schema of the store, whose running nodes must keep working. `None` if the store has not been created yet.
    pub store: Option<&'a str>,
    /// One migration that may break them, as `VERSION` or `SCHEMA/VERSION`.
    pub allowed_to_break: &'a str,
    /// How long a migration waits for the locks of its tables, in total.
    pub lock_wait: Duration,
    pub report: &'a (dyn Fn(MigrationEvent) + Sync),
}

impl MigrationRun<'_> {
    /// Applies the pending migrations in the order of their versions, and returns their names.
    ///
    /// Any number of processes can do so at once. If the future is dropped, a non-transactional migration may be left
    /// incomplete.
    pub async fn run(&self) -> Result<Vec<String>, MigrationError> {
        let mut connection = connect(self.options).await?;
        if history::pending(&mut connection, self.sets).await?.is_empty() {
            let _ = connection.close().await;
            return Ok(Vec::new());
        }
        let mut lock = MigrationLock::acquire(connection, self.report).await?;
        let migrations = history::pending(lock.connection(), self.sets).await?;
        let mut check = QueryCheck::new(RunningReleases::read(lock.connection(), self.store, &BTreeSet::new()).await?);
        lock.release_tables().await?;
        let mut applied = Vec::new();
        for pending in migrations {
            let name = pending.name();
            let result = tokio::select! {
                result = self.apply(&pending, &mut check) => result,
                error = lock.keep() => {
                    let problem = format!("the session that holds the migration lock was lost: {}", describe(&error));
                    return Err(MigrationError::Failed { name, problem });
                }
            };
            if let Err(error) = result {
                lock.release().await;
                return Err(error.naming(name));
            }
            applied.push(name);
        }
        lock.release().await;
        Ok(applied)
    }

    async fn apply(&self, pending: &SetMigration<'_>, check: &mut QueryCheck) -> Result<(), MigrationError> {
        (self.report)(MigrationEvent::Applying { name: pending.name() });
        if self.allowed_to_break == pending.id() {
            check.forget_baseline();
            return apply::apply(self, pending, &mut QueryCheck::default()).await;
        }
        let result = apply::apply(self, pending, check).await;
        let (Err(MigrationError::Breaking { .. }), Some(store)) = (&result, self.store) else { return result };
        // Finding out which processes are still there takes up to a lease, so it is only done before a refusal.
        let mut connection = connect(self.options).await?;
        let gone = LeaseHolders::watch(&mut connection, store).await?.gone;
        if gone.is_empty() {
            return result;
        }
        *check = QueryCheck::new(RunningReleases::read(&mut connection, self.store, &gone).await?);
        let _ = connection.close().await;
        apply::apply(self, pending, check).await
    }
}
