//! Drives the node's store queues and monitors the health of the store, even while it is idle.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use indexmap::IndexMap;
use outpost_core::{config::Settings, machine::ClusterClock};
use outpost_proto::{
    id::{Incarnation, ModuleName, Timestamp},
    shard::{HashRange, Key},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OnceCell, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    batch::{BatchPosition, CommitMarker, FencingToken, SkipReason, WriteRequest},
    committer::Committer,
    condition::{StoreCondition, StoreIdentity},
    database::StoreDatabase,
    deletions,
    engine::{Columns, EntityLookup, LookupResult, SqlTransaction, StatementKind, StoreError},
    fence::{self, FenceClaim},
    group_commit::{self, GroupQueue, GroupResults},
    index_stamps::{self, StampUpdate, StoredStamps},
    jobs::{
        output::OutputAppend,
        row::{JobRow, JobUpdate},
    },
    maintenance::Maintenance,
    outbox_pages::{self, EntryPage, PageRequest},
    pacing::Pace,
    pending_work::PendingWork,
    range_read::{RangePage, RangeRead},
    scans::{DueCursor, DueEntity},
    tombstones::Tombstones,
};

/// Interval between health checks in the cluster as a whole. An outage is reported once it has lasted this long.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between health checks during an outage, and between updates of the store's condition.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum number of range reads in a group.
const READS_PER_GROUP: usize = 16;

/// The result of raising a shard's fence.
#[derive(Debug, Clone)]
pub(crate) struct RaisedFence {
    /// Index of a block of unused sequence numbers.
    pub(crate) block: i64,
    pub(crate) stamps: Arc<StoredStamps>,
}

/// The store shared by all durable modules and jobs on a node.
#[derive(Debug)]
pub struct NodeStore {
    pub database: Arc<StoreDatabase>,
    condition: watch::Sender<StoreCondition>,
    /// The database that the cluster has agreed to use. The node commits to no other.
    agreed: watch::Sender<Option<StoreIdentity>>,
    cluster_size: AtomicU32,
    probe_now: Notify,
    pub commits: GroupQueue<WriteRequest, Option<SkipReason>>,
    pub loads: GroupQueue<EntityLookup, LookupResult>,
    pub(crate) raises: GroupQueue<FenceClaim, RaisedFence>,
    pub stamps: GroupQueue<StampUpdate, ()>,
    reads: GroupQueue<RangeRead, RangePage>,
    outbox_pages: GroupQueue<PageRequest, EntryPage>,
    /// Requests for the pending work of a module, by its name.
    pending_work: GroupQueue<String, PendingWork>,
    /// Requests to bring `tombstones` up to date, each after executing the statements that it contains.
    deletions: GroupQueue<Vec<String>, ()>,
    tombstones: watch::Sender<Tombstones>,
    /// Requests for a job, by its ID.
    pub(crate) job_lookups: GroupQueue<String, Option<JobRow>>,
    pub(crate) job_updates: GroupQueue<Arc<JobUpdate>, bool>,
    pub(crate) output_appends: GroupQueue<Arc<OutputAppend>, bool>,
    /// Notified by a request that finds the store not running yet.
    on_demand: Notify,
    /// The ID of the cluster, preceded by an asterisk.
    future_modules: OnceLock<String>,
    committer: OnceCell<Committer>,
    dedupe_ttl: Duration,
    /// Modules whose outbox entries some node may deliver.
    senders: Mutex<BTreeSet<String>>,
}

impl NodeStore {
    pub fn new(database: Arc<StoreDatabase>, settings: &Settings) -> Self {
        Self {
            condition: watch::Sender::default(),
            agreed: watch::Sender::default(),
            cluster_size: AtomicU32::new(1),
            probe_now: Notify::new(),
            commits: GroupQueue::new(database.timeout),
            loads: GroupQueue::new(database.timeout),
            raises: GroupQueue::new(database.timeout),
            stamps: GroupQueue::new(database.timeout),
            reads: GroupQueue::new(database.timeout),
            outbox_pages: GroupQueue::new(database.timeout),
            pending_work: GroupQueue::new(database.timeout),
            deletions: GroupQueue::new(database.timeout),
            tombstones: watch::Sender::default(),
            job_lookups: GroupQueue::new(database.timeout),
            job_updates: GroupQueue::new(database.timeout),
            output_appends: GroupQueue::new(database.timeout),
            on_demand: Notify::new(),
            future_modules: OnceLock::new(),
            database,
            committer: OnceCell::new(),
            dedupe_ttl: settings.store.dedupe_ttl.get(),
            senders: Mutex::default(),
        }
    }

