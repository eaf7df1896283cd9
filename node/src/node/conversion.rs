//! Converts a store of Outpost 0.2, before the node opens its placement log.
//!
//! ```text
//! search ─▶ inventory: is it ours? ─▶ exclusion: has every node stopped? ─▶ one transaction:
//!
//!     tables ─▶ rows ─┬─ unchanged ────────────────────────────┐
//!                     ├─ messages: the JSON of states and rows ┤
//!                     └─ jobs: outbox entries and used IDs ────┼─▶ new tables
//!     raft_log ─▶ decisions: placement, pauses, cron jobs ─────┘
//! ```
//!
//! **Invariant (INV-40):** a node that finds an old store of its application either commits all of it to the new one, or fails
//! to start and changes nothing. The same commit makes the old store unusable for its own nodes.

mod connection;
mod decisions;
mod error;
mod exclusion;
mod inventory;
mod jobs;
mod messages;
mod raft_log;
mod rows;
mod search;
mod tables;
mod transfer;

use std::{path::Path, time::Duration};

use outpost_cluster::log::LogOptions;
use outpost_jobs::routes::MethodRoutes;
use outpost_module::StartError;
use outpost_store::engine::StoreError;
use tokio::time::{Instant, sleep};

use self::{
    connection::Connection,
    error::{ConversionError, Refusal},
    exclusion::ConversionLock,
    inventory::Inventory,
    search::OldStore,
    transfer::Transfer,
};
use crate::module::Module;

/// Delay before another attempt, while another node is converting the store.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval between the log lines of a step that takes long.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The inputs of a conversion.
pub(super) struct Conversion<'a> {
    /// The name of the application.
    pub(super) name: &'a str,
    pub(super) modules: &'a [Module],
    pub(super) routes: MethodRoutes,
    pub(super) log: &'a LogOptions,
    /// The path of the new store, if it is a file.
    pub(super) file: Option<&'a Path>,
    pub(super) dedupe_ttl: Duration,
}

impl Conversion<'_> {
    /// Converts the application's old store, if there is one. While another node does so, this waits without a limit.
    pub(super) async fn run(&self) -> Result<(), StartError> {
        let mut report_at = Instant::now();
        loop {
            let deadline = Instant::now() + self.log.timeout;
            let is_needed = self.log.retry(deadline, || self.is_needed()).await;
            if !is_needed.map_err(|unreachable| StartError::Cluster(unreachable.to_string()))? {
                return Ok(());
            }
            match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(ConversionError::Store(StoreError::Locked(reason))) => {
                    if Instant::now() >= report_at {
                        tracing::info!(reason, "waiting to convert the store of Outpost 0.2");
                        report_at = Instant::now() + PROGRESS_INTERVAL;
                    }
                    sleep(RETRY_DELAY).await;
                }
                // Starting again may help.
                Err(error @ ConversionError::Store(_)) => return Err(StartError::Cluster(error.to_string())),
                Err(error) => return Err(StartError::Store(error.to_string())),
            }
        }
    }

    async fn is_needed(&self) -> Result<bool, StoreError> {
        // A node that is converting a SQLite file keeps all others from reading it.
        if self.file.is_some_and(ConversionLock::exists) {
            return Ok(true);
        }
        let Some(mut connection) = Connection::open(&self.log.tables.0).await? else { return Ok(false) };
        Ok(!search::old_stores(&mut connection, self).await?.is_empty())
    }

    async fn attempt(&self) -> Result<(), ConversionError> {
        let _lock = self.file.map(ConversionLock::acquire).transpose()?;
        let Some(mut connection) = Connection::open(&self.log.tables.0).await? else { return Ok(()) };
        exclusion::exclude_new_nodes(&mut connection).await?;
        let Some(old) = self.own_store(&mut connection).await? else { return Ok(()) };
        let converted = self.convert(&mut connection, &old).await;
        converted.map_err(|error| error.at(&old.location))
    }

    /// Returns the old store that belongs to this application.
    async fn own_store(&self, connection: &mut Connection) -> Result<Option<OldStore>, ConversionError> {
        let mut own: Option<OldStore> = None;
        for old in search::old_stores(connection, self).await? {
            old.attach(connection).await?;
            let inventory = Inventory::read(connection, &old).await.map_err(|error| error.at(&old.location))?;
            old.detach(connection).await?;
            if !old.is_in_place && !inventory.is_recognized(self) {
                tracing::warn!(
                    location = old.location,
                    "ignoring a store of Outpost 0.2 that has no module of this application"
                );
                continue;
            }
            if let Some(first) = own {
                let refusal = Refusal::SeveralStores { other: old.location.clone(), ignore: old.ignore_statement() };
                return Err(ConversionError::from(refusal).at(&first.location));
            }
            own = Some(old);
        }
        Ok(own)
    }

    async fn convert(&self, connection: &mut Connection, old: &OldStore) -> Result<(), ConversionError> {
        old.attach(connection).await?;
        // Check before locking too, so that a store which cannot be converted anyway is not disturbed.
        self.prepare(connection, old).await?;
        exclusion::exclude_running_nodes(connection, old).await?;
        let transfer = self.prepare(connection, old).await?;
        transfer.run(connection).await
    }

    /// Checks everything that can be checked without reading all rows.
    async fn prepare<'a>(
        &'a self,
        connection: &mut Connection,
        old: &'a OldStore,
    ) -> Result<Transfer<'a>, ConversionError> {
        let inventory = Inventory::read(connection, old).await?;
        inventory.check_format()?;
        let decisions = decisions::read(connection, old, &inventory, self).await?;
        inventory.check(self, old, decisions.as_ref().is_some_and(|it| it.has_run(self.name)))?;
        inventory::check_dependents(connection, old).await?;
        let has_new_store = inventory::check_new_store(connection, old, self.log).await?;
        Ok(Transfer { conversion: self, old, inventory, decisions, has_new_store })
    }

    fn declares(&self, module: &str) -> bool {
        self.modules.iter().any(|declared| declared.name == module)
    }

    /// Returns the module whose SQL transactions published the events of `module`, if that is a `MODULE-outbox`.
    fn publisher<'m>(&self, module: &'m str) -> Option<&'m str> {
        let publisher = module.strip_suffix("-outbox")?;
        (self.declares(publisher) && !self.declares(module)).then_some(publisher)
    }

    /// Returns `true` for the modules that Outpost 0.2 added to a program, which no longer exist.
    fn is_built_in(&self, module: &str) -> bool {
        module == jobs::QUEUES_MODULE || self.publisher(module).is_some()
    }
}
