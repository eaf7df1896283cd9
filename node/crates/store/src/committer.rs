//! Commits groups of writes as batches, and diagnoses why the store rejected a batch.

use std::sync::Arc;

use outpost_core::machine::ClusterClock;
use parking_lot::Mutex;
use tokio::{
    sync::{RwLock, RwLockReadGuard, watch},
    time::Instant,
};

use crate::{
    batch::{BatchPosition, BatchSlot, CommitMarker, CommitResult, FencingToken, SkipReason, WriteBatch, WriteRequest},
    condition::{StoreCondition, StoreIdentity},
    database::StoreDatabase,
    engine::StoreError,
    group_commit::GroupResults,
};

/// Commits this node's batches to the store.
///
/// Attempts may overlap. Each takes its position before the next one starts, so later attempts have later positions.
#[derive(Debug)]
pub(crate) struct Committer {
    database: Arc<StoreDatabase>,
    condition: watch::Sender<StoreCondition>,
    /// The database that the cluster has agreed to use.
    agreed: watch::Receiver<Option<StoreIdentity>>,
    clock: ClusterClock,
    /// Key of this node's row in the `outpost_positions` table.
    writer: String,
    state: Mutex<CommitterState>,
    /// Held for reading by every attempt in flight, and for writing while the store is being verified.
    attempts: RwLock<()>,
}

#[derive(Debug)]
struct CommitterState {
    /// Position of the most recent attempt.
    sent: BatchPosition,
    /// The last batch that the store confirmed.
    confirmed: Option<CommitMarker>,
    /// Whether the store has been checked against `confirmed`. Cleared by every failure, since the next attempt may
    /// reach a different database.
    is_verified: bool,
    /// Whether the node has reached a working database, but had to wait for the cluster before committing to it.
    is_waiting: bool,
    has_committed: bool,
}

impl Committer {
    pub(crate) fn new(
        database: Arc<StoreDatabase>,
        condition: watch::Sender<StoreCondition>,
        agreed: watch::Receiver<Option<StoreIdentity>>,
        clock: ClusterClock,
        first: CommitMarker,
    ) -> Self {
        let state = CommitterState {
            sent: first.position,
            confirmed: None,
            is_verified: false,
            is_waiting: false,
            has_committed: false,
        };
        Self {
            database,
            condition,
            agreed,
            clock,
            writer: first.writer,
            state: Mutex::new(state),
            attempts: RwLock::default(),
        }
    }

    /// Returns `true` if the store has been verified, and the cluster still uses the same instance.
    pub(crate) fn is_ready(&self) -> bool {
        let state = self.state.lock();
        state.is_verified && state.confirmed.as_ref().is_some_and(|marker| self.is_agreed(&marker.store))
    }

    /// Returns `true` if commits are only failing because the cluster uses a different database than this node.
    pub(crate) fn is_waiting_for_cluster(&self) -> bool {
        self.state.lock().is_waiting
    }

    pub(crate) fn has_committed(&self) -> bool {
        self.state.lock().has_committed
    }

    fn is_agreed(&self, store: &StoreIdentity) -> bool {
        self.agreed.borrow().as_ref() == Some(store)
    }

    /// Checks that the store has not been restored or replaced since the token's fence was raised.
    pub(crate) fn check(&self, fencing_token: &FencingToken) -> Result<(), StoreError> {
        if fencing_token.reset_count != self.condition.borrow().reset_count {
            return Err(StoreError::Rejected("the store was restored or replaced".to_owned()));
        }
        Ok(())
    }

    /// Makes a single attempt to commit `writes` as one batch.
    ///
    /// The result for each write is `None` if it was applied.
    pub(crate) async fn attempt(&self, writes: Vec<WriteRequest>) -> GroupResults<Option<SkipReason>> {
        // Treat any failure as an outage, since it was not caused by one of the writes.
        let _attempt = self.begin_attempt().await.map_err(StoreError::into_outage)?;
        let mut batch = self.next_batch();
        let mut slots = Vec::with_capacity(writes.len());
        for write in &writes {
            slots.push(self.add_to_batch(&mut batch, write));
        }
        let batch = Arc::new(batch);
        let started_at = Instant::now();
        let committed = match self.database.with_timeout(self.database.engine.commit(Arc::clone(&batch))).await {
            Ok(committed) => committed,
            // The database responded and the batch had no effect, so one of the writes is likely at fault.
            Err(error @ (StoreError::Rejected(_) | StoreError::Locked(_)))
                if !batch.fencing_tokens.is_empty() || batch.has_data() =>
            {
                return Err(error);
            }
            Err(error) => {
                self.mark_unverified();
                return Err(error.into_outage());
            }
        };
        self.database.count_commit(started_at.elapsed(), batch.changes.len() + batch.jobs.len());
        self.confirm(&batch);
        Ok(slots.into_iter().map(|slot| skip_reason(slot?, &committed)).collect())
    }