    pub fn condition(&self) -> watch::Receiver<StoreCondition> {
        self.condition.subscribe()
    }

    /// Returns the random ID of the store, or `None` if the node has not connected yet.
    pub fn id(&self) -> Option<String> {
        Some(self.condition.borrow().identity.as_ref()?.id.clone())
    }

    /// Returns the current [`StoreCondition::revision`].
    pub fn revision(&self) -> u64 {
        self.condition.borrow().revision
    }

    /// Sets the database that the cluster has agreed to use.
    pub fn set_agreed(&self, store: Option<StoreIdentity>) {
        if self.agreed.send_replace(store.clone()) != store {
            self.condition.send_modify(|condition| condition.identity = condition.identity.take().or(store));
            self.probe_now.notify_one();
        }
    }

    /// Checks the store now rather than at the next interval.
    pub fn probe(&self) {
        self.probe_now.notify_one();
    }

    /// Sets the number of nodes that are using the cluster's database.
    pub fn set_cluster_size(&self, nodes: u32) {
        self.cluster_size.store(nodes, Relaxed);
        self.database.engine.set_cluster_size(nodes);
    }

    /// Sets the modules whose outbox entries some node may deliver. Entries of other modules are reported as abandoned.
    pub fn set_senders(&self, senders: BTreeSet<String>) {
        *self.senders.lock() = senders;
    }

    /// Records that the store has lost another node's commits.
    pub fn record_foreign_loss(&self) {
        self.condition.send_modify(|condition| condition.revision += 1);
    }

    /// Returns the current [`StoreCondition::reset_count`].
    pub fn reset_count(&self) -> u64 {
        self.condition.borrow().reset_count
    }

    /// Reads a range of an index or collection. The result includes every change that any node has confirmed.
    ///
    /// This method is cancel safe.
    pub async fn read(&self, read: RangeRead) -> Result<RangePage, StoreError> {
        self.reads.submit(read, group_commit::MAX_BYTES / READS_PER_GROUP).await
    }

    /// Reads a page of outbox entries. This method is cancel safe.
    pub async fn read_outbox(&self, request: PageRequest) -> Result<EntryPage, StoreError> {
        self.outbox_pages.submit(request, outbox_pages::PAGE_BYTES).await
    }

    /// Returns `true` if any shard of the module has outbox entries. This method is cancel safe.
    pub async fn has_entries(&self, module: &str) -> Result<bool, StoreError> {
        Ok(self.pending_work.submit(module.to_owned(), 0).await?.has_entries)
    }

    /// Returns the next page of entities in the hash range that are due at or before `until`.
    ///
    /// This method is cancel safe.
    pub async fn due(
        &self,
        module: &str,
        range: HashRange,
        cursor: &DueCursor,
        until: Timestamp,
        limit: usize,
    ) -> Result<Vec<DueEntity>, StoreError> {
        // Shards read their later pages at different times, so they would not share the check.
        if cursor.is_start() && self.pending_work.submit(module.to_owned(), 0).await?.next_reminder > until {
            return Ok(Vec::new());
        }
        self.database.due(module, range, cursor, until, limit).await
    }

    /// Returns the node's copy of the deleted prefixes, which can be about a second out of date.
    pub fn tombstones(&self) -> &watch::Sender<Tombstones> {
        &self.tombstones
    }

    /// Returns the name under which deletions are recorded for the modules that this cluster may add later.
    pub fn future_modules(&self) -> &str {
        self.future_modules.get().map_or("*", String::as_str)
    }

    /// Returns `true` if the key starts with a deleted prefix, as far as the node knows.
    pub fn is_deleted(&self, module: &str, key: &Key) -> bool {
        self.tombstones.borrow().covers(module, self.future_modules(), key.as_bytes())
    }

    /// Refreshes the node's copy of the deleted prefixes, unless it is at `revision` already. This method is cancel safe.
    pub async fn follow_deletions(&self, revision: i64) {
        let is_current = {
            let tombstones = self.tombstones.borrow();
            tombstones.revision == revision && tombstones.store_revision == self.revision()
        };
        if !is_current {
            // The health probe reports store failures.
            let _ = self.refresh_tombstones().await;
        }
    }

