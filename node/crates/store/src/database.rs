//! Wraps a storage engine with timeouts, metrics and schema setup.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use outpost_core::config::SchemaName;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{
    batch::{BatchPosition, CommitMarker},
    condition::StoreIdentity,
    dialect::Dialect,
    engine::{Columns, Statement, StatementKind, StoreEngine, StoreError, StoreValue},
    migrations::{self, MIGRATIONS, Migration},
    pacing::{Latencies, Pace},
    schema,
    stats::StoreStats,
};

/// Faults that tests can inject between a node and its store.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct StoreFaults {
    /// Latency added to every request.
    pub delay: Duration,
    /// Whether requests fail without reaching the store.
    pub is_down: bool,
}

/// A handle to the node's database.
#[derive(Debug)]
pub struct StoreDatabase {
    pub engine: Arc<dyn StoreEngine>,
    /// Human-readable location of the database.
    pub display_url: String,
    /// Timeout for each request.
    pub timeout: Duration,
    faults: Arc<Mutex<StoreFaults>>,
    /// The node's last commit, which every request must see (INV-12).
    expected: ArcSwapOption<CommitMarker>,
    latencies: Mutex<Latencies>,
    pub stats: StoreStats,
}

impl StoreDatabase {
    pub fn new(
        StoreLocation { engine, display_url }: StoreLocation,
        timeout: Duration,
        faults: Arc<Mutex<StoreFaults>>,
    ) -> Self {
        Self {
            engine,
            display_url,
            timeout,
            faults,
            expected: ArcSwapOption::empty(),
            latencies: Mutex::default(),
            stats: StoreStats::default(),
        }
    }

    pub fn dialect(&self) -> Dialect {
        self.engine.dialect()
    }

    /// Returns the name by which an operator's SQL must refer to one of the store's tables.
    pub fn qualify(&self, table: &str) -> String {
        match self.engine.schema() {
            Some(name) => schema::qualify(table, name),
            None => table.to_owned(),
        }
    }

    /// Returns the message that operators see during an outage.
    pub fn describe_outage(&self, error: &str) -> String {
        format!(
            "the store at {} is unreachable: {error}; check the database and the connection to it",
            self.display_url
        )
    }

    /// Returns the node's last commit, or `None` if the store has not been verified yet.
    pub fn expected(&self) -> Option<Arc<CommitMarker>> {
        self.expected.load_full()
    }

    pub fn expect(&self, confirmed: CommitMarker) {
        self.expected.store(Some(Arc::new(confirmed)));
    }

    pub(crate) fn count_commit(&self, latency: Duration, changes: usize) {
        self.stats.commits.count(latency);
        self.stats.count_batch(changes);
        self.latencies.lock().record_commit(latency);
    }

    pub(crate) fn count_load(&self, latency: Duration) {
        self.stats.loads.count(latency);
        self.latencies.lock().record_load(latency);
    }

    pub(crate) fn pace(&self) -> Pace {
        self.latencies.lock().pace()
    }

