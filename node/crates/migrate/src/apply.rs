//! Applies one migration.
//!
//! ```text
//! BEGIN ─▶ a part of the script ─┬─▶ check the running queries ─▶ COMMIT
//!                                └─▶ not allowed in a transaction: run it alone
//! ```
//!
//! A script has several parts if it commits by itself. Only the first is checked, because a refusal of a later one would
//! leave the migration half applied.

use std::time::Duration;

use sqlx::{
    Connection as _, PgConnection, Row as _,
    postgres::{PgConnectOptions, PgErrorPosition},
};
use tokio::time::Instant;

use crate::{
    MigrationError, MigrationEvent, MigrationRun,
    check::QueryCheck,
    contention::{LockContention, is_lock_error},
    history::SetMigration,
    syntax::{self, ScriptPart},
    text::{code, connect, describe, identifier, literal, run, server_error},
};

/// How long a transaction keeps its locks if this process freezes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Makes the server roll back when this process exits, instead of keeping its locks until the statement has finished.
const CHECK_CONNECTION: &str = "SET LOCAL client_connection_check_interval = 500";

/// The SQLSTATEs `active_sql_transaction` and `invalid_transaction_termination`.
const NOT_IN_TRANSACTION: [&str; 2] = ["25001", "2D000"];
/// The SQLSTATE for a table or an index that already exists.
const DUPLICATE_TABLE: &str = "42P07";
/// The SQLSTATE with which PgBouncer rejects a startup parameter.
const PROTOCOL_VIOLATION: &str = "08P01";

pub(super) async fn apply(
    migrations: &MigrationRun<'_>,
    pending: &SetMigration<'_>,
    check: &mut QueryCheck,
) -> Result<(), MigrationError> {
    // A new connection keeps a migration's `SET` from affecting the next one.
    let mut connection = connect(migrations.options).await?;
    if let Err(error) = pending.set.create_history(&mut connection).await {
        return Err(MigrationError::Failed { name: pending.name(), problem: error.to_string() });
    }
    let search_path = search_path(&mut connection, pending).await?;
    let mut session = MigrationSession { migrations, pending, connection, search_path, started_at: Instant::now() };
    let result = session.apply(check).await;
    let _ = session.connection.close().await;
    result
}

/// Returns the search path for the migration of a module, which starts with the module's schema.
async fn search_path(connection: &mut PgConnection, pending: &SetMigration<'_>) -> sqlx::Result<Option<String>> {
    let Some(schema) = pending.set.schema else { return Ok(None) };
    let mut schemas = vec![identifier(schema)];
    for row in run(connection, "SELECT unnest(current_schemas(false))::text").await? {
        schemas.push(identifier(row.try_get(0)?));
    }
    Ok(Some(schemas.join(",")))
}

enum AttemptOutcome {
    Finished,
    NeedsNoTransaction,
}

struct MigrationSession<'a> {
    migrations: &'a MigrationRun<'a>,
    pending: &'a SetMigration<'a>,
    connection: PgConnection,
    search_path: Option<String>,
    started_at: Instant,
}