    /// Brings the node's copy of the deleted prefixes up to date. This method is cancel safe.
    pub async fn refresh_tombstones(&self) -> Result<(), StoreError> {
        self.update_deletions(Vec::new()).await
    }

    /// Executes statements that change deletions in a single transaction, and then refreshes the tombstones.
    pub async fn update_deletions(&self, statements: Vec<String>) -> Result<(), StoreError> {
        self.deletions.submit(statements, 0).await
    }

    /// Returns `true` if requests have been failing for so long that new changes should be rejected up front.
    pub fn should_fail_fast(&self) -> bool {
        self.commits.has_given_up() || self.loads.has_given_up()
    }

    /// Returns `true` if the store has been failing or unresponsive for long enough to report an outage.
    pub fn is_unreachable(&self) -> bool {
        self.outage().is_some()
    }

    fn outage(&self) -> Option<String> {
        self.commits.outage(PROBE_INTERVAL).or_else(|| self.loads.outage(PROBE_INTERVAL))
    }

    /// Processes store requests for this node's shards. Must be called after joining the cluster. Never returns.
    pub async fn run(&self, cluster: &str, me: &Incarnation, clock: ClusterClock) {
        self.future_modules.get_or_init(|| format!("*{cluster}"));
        let position = BatchPosition { generation: me.generation.cast_signed(), batch: 0 };
        let first = CommitMarker { writer: format!("{cluster}/{}", me.node), position, ..CommitMarker::default() };
        let database = Arc::clone(&self.database);
        let agreed = self.agreed.subscribe();
        let new = Committer::new(database, self.condition.clone(), agreed, clock.clone(), first);
        let committer = self.committer.get_or_init(async || new).await;
        let maintenance = Maintenance {
            database: &self.database,
            cluster,
            cluster_size: &self.cluster_size,
            dedupe_ttl: self.dedupe_ttl,
            clock: &clock,
            senders: &self.senders,
            condition: &self.condition,
        };
        tokio::join!(
            self.commits.serve(|| self.pace(committer), |writes| self.commit(committer, writes)),
            self.loads.serve(|| self.pace(committer), |lookups| self.load(committer, lookups)),
            self.raises.serve(|| Pace::ONE_AT_A_TIME, |claims| self.raise(committer, claims)),
            self.stamps.serve(|| Pace::ONE_AT_A_TIME, |updates| self.stamp(committer, updates)),
            self.reads.serve(|| Pace::RANGE_READS, |reads| self.read_ranges(committer, reads)),
            self.outbox_pages.serve(|| Pace::ONE_AT_A_TIME, |requests| self.read_outbox_pages(committer, requests)),
            self.pending_work.serve(|| Pace::ONE_AT_A_TIME, |modules| self.read_pending_work(committer, modules)),
            self.deletions.serve(|| Pace::ONE_AT_A_TIME, |changes| self.change_deletions(committer, changes)),
            self.job_lookups.serve(|| Pace::ONE_AT_A_TIME, |ids| self.look_up_jobs(ids)),
            self.job_updates.serve(|| Pace::ONE_AT_A_TIME, |updates| self.apply_job_updates(updates)),
            self.output_appends.serve(|| Pace::ONE_AT_A_TIME, |appends| self.apply_appends(appends)),
            self.probe_loop(committer),
            self.report_loop(committer),
            maintenance.run(),
        );
    }

    /// Completes once a request for jobs is waiting. A node that may never need the store doesn't run it until then.
    pub async fn demanded(&self) {
        self.on_demand.notified().await;
    }

    pub(crate) fn demand(&self) {
        if !self.committer.initialized() {
            self.on_demand.notify_one();
        }
    }

    /// Runs a transaction in the database that the cluster has agreed on, and returns the rows of its last `N` statements.
    pub(crate) async fn transact<const N: usize>(
        &self,
        transaction: SqlTransaction,
    ) -> Result<[Vec<Columns>; N], StoreError> {
        if !self.committer.get().is_some_and(Committer::is_ready) {
            self.demand();
            self.commit_empty_batch().await.map_err(StoreError::into_outage)?;
        }
        let mut results = self.checked(|after| self.database.engine.transact(after, transaction)).await?;
        let needed = results.split_off(results.len() - N);
        Ok(needed.try_into().expect("the vector has N elements"))
    }

