//! Wraps a storage engine with timeouts, metrics and schema setup.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    dialect::Dialect,
    engine::{Columns, StoreEngine, StoreError, StoreValue},
    location::StoreLocation,
    migrations::{self, SCHEMA_VERSION},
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
pub(crate) struct StoreDatabase {
    pub(super) engine: Arc<dyn StoreEngine>,
    /// Human-readable location of the database.
    pub(crate) display_url: String,
    /// Timeout for each request.
    pub(super) timeout: Duration,
    faults: Arc<Mutex<StoreFaults>>,
    pub(crate) stats: StoreStats,
}

impl StoreDatabase {
    pub(crate) fn new(
        StoreLocation { engine, display_url }: StoreLocation,
        timeout: Duration,
        faults: Arc<Mutex<StoreFaults>>,
    ) -> Self {
        Self { engine, display_url, timeout, faults, stats: StoreStats::default() }
    }

    pub(crate) fn dialect(&self) -> Dialect {
        self.engine.dialect()
    }

    /// Runs an engine request with the configured timeout and any injected faults, and records errors in the metrics.
    pub(super) async fn with_timeout<T>(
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

    pub(super) async fn query(
        &self,
        statement: &'static str,
        values: Vec<StoreValue>,
    ) -> Result<Vec<Columns>, StoreError> {
        self.with_timeout(self.engine.query(statement, values)).await
    }

    pub(super) async fn update(&self, statement: &'static str, values: Vec<StoreValue>) -> Result<u64, StoreError> {
        self.with_timeout(self.engine.update(statement, values)).await
    }

    /// Returns the store ID, migrating the schema first if it is out of date.
    ///
    /// If the database is empty, this creates the tables and assigns a new store ID.
    pub(super) async fn identify(&self) -> Result<String, StoreError> {
        let mut found = self.read_identity().await?;
        let format = found.as_ref().map_or(0, |(_, format)| *format);
        if format < SCHEMA_VERSION {
            let migrated = self.with_timeout(self.engine.script(migrations::script(self.dialect(), format))).await;
            if migrated.is_ok() && format > 0 {
                tracing::info!(from = format, to = SCHEMA_VERSION, "migrated store schema");
            }
            found = self.read_identity().await?;
            // The migration fails if another node ran it first, so only report the error if the schema is still old.
            if found.as_ref().is_none_or(|(_, format)| *format < SCHEMA_VERSION) {
                migrated?;
            }
        }
        match found {
            Some((id, SCHEMA_VERSION)) => Ok(id),
            Some((_, other)) => Err(StoreError::Rejected(format!(
                "unsupported store schema version {other}; this version of Outpost requires schema version \
                 {SCHEMA_VERSION}"
            ))),
            None => Err(StoreError::Unavailable("table `outpost_store` is empty".to_owned())),
        }
    }

    /// Returns the store ID and schema version, or `None` if the database has not been initialized.
    async fn read_identity(&self) -> Result<Option<(String, i64)>, StoreError> {
        const READ: &str = "SELECT id, format FROM outpost_store";
        // A rejection is expected if the table doesn't exist yet. The extra `Ok` keeps it out of the error metrics.
        match self.with_timeout(async { Ok(self.engine.query(READ, Vec::new()).await) }).await? {
            Err(StoreError::Rejected(_)) => Ok(None),
            rows => Ok(rows?.pop().map(|mut row| (row.text(), row.number()))),
        }
    }
}