impl MigrationSession<'_> {
    async fn apply(&mut self, check: &mut QueryCheck) -> Result<(), MigrationError> {
        let mut is_checked = true;
        for (index, part) in syntax::parts(self.pending.migration.sql.as_str()).iter().enumerate() {
            let outcome = if index == 0 {
                self.run_until_locked(part, check, self.migrations.lock_wait).await?
            } else {
                is_checked = false;
                // Giving up after a commit would make the next start repeat what has been committed.
                self.run_until_locked(part, &mut QueryCheck::default(), Duration::MAX).await?
            };
            if matches!(outcome, AttemptOutcome::NeedsNoTransaction) {
                // A new index breaks no query.
                is_checked &= syntax::concurrent_index(part.sql).is_some();
                self.run_without_transaction(part).await?;
            }
        }
        if !check.running.unchecked_nodes.is_empty() {
            self.warn(format!(
                "was not checked against the release on {}, which has no checked queries; use `query!` with \
                 `outpost::migrate!`, and commit the `.sqlx` directory",
                check.running.unchecked_nodes.join(", ")
            ));
        }
        if !is_checked && !check.running.queries.is_empty() {
            check.forget_baseline();
            self.warn(
                "does not run in one transaction, so it was not fully checked against the running release".into(),
            );
        }
        Ok(())
    }

    async fn run_until_locked(
        &mut self,
        part: &ScriptPart<'_>,
        check: &mut QueryCheck,
        limit: Duration,
    ) -> Result<AttemptOutcome, MigrationError> {
        let mut contention = LockContention::new(limit);
        loop {
            let settings = contention.settings();
            let result = tokio::select! {
                result = self.run_in_transaction(part, check, &settings) => result,
                Err(error) = contention.observe() => return Err(error.into()),
            };
            match result {
                Err(MigrationError::Database(error)) if is_lock_error(&error) => {}
                result => return result,
            }
            run(&mut self.connection, "ROLLBACK").await?;
            let name = self.pending.name();
            if let Some(sessions) = contention.sessions() {
                (self.migrations.report)(MigrationEvent::WaitingForTables { name: name.clone(), sessions });
            }
            if !contention.wait(self.migrations.options).await? {
                let sessions = contention.sessions().unwrap_or_else(|| "unknown".to_owned());
                return Err(MigrationError::Locked { name, limit, sessions });
            }
        }
    }

    /// Begins a transaction without taking a snapshot, so that the script can still set its isolation level.
    async fn begin(&mut self, settings: &str) -> Result<(), sqlx::Error> {
        // This setting needs PostgreSQL 14, and is rejected on Windows.
        if run(&mut self.connection, &format!("BEGIN; {CHECK_CONNECTION}")).await.is_err() {
            run(&mut self.connection, "ROLLBACK; BEGIN").await?;
        }
        let idle = IDLE_TIMEOUT.as_millis();
        run(&mut self.connection, &format!("{settings}; SET LOCAL idle_in_transaction_session_timeout = {idle}"))
            .await?;
        Ok(())
    }

    async fn run_in_transaction(
        &mut self,
        part: &ScriptPart<'_>,
        check: &mut QueryCheck,
        settings: &str,
    ) -> Result<AttemptOutcome, MigrationError> {
        if check.needs_baseline() {
            // Holding on to the locks of the queries would make deadlocks likely.
            self.begin(settings).await?;
            check.read_baseline(&mut self.connection).await?;
            run(&mut self.connection, "ROLLBACK").await?;
        }

        self.begin(settings).await?;
        if let Some(path) = &self.search_path {
            run(&mut self.connection, &format!("SET LOCAL search_path = {path}")).await?;
        }
        if let Err(error) = run(&mut self.connection, part.sql).await {
            let may_leave_transaction = self.pending.migration.no_tx || part.offset > 0;
            if may_leave_transaction && code(&error).is_some_and(|code| NOT_IN_TRANSACTION.contains(&code)) {
                run(&mut self.connection, "ROLLBACK").await?;
                return Ok(AttemptOutcome::NeedsNoTransaction);
            }
            return Err(if is_lock_error(&error) { error.into() } else { self.failure(part, &error) });
        }
        if part.is_rolled_back {
            run(&mut self.connection, "ROLLBACK").await?;
            return Ok(AttemptOutcome::Finished);
        }

        run(&mut self.connection, "SET LOCAL role TO DEFAULT; SET LOCAL search_path TO DEFAULT").await?;
        let findings = check.compare(&mut self.connection).await?;
        if let Some(breaks) = findings.breaks {
            run(&mut self.connection, "ROLLBACK").await?;
            return Err(MigrationError::Breaking { name: self.pending.name(), id: self.pending.id(), breaks });
        }
        let finish = self.finish(part);
        run(&mut self.connection, &format!("{finish}; COMMIT")).await?;
        for warning in findings.warnings {
            if check.is_new(&warning) {
                self.warn(warning);
            }
        }
        Ok(AttemptOutcome::Finished)
    }

    /// Runs a statement as it is. It gets no lock timeout, which would cancel a concurrent build while it waits for old
    /// snapshots.
    async fn run_without_transaction(&mut self, part: &ScriptPart<'_>) -> Result<(), MigrationError> {
        if let Some(path) = &self.search_path {
            // A `SET` would stay in the session of a pooler. If that rejects the option, names have to be qualified.
            let options: PgConnectOptions = self.migrations.options.clone().options([("search_path", path)]);
            match connect(&options).await {
                Ok(connection) => drop(std::mem::replace(&mut self.connection, connection).close().await),
                Err(error) if code(&error) == Some(PROTOCOL_VIOLATION) => {}
                Err(error) => return Err(error.into()),
            }
        }
        drop_invalid_index(&mut self.connection, part.sql).await?;
        if let Err(error) = run(&mut self.connection, part.sql).await {
            // An invalid index still slows down writes, and a unique one rejects them. The next run tries again.
            let _ = drop_invalid_index(&mut self.connection, part.sql).await;
            if code(&error) == Some(DUPLICATE_TABLE) {
                let problem =
                    format!("{}; if an interrupted run has created it, add `IF NOT EXISTS`", describe(&error));
                return Err(MigrationError::Failed { name: self.pending.name(), problem });
            }
            return Err(self.failure(part, &error));
        }
        let finish = self.finish(part);
        run(&mut self.connection, &finish).await?;
        Ok(())
    }

    /// Returns the statements that end the migration, or none if `part` is not the last.
    fn finish(&self, part: &ScriptPart<'_>) -> String {
        if !part.is_last {
            return String::new();
        }
        // Behind a pooler, other clients would inherit what the script has set, such as the empty path of a dump.
        // `RESET ALL` skips a setting that a `SET LOCAL` has already given its default.
        format!("RESET ROLE; RESET search_path; RESET ALL; {}", self.pending.record(self.started_at.elapsed()))
    }

    fn warn(&self, text: String) {
        (self.migrations.report)(MigrationEvent::Warning { name: self.pending.name(), text });
    }

    /// Describes the error of a script, with its line if the server has reported a position.
    fn failure(&self, part: &ScriptPart<'_>, error: &sqlx::Error) -> MigrationError {
        let mut problem = describe(error);
        if let Some(PgErrorPosition::Original(position)) = server_error(error).and_then(|error| error.position()) {
            let earlier_parts = self.pending.migration.sql.as_str()[..part.offset].chars();
            let preceding = earlier_parts.chain(part.sql.chars().take(position.saturating_sub(1)));
            problem = format!("line {}: {problem}", preceding.filter(|character| *character == '\n').count() + 1);
        }
        if part.offset > 0 {
            problem += "; what the script has committed before that is still in place, and would run again";
        }
        MigrationError::Failed { name: self.pending.name(), problem }
    }
}

/// Drops what a failed `CREATE INDEX CONCURRENTLY` has left behind. With `IF NOT EXISTS`, it would count as a success.
async fn drop_invalid_index(connection: &mut PgConnection, script: &str) -> Result<(), sqlx::Error> {
    let Some(index) = syntax::concurrent_index(script) else { return Ok(()) };
    let find = format!(
        "SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid \
         WHERE NOT indisvalid AND relname = {} AND indrelid = to_regclass({})",
        literal(&index.name),
        literal(&index.table)
    );
    for row in run(connection, &find).await? {
        run(connection, &format!("DROP INDEX CONCURRENTLY {}", row.try_get::<String, _>(0)?)).await?;
    }
    Ok(())
}