    /// Runs an engine request with the configured timeout and any injected faults, and records errors in the metrics.
    pub(crate) async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let StoreFaults { delay, is_down } = *self.faults.lock();
        let with_faults = async {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if is_down { Err(StoreError::Unavailable("outage injected by test".to_owned())) } else { request.await }
        };
        // An engine's own timeouts don't cover the injected delay, so fall back to ours if the delay is too long.
        let result = if self.engine.has_own_timeouts() && delay < self.timeout {
            with_faults.await
        } else {
            timeout(self.timeout, with_faults).await.unwrap_or_else(|_| Err(StoreError::timed_out(self.timeout)))
        };
        if let Err(error) = &result {
            self.stats.count_error(error);
        }
        result
    }

    pub async fn query(&self, sql: &'static str, values: Vec<StoreValue>) -> Result<Vec<Columns>, StoreError> {
        self.with_timeout(self.engine.query(self.statement(sql, values))).await
    }

    /// Runs a short query on which shard activations depend.
    pub(crate) async fn query_for_activation(
        &self,
        sql: &'static str,
        values: Vec<StoreValue>,
    ) -> Result<Vec<Columns>, StoreError> {
        let statement = Statement { kind: StatementKind::Activation, ..self.statement(sql, values) };
        self.with_timeout(self.engine.query(statement)).await
    }

    fn statement(&self, sql: &'static str, values: Vec<StoreValue>) -> Statement {
        Statement { sql, values, after: self.expected(), kind: StatementKind::Background }
    }

    pub async fn update(&self, sql: &'static str, values: Vec<StoreValue>) -> Result<u64, StoreError> {
        self.with_timeout(self.engine.update(self.statement(sql, values))).await
    }

    /// Deletes the rows selected by a `limited_delete` statement, and returns their number.
    pub async fn delete(&self, statement: LimitedDelete, values: Vec<StoreValue>) -> Result<u64, StoreError> {
        match self.dialect() {
            Dialect::Sqlite => self.update(statement.sqlite, values).await,
            Dialect::Postgres => self.update(statement.postgres, values).await,
        }
    }

    /// Returns the identity of the store, migrating the schema first if it is out of date.
    ///
    /// If the database is empty, this creates the tables and assigns a new store ID.
    pub async fn identify(&self) -> Result<StoreIdentity, StoreError> {
        self.migrate(MIGRATIONS).await?;
        self.with_timeout(self.engine.identity()).await
    }

    /// Returns the identity of the store and the position of the writer's last batch.
    pub async fn register(&self, writer: &str) -> Result<(StoreIdentity, BatchPosition), StoreError> {
        match self.with_timeout(self.engine.register(writer.to_owned())).await {
            // The database may be empty, or may have been restored from a backup with an older schema.
            Err(StoreError::Rejected(_)) => self.migrate(MIGRATIONS).await?,
            registered => return registered,
        }
        self.with_timeout(self.engine.register(writer.to_owned())).await
    }

    /// Returns the number of migrations that have been applied, which is 0 for an empty database.
    pub(crate) async fn schema_version(&self) -> Result<i64, StoreError> {
        match (self.with_timeout(self.engine.schema_version()).await, self.engine.schema()) {
            (Err(StoreError::Rejected(error)), Some(schema)) => {
                let remedy = setup_remedy(schema);
                Err(StoreError::Rejected(format!("{error}; to grant the missing privileges, {remedy}")))
            }
            (version, _) => version,
        }
    }

    /// Applies any missing migrations. A newer schema is fine, because migrations are additive.
    pub async fn migrate(&self, migrations: &[Migration]) -> Result<(), StoreError> {
        let latest = migrations.len() as i64;
        let schema = self.engine.schema();
        let version = self.schema_version().await?;
        if version >= latest {
            return Ok(());
        }
        let script = match schema {
            Some(schema) => migrations::postgres_script(migrations, schema),
            None => migrations::sqlite_script(migrations, version),
        };
        match self.with_timeout(self.engine.migrate(script)).await {
            Ok(()) if version > 0 => tracing::info!(from = version, to = latest, "migrated store schema"),
            Ok(()) => {}
            // Another node ran the migration first.
            Err(_) if self.with_timeout(self.engine.schema_version()).await? >= latest => {}
            Err(StoreError::Rejected(error)) => {
                let mut message = format!("failed to migrate the schema from version {version} to {latest}: {error}");
                if let Some(schema) = schema {
                    let remedy = setup_remedy(schema);
                    message += &format!("; if this role may not change the schema, have an administrator {remedy}");
                }
                return Err(StoreError::Rejected(message));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Describes how to set up a PostgreSQL database for a role with few privileges.
fn setup_remedy(schema: &SchemaName) -> String {
    let option = if *schema == SchemaName::default() { String::new() } else { format!(" --schema {schema}") };
    format!("run the SQL that the application's `store-schema{option} --grant ROLE` command prints")
}

/// A `DELETE` statement with a `LIMIT`, which neither database supports directly.
#[derive(Debug, Clone, Copy)]
pub struct LimitedDelete {
    pub sqlite: &'static str,
    pub(crate) postgres: &'static str,
}

/// Builds a [`LimitedDelete`] from a table, its primary key, and the part of a `SELECT` that follows `WHERE`.
///
/// On PostgreSQL, matching rows by primary key would be a join, for which the planner may scan the entire table.
macro_rules! limited_delete {
    ($table:literal, $key:literal, $($selection:expr),+) => {
        $crate::database::LimitedDelete {
            sqlite: concat!(
                "DELETE FROM ", $table, " WHERE (", $key, ") IN (SELECT ", $key, " FROM ", $table, " WHERE ",
                $($selection),+, ")"
            ),
            postgres: concat!(
                "DELETE FROM ", $table, " WHERE ctid = ANY (ARRAY(SELECT ctid FROM ", $table, " WHERE ",
                $($selection),+, "))"
            ),
        }
    };
}
pub(crate) use limited_delete;

/// A configured storage engine that has not connected yet.
#[derive(Debug)]
pub struct StoreLocation {
    pub engine: Arc<dyn StoreEngine>,
    /// Human-readable location of the database, without the password.
    pub display_url: String,
}
