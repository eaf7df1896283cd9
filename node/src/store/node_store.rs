//! Drives the node's store queues and monitors the health of the store, even while it is idle.

use std::{path::PathBuf, sync::Arc, time::Duration};

use outpost_proto::{
    id::{Incarnation, ModuleName},
    shard::Key,
};
use tokio::{
    sync::{OnceCell, watch},
    time::{Instant, sleep},
};

use super::{
    batch::{BatchPosition, CommitMarker, FencingToken, WriteRequest},
    committer::Committer,
    condition::StoreCondition,
    database::StoreDatabase,
    engine::{EntityLookup, LookupResult, StoreError},
    expiry, mark,
    queue::{GroupQueue, GroupResults},
};
use crate::{config::Settings, machine::ClusterClock};

/// Interval between health checks. An outage is reported once it has lasted this long.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The store shared by all durable modules on a node.
#[derive(Debug)]
pub(crate) struct NodeStore {
    pub(crate) database: Arc<StoreDatabase>,
    condition: watch::Sender<StoreCondition>,
    pub(super) commits: GroupQueue<WriteRequest, bool>,
    pub(super) loads: GroupQueue<EntityLookup, LookupResult>,
    /// Pending fence updates. Each request is the SQL that raises one shard's fence.
    pub(super) raises: GroupQueue<String, ()>,
    committer: OnceCell<Committer>,
    data_dir: Option<PathBuf>,
    dedupe_ttl: Duration,
}

impl NodeStore {
    pub(crate) fn new(database: Arc<StoreDatabase>, settings: &Settings) -> Self {
        Self {
            condition: watch::Sender::default(),
            commits: GroupQueue::new(database.timeout),
            loads: GroupQueue::new(database.timeout),
            raises: GroupQueue::new(database.timeout),
            database,
            committer: OnceCell::new(),
            data_dir: settings.node.data_dir.clone(),
            dedupe_ttl: settings.store.dedupe_ttl.get(),
        }
    }

    pub(crate) fn condition(&self) -> watch::Receiver<StoreCondition> {
        self.condition.subscribe()
    }

    /// Makes a single attempt to connect and read the store ID. If it fails, [`NodeStore::run`] keeps retrying.
    pub(crate) async fn connect(&self) {
        let id = self.database.identify().await;
        self.condition.send_modify(|condition| match id {
            Ok(id) => condition.set_id(&id),
            Err(error) => condition.outage = Some(error.to_string()),
        });
    }

    /// Checks that this node is connected to the same store as the rest of the cluster, and returns the store's current
    /// era.
    ///
    /// # Errors
    /// Returns an error if the node is connected to a different store or has not connected yet, or if the cluster has
    /// not recorded a store.
    pub(crate) fn era_of(&self, recorded: Option<&str>) -> Result<u64, StoreError> {
        let StoreCondition { id, outage, era, .. } = &*self.condition.borrow();
        let display_url = &self.database.display_url;
        match (id, recorded) {
            (Some(id), Some(recorded)) if id == recorded => Ok(*era),
            (Some(id), Some(recorded)) => Err(StoreError::Rejected(format!(
                "this node is connected to store {id} at {display_url}, but the cluster's data is in store \
                 {recorded}; run `outpost module describe MODULE` for details"
            ))),
            _ => Err(StoreError::Unavailable(format!(
                "the store at {display_url} is not available yet: {}",
                outage.as_deref().unwrap_or("waiting for the cluster to record the store ID")
            ))),
        }
    }

    /// Returns `true` if commits have been failing for so long that new changes should be rejected up front.
    pub(crate) fn should_fail_fast(&self) -> bool {
        self.commits.outage(self.database.timeout).is_some()
    }