    /// Verifies the store if necessary. That fails if other attempts are in flight, since they could commit after the
    /// position was read, which would look like a loss. The queue then retries this attempt on its own.
    async fn begin_attempt(&self) -> Result<RwLockReadGuard<'_, ()>, StoreError> {
        if self.is_ready() {
            return self.attempts.try_read().or(Err(StoreError::Stale));
        }
        let exclusive = self.attempts.try_write().or(Err(StoreError::Stale))?;
        self.verify_store().await?;
        Ok(exclusive.downgrade())
    }

    /// Returns an empty batch. Every attempt uses a new position, so that the store rejects an earlier attempt that
    /// arrives late.
    fn next_batch(&self) -> WriteBatch {
        let mut state = self.state.lock();
        state.sent.batch += 1;
        let after = state.confirmed.clone().expect("the store is verified before a batch is sent");
        WriteBatch { after, position: state.sent, now: self.clock.now(), ..WriteBatch::default() }
    }

    /// Adds a write to the batch. Returns `None` if the write has no fencing token.
    fn add_to_batch(&self, batch: &mut WriteBatch, write: &WriteRequest) -> Result<Option<BatchSlot>, StoreError> {
        batch.jobs.extend(write.job.clone());
        let Some(fencing_token) = &write.fencing_token else { return Ok(None) };
        self.check(fencing_token)?;
        Ok(Some(batch.add(fencing_token, write)))
    }

    fn confirm(&self, batch: &WriteBatch) {
        let mut state = self.state.lock();
        state.is_waiting = false;
        state.has_committed = true;
        let Some(confirmed) = &mut state.confirmed else { return };
        // Responses to overlapping attempts can be processed out of order.
        confirmed.position = confirmed.position.max(batch.position);
        if batch.has_data() {
            confirmed.last_change = confirmed.last_change.max(batch.position);
        }
        self.database.expect(confirmed.clone());
    }

    /// Marks the store as having changed unexpectedly, so that the next attempt verifies it again.
    pub(crate) fn mark_unverified(&self) {
        let mut state = self.state.lock();
        state.is_verified = false;
        state.is_waiting = false;
    }

    /// Finds out which database the node is connected to, and whether it has lost any commits.
    ///
    /// This uses a write rather than a read. A former primary still responds to reads, and would be mistaken for a
    /// store that has lost commits.
    async fn verify_store(&self) -> Result<(), StoreError> {
        let registered = self.database.register(&self.writer).await;
        let (store, position) = registered.inspect_err(|_| self.mark_unverified())?;
        let mut state = self.state.lock();
        state.is_verified = false;
        self.condition.send_if_modified(|condition| {
            let is_modified = condition.identity.as_ref() != Some(&store);
            condition.set_identity(&store);
            is_modified
        });
        // This process never sent that position, so another process must be writing under the same name.
        if position > state.sent {
            return Err(StoreError::Rejected(format!(
                "a newer process is writing to the store as `{}`; give each node a unique `node.name`",
                self.writer
            )));
        }
        if !self.is_agreed(&store) {
            state.is_waiting = true;
            return Err(StoreError::Rejected(format!(
                "the cluster has not switched to the database that this node is connected to (instance {})",
                store.instance
            )));
        }

        let mut stored = CommitMarker { store, writer: self.writer.clone(), position, last_change: position };
        if let Some(previous) = state.confirmed.take().filter(|previous| previous.is_comparable_to(&stored)) {
            self.compare(&previous, &stored);
            stored.last_change = previous.last_change.min(position);
        }
        self.database.expect(stored.clone());
        state.confirmed = Some(stored);
        state.is_verified = true;
        Ok(())
    }

    /// Invalidates whatever the node has cached from the store that may no longer be true.
    fn compare(&self, confirmed: &CommitMarker, stored: &CommitMarker) {
        let has_lost_batch = stored.position < confirmed.position;
        let is_other_instance = stored.store != confirmed.store;
        if !has_lost_batch && !is_other_instance {
            return;
        }
        self.condition.send_modify(|condition| {
            condition.revision += 1;
            condition.reset_count += u64::from(has_lost_batch);
            condition.losses += u64::from(stored.position < confirmed.last_change);
        });
    }
}

/// Returns the reason why the write at `slot` was skipped, or an error if it was fenced out or has to be retried.
fn skip_reason(slot: Option<BatchSlot>, committed: &CommitResult) -> Result<Option<SkipReason>, StoreError> {
    let Some(slot) = slot else { return Ok(None) };
    if !committed.held[slot.fencing_token] {
        return Err(StoreError::Fenced);
    }
    match slot.change.and_then(|change| committed.skipped.get(&change)) {
        Some(SkipReason::Contended) => {
            Err(StoreError::Locked("another database session is claiming the same unique value".to_owned()))
        }
        reason => Ok(reason.cloned()),
    }
}