    fn pace(&self, committer: &Committer) -> Pace {
        if committer.is_ready() { self.database.pace() } else { Pace::ONE_AT_A_TIME }
    }

    /// Returns `true` if the store has accepted a batch from this process.
    pub fn has_committed(&self) -> bool {
        self.committer.get().is_some_and(Committer::has_committed)
    }

    /// Commits a batch without any changes. This verifies the store, and resolves the outcome of all earlier batches.
    pub(crate) async fn commit_empty_batch(&self) -> Result<(), StoreError> {
        self.commits.submit(WriteRequest::default(), 0).await.map(drop)
    }

    async fn commit(&self, committer: &Committer, writes: Vec<WriteRequest>) -> GroupResults<Option<SkipReason>> {
        let was_ready = committer.is_ready();
        let results = committer.attempt(writes).await?;
        if !was_ready {
            // Loads depend on a verified store, so their earlier failures say nothing about the present.
            self.loads.end_outage();
            self.raises.end_outage();
            self.stamps.end_outage();
            self.reads.end_outage();
            self.outbox_pages.end_outage();
            self.pending_work.end_outage();
            self.deletions.end_outage();
            self.job_lookups.end_outage();
            self.job_updates.end_outage();
            self.output_appends.end_outage();
        }
        Ok(results)
    }

    /// Waits until the node is connected to the database that the cluster has agreed on.
    async fn verify(&self, committer: &Committer) -> Result<(), StoreError> {
        if committer.is_ready() {
            return Ok(());
        }
        self.commit_empty_batch().await.map_err(StoreError::into_outage)
    }

    async fn raise(&self, committer: &Committer, claims: Vec<FenceClaim>) -> GroupResults<RaisedFence> {
        self.verify(committer).await?;
        let statements = fence::raise(self.database.dialect(), &claims);
        let block = self.checked(|after| self.database.engine.raise(after, statements)).await?;
        // Previous owners can no longer change the stamps of these shards.
        let mut by_module: IndexMap<&str, Arc<StoredStamps>> = IndexMap::new();
        let mut results = Vec::with_capacity(claims.len());
        for claim in &claims {
            let module = claim.shard.module();
            if !by_module.contains_key(module) {
                let stamps = self.database.index_stamps(module).await;
                by_module.insert(module, Arc::new(self.retry_if_stale(stamps).await?));
            }
            results.push(Ok(RaisedFence { block, stamps: Arc::clone(&by_module[module]) }));
        }
        Ok(results)
    }

    async fn stamp(&self, committer: &Committer, updates: Vec<StampUpdate>) -> GroupResults<()> {
        self.verify(committer).await?;
        let statements = index_stamps::script(self.database.dialect(), &updates);
        self.checked(|after| self.database.engine.execute(after, statements, StatementKind::Activation)).await?;
        Ok(vec![Ok(()); updates.len()])
    }

    async fn read_ranges(&self, committer: &Committer, reads: Vec<RangeRead>) -> GroupResults<RangePage> {
        self.verify(committer).await?;
        let pages = self.checked(|after| self.database.engine.read(after, reads)).await?;
        Ok(pages.into_iter().map(Ok).collect())
    }

    async fn read_outbox_pages(&self, committer: &Committer, requests: Vec<PageRequest>) -> GroupResults<EntryPage> {
        self.verify(committer).await?;
        let pages = self.database.entry_pages(&requests).await;
        Ok(self.retry_if_stale(pages).await?.into_iter().map(Ok).collect())
    }

    async fn read_pending_work(&self, committer: &Committer, modules: Vec<String>) -> GroupResults<PendingWork> {
        self.verify(committer).await?;
        let mut by_module: IndexMap<&str, PendingWork> = IndexMap::new();
        let mut results = Vec::with_capacity(modules.len());
        for module in modules.iter().map(String::as_str) {
            if !by_module.contains_key(module) {
                let work = self.database.pending_work(module).await;
                by_module.insert(module, self.retry_if_stale(work).await?);
            }
            results.push(Ok(by_module[module]));
        }
        Ok(results)
    }