    /// Processes store requests for this node's shards. Must be called after joining the cluster. Never returns.
    pub(crate) async fn run(&self, cluster: &str, me: &Incarnation, clock: ClusterClock) {
        let confirmed = match &self.data_dir {
            Some(data_dir) => mark::read(data_dir).await,
            None => None,
        };
        let position = BatchPosition { generation: me.generation.cast_signed(), batch: 0 };
        let first = CommitMarker { store: String::new(), writer: format!("{cluster}/{}", me.node), position };
        let new = Committer::new(Arc::clone(&self.database), self.condition.clone(), clock.clone(), first, confirmed);
        let committer = self.committer.get_or_init(async || new).await;
        tokio::join!(
            self.commits.serve(|writes| committer.attempt(writes)),
            self.loads.serve(|lookups| self.load(committer, lookups)),
            self.raises.serve(|raises| self.raise(raises)),
            self.probe_loop(committer),
            self.report_loop(),
            expiry::run(&self.database, cluster, self.dedupe_ttl, &clock),
        );
    }

    /// Saves the last confirmed batch to the data directory, to be checked on the next start.
    pub(crate) async fn write_mark(&self) {
        if let Some(data_dir) = &self.data_dir
            && let Some(mark) = self.confirmed()
        {
            mark::write(data_dir.clone(), mark).await;
        }
    }

    /// Returns `true` if the store has been verified, which happens just before the first batch is sent.
    ///
    /// Note that this does not wait for the store to accept that batch.
    pub(crate) fn has_committed(&self) -> bool {
        self.confirmed().is_some()
    }

    fn confirmed(&self) -> Option<CommitMarker> {
        self.committer.get()?.confirmed()
    }

    async fn raise(&self, raises: Vec<String>) -> GroupResults<()> {
        self.database.with_timeout(self.database.engine.script(raises.join("; "))).await?;
        Ok(vec![Ok(()); raises.len()])
    }

    /// Performs a group of lookups and verifies that the read reflects every confirmed batch.
    ///
    /// Without this check, a missing row in a stale database would be mistaken for a nonexistent entity.
    async fn load(&self, committer: &Committer, lookups: Vec<EntityLookup>) -> GroupResults<LookupResult> {
        // Read this before the load, since a batch that is confirmed during the load need not be visible to it.
        let confirmed = committer.confirmed();
        let started_at = Instant::now();
        let loading = self.database.engine.load(committer.writer.clone(), lookups.clone());
        let loaded = self.database.with_timeout(loading).await?;
        self.database.stats.loads.count(started_at.elapsed());
        if confirmed.is_none_or(|confirmed| loaded.position < confirmed.position) {
            // Commit an empty batch to find out whether the store lost data or the read was served by a standby.
            self.commits.submit(WriteRequest::default(), 0).await?;
            return Err(StoreError::Unavailable(
                "stale read: this node's last commit is not visible; check that reads are not routed to a standby"
                    .to_owned(),
            ));
        }
        let mut results = Vec::with_capacity(lookups.len());
        for (lookup, found) in lookups.iter().zip(loaded.found) {
            results.push(committer.check(&lookup.fencing_token).and(Ok(found)));
        }
        Ok(results)
    }

    /// Probes the store periodically, so that outages, recoveries and restores are detected even when no shard is
    /// active.
    async fn probe_loop(&self, committer: &Committer) {
        loop {
            if committer.confirmed().is_none() || self.commits.outage(Duration::ZERO).is_some() {
                // The result can be ignored because the queue records the error.
                let _ = self.commits.submit(WriteRequest::default(), 0).await;
            }
            let era = self.condition.borrow().era;
            let fencing_token = Arc::new(FencingToken { shard: ModuleName::node(), token: String::new(), era });
            let probe = EntityLookup { fencing_token, key: Key::new(""), call: None };
            if matches!(self.loads.submit(probe, 0).await, Err(StoreError::Rejected(_))) {
                // The tables may have been dropped, so verify the store again.
                committer.mark_unverified();
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    async fn report_loop(&self) {
        let mut marked = None;
        loop {
            sleep(WATCH_INTERVAL).await;
            let outage = self.commits.outage(WATCH_INTERVAL).or_else(|| self.loads.outage(WATCH_INTERVAL));
            self.condition.send_if_modified(|condition| {
                // Keep the initial connection error until we have connected at least once.
                if outage.is_none() && condition.id.is_none() {
                    return false;
                }
                let is_modified = condition.outage != outage;
                condition.outage = outage;
                is_modified
            });
            let confirmed = self.confirmed();
            if confirmed != marked {
                marked = confirmed;
                self.write_mark().await;
            }
        }
    }
}
