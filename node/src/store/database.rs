//! Bounds and counts each request to an engine, and creates the tables.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    dialect::Dialect,
    engine::{Columns, Engine, StoreError, Value},
    location::Location,
    migrations::{self, FORMAT},
    stats::StoreStats,
};

/// The faults that a test puts between a node and its store.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct StoreFaults {
    /// The time by which each request is late.
    pub delay: Duration,
    /// Whether each request fails before it reaches the store.
    pub is_down: bool,
}

/// The database of a node.
#[derive(Debug)]
pub(crate) struct Database {
    pub(super) engine: Arc<dyn Engine>,
    /// The place, for people.
    pub(crate) place: String,
    /// The time limit of each request.
    pub(super) timeout: Duration,
    faults: Arc<Mutex<StoreFaults>>,
    pub(crate) stats: StoreStats,
}

impl Database {
    pub(crate) fn new(
        Location { engine, place }: Location,
        timeout: Duration,
        faults: Arc<Mutex<StoreFaults>>,
    ) -> Self {
        Self { engine, place, timeout, faults, stats: StoreStats::default() }
    }

    pub(crate) fn dialect(&self) -> Dialect {
        self.engine.dialect()
    }

    /// Waits for the engine's answer, within the time limit.
    pub(super) async fn bounded<T>(
        &self,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let StoreFaults { delay, is_down } = *self.faults.lock();
        let disturbed = async {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if is_down { Err(StoreError::Away("the test has taken it down".to_owned())) } else { request.await }
        };
        let result = if self.engine.has_own_timeouts() && delay < self.timeout {
            disturbed.await
        } else {
            timeout(self.timeout, disturbed).await.unwrap_or_else(|_| Err(StoreError::timed_out(self.timeout)))
        };
        if let Err(error) = &result {
            self.stats.count_error(error);
        }
        result
    }

    pub(super) async fn query(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<Columns>, StoreError> {
        self.bounded(self.engine.query(statement, values)).await
    }

    pub(super) async fn update(&self, statement: &'static str, values: Vec<Value>) -> Result<u64, StoreError> {
        self.bounded(self.engine.update(statement, values)).await
    }

    /// Returns the id of the store. Migrates an older schema. Creates the tables in a database that has none, and so makes a new
    /// store.
    pub(super) async fn identify(&self) -> Result<String, StoreError> {
        let mut found = self.read_identity().await?;
        let format = found.as_ref().map_or(0, |(_, format)| *format);
        if format < FORMAT {
            let migrated = self.bounded(self.engine.script(migrations::script(self.dialect(), format))).await;
            found = self.read_identity().await?;
            // An error does not matter if another node was first.
            if found.as_ref().is_none_or(|(_, format)| *format < FORMAT) {
                migrated?;
            }
        }
        match found {
            Some((id, FORMAT)) => Ok(id),
            Some((_, other)) => Err(StoreError::Refused(format!(
                "its tables have format {other}, and this version of Outpost knows format {FORMAT}"
            ))),
            None => Err(StoreError::Away("`outpost_store` has no row".to_owned())),
        }
    }

    /// Returns the id and the format of the store, or `None` if the database has no store.
    async fn read_identity(&self) -> Result<Option<(String, i64)>, StoreError> {
        const READ: &str = "SELECT id, format FROM outpost_store";
        match self.bounded(async { Ok(self.engine.query(READ, Vec::new()).await) }).await? {
            Err(StoreError::Refused(_)) => Ok(None),
            rows => Ok(rows?.pop().map(|mut row| (row.text(), row.number()))),
        }
    }
}