    async fn change_deletions(&self, committer: &Committer, changes: Vec<Vec<String>>) -> GroupResults<()> {
        self.verify(committer).await?;
        let statements = changes.concat();
        if !statements.is_empty() {
            let dialect = self.database.dialect();
            let script = [dialect.serialize(), dialect.force_index_scans(), statements].concat().join("; ");
            self.checked(|after| self.database.engine.execute(after, script, StatementKind::Activation)).await?;
            // Advance our position, so that we notice if the store loses this transaction.
            self.commit_empty_batch().await?;
        }
        let refreshed = self.read_tombstones().await;
        self.retry_if_stale(refreshed).await?;
        Ok(vec![Ok(()); changes.len()])
    }

    async fn read_tombstones(&self) -> Result<(), StoreError> {
        // If the store may have gone back in time, start over. Keep using the old copy until the new one is complete.
        let store_revision = self.revision();
        let is_outdated = self.tombstones.borrow().store_revision != store_revision;
        let mut revision = if is_outdated { 0 } else { self.tombstones.borrow().revision };
        let mut changes = Vec::new();
        loop {
            let page = self.database.deletions_after(revision).await?;
            let next = page.get(deletions::CHUNK - 1).map(|(last, _)| *last);
            changes.extend(page);
            let Some(next) = next else { break };
            revision = next;
        }
        if is_outdated || !changes.is_empty() {
            self.tombstones.send_modify(|tombstones| {
                if is_outdated {
                    *tombstones = Tombstones::default();
                    tombstones.store_revision = store_revision;
                }
                for (revision, deletion) in changes {
                    tombstones.apply(revision, deletion);
                }
            });
        }
        Ok(())
    }

    async fn load(&self, committer: &Committer, lookups: Vec<EntityLookup>) -> GroupResults<LookupResult> {
        if self.database.expected().is_none() {
            self.commit_empty_batch().await.map_err(StoreError::into_outage)?;
        }
        let started_at = Instant::now();
        let loaded = self.checked(|after| self.database.engine.load(after, lookups.clone())).await?;
        self.database.count_load(started_at.elapsed());
        let mut results = Vec::with_capacity(lookups.len());
        for (lookup, found) in lookups.iter().zip(loaded) {
            results.push(committer.check(&lookup.fencing_token).and(Ok(found)));
        }
        Ok(results)
    }

    /// Runs a request that must see this node's last commit. The store must have been verified before.
    async fn checked<T, F>(&self, request: impl FnOnce(Arc<CommitMarker>) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let after = self.database.expected().expect("the store was verified");
        let result = self.database.with_timeout(request(after)).await;
        self.retry_if_stale(result).await
    }

    /// Turns [`StoreError::Stale`] into an error that makes a queue retry the request.
    async fn retry_if_stale<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if matches!(result, Err(StoreError::Stale)) {
            // Find out whether the store failed over or lost data, or whether the request went to the wrong server.
            self.commit_empty_batch().await.map_err(StoreError::into_outage)?;
            return Err(StoreError::Stale.into_outage());
        }
        result
    }

    /// Probes the store periodically, so that outages, recoveries and restores are detected even when no shard is
    /// active.
    async fn probe_loop(&self, committer: &Committer) {
        loop {
            // The results can be ignored because the queues record outages.
            if !committer.is_ready() || self.commits.is_failing() {
                let _ = self.commit_empty_batch().await;
            }
            let reset_count = self.condition.borrow().reset_count;
            let fencing_token = Arc::new(FencingToken { shard: ModuleName::node(), token: String::new(), reset_count });
            let probe = EntityLookup { fencing_token, key: Key::new(""), call: None };
            if matches!(self.loads.submit(probe, 0).await, Err(StoreError::Rejected(_))) {
                // The tables may have been dropped, so verify the store again.
                committer.mark_unverified();
            }
            // A node that is connected to the wrong database may stay that way for days, so don't hurry it.
            let is_recovering = self.should_fail_fast() && !committer.is_waiting_for_cluster();
            let interval = if is_recovering {
                RECOVERY_INTERVAL
            } else {
                PROBE_INTERVAL * self.cluster_size.load(Relaxed).clamp(1, 30)
            };
            let _ = timeout(interval, self.probe_now.notified()).await;
        }
    }

    async fn report_loop(&self, committer: &Committer) {
        loop {
            sleep(RECOVERY_INTERVAL).await;
            let outage = if committer.is_waiting_for_cluster() { None } else { self.outage() };
            self.condition.send_if_modified(|condition| {
                let is_modified = condition.outage != outage;
                condition.outage = outage;
                is_modified
            });
        }
    }
}
