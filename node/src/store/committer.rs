//! Commits groups of writes as batches, and diagnoses why the store rejected a batch.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::{
    batch::{BatchPosition, BatchSlot, CommitMarker, CommitResult, FencingToken, WriteBatch, WriteRequest},
    condition::StoreCondition,
    database::StoreDatabase,
    engine::{StoreError, StoreValue},
    queue::GroupResults,
};
use crate::machine::ClusterClock;

/// Commits this node's batches to the store. Only one attempt may be in flight at a time.
#[derive(Debug)]
pub(super) struct Committer {
    database: Arc<StoreDatabase>,
    condition: watch::Sender<StoreCondition>,
    clock: ClusterClock,
    /// Key of this node's row in the `outpost_writers` table.
    pub(super) writer: String,
    state: Mutex<CommitterState>,
}

#[derive(Debug)]
struct CommitterState {
    /// Position of the most recent attempt.
    sent: BatchPosition,
    /// The last batch that the store confirmed, possibly before the node restarted.
    confirmed: Option<CommitMarker>,
    /// Whether the store has been checked against `confirmed`. Cleared when a batch is rejected as out of order.
    is_verified: bool,
}

impl Committer {
    pub(super) fn new(
        database: Arc<StoreDatabase>,
        condition: watch::Sender<StoreCondition>,
        clock: ClusterClock,
        first: CommitMarker,
        confirmed: Option<CommitMarker>,
    ) -> Self {
        let state = Mutex::new(CommitterState { sent: first.position, confirmed, is_verified: false });
        Self { database, condition, clock, writer: first.writer, state }
    }

    /// Returns the most recent batch from this node that is known to be stored, or `None` if the store has not been
    /// verified yet.
    pub(super) fn confirmed(&self) -> Option<CommitMarker> {
        let state = self.state.lock();
        if state.is_verified { state.confirmed.clone() } else { None }
    }

    /// Checks that the store has not been restored or replaced since the token's fence was raised.
    pub(super) fn check(&self, fencing_token: &FencingToken) -> Result<(), StoreError> {
        if fencing_token.era != self.condition.borrow().era {
            return Err(StoreError::Rejected("the store was restored or replaced".to_owned()));
        }
        Ok(())
    }

    /// Makes a single attempt to commit `writes` as one batch.
    ///
    /// The result for each write is `false` if it was skipped because its outbox entry had already been deleted.
    pub(super) async fn attempt(&self, writes: Vec<WriteRequest>) -> GroupResults<bool> {
        let confirmed = match self.confirmed() {
            Some(confirmed) => confirmed,
            // Treat any failure as an outage, since it was not caused by one of the writes.
            None => self.verify_store().await.map_err(|error| StoreError::Unavailable(error.to_string()))?,
        };
        // Every attempt uses a new position, so that the store rejects an earlier attempt that arrives late.
        let position = self.next_position();
        let mut batch = WriteBatch {
            writer: self.writer.clone(),
            min_position: confirmed.position,
            position,
            now: self.clock.now(),
            ..WriteBatch::default()
        };
        let mut slots = Vec::with_capacity(writes.len());
        for write in &writes {
            slots.push(self.add_to_batch(&mut batch, write));
        }
        let changes = batch.changes.len();
        let started_at = Instant::now();
        let committed = self.database.with_timeout(self.database.engine.commit(Arc::new(batch))).await?;
        let Some(committed) = committed else {
            // The batch was out of order. The next attempt will verify the store to find out why.
            self.mark_unverified();
            return Err(StoreError::Unavailable("the store is missing this node's last commit".to_owned()));
        };
        self.database.stats.commits.count(started_at.elapsed());
        self.database.stats.count_batch(changes);
        self.state.lock().confirmed = Some(CommitMarker { position, ..confirmed });
        Ok(slots.into_iter().map(|slot| is_applied(slot?, &committed)).collect())
    }

    /// Adds a write to the batch. Returns `None` if the write has no fencing token and only forces a commit.
    fn add_to_batch(&self, batch: &mut WriteBatch, write: &WriteRequest) -> Result<Option<BatchSlot>, StoreError> {
        let Some(fencing_token) = &write.fencing_token else { return Ok(None) };
        self.check(fencing_token)?;
        Ok(Some(batch.add(fencing_token, write)))
    }

    /// Marks the store as having changed unexpectedly, so that the next attempt verifies it again.
    pub(super) fn mark_unverified(&self) {
        self.state.lock().is_verified = false;
    }

    fn next_position(&self) -> BatchPosition {
        let mut state = self.state.lock();
        state.sent.batch += 1;
        state.sent
    }

    /// Identifies the store and checks whether it has lost any commits. Returns this node's last batch in the store.
    async fn verify_store(&self) -> Result<CommitMarker, StoreError> {
        let store = self.database.identify().await?;
        self.condition.send_modify(|condition| condition.set_id(&store));
        let stored = CommitMarker { store, writer: self.writer.clone(), position: self.stored_position().await? };
        let mut state = self.state.lock();
        // This process never sent that position, so another process must be writing under the same name.
        if stored.position > state.sent {
            let text = format!(
                "a newer process is writing to the store as `{}`; if it is using a copy of this node's data \
                 directory, stop that process and restart this node",
                self.writer
            );
            return Err(StoreError::Rejected(text));
        }
        let previous = state.confirmed.replace(stored.clone());
        if previous.is_some_and(|confirmed| confirmed.is_lost_in(&stored)) {
            self.condition.send_modify(StoreCondition::record_loss);
        }
        state.is_verified = true;
        Ok(stored)
    }

    async fn stored_position(&self) -> Result<BatchPosition, StoreError> {
        const READ: &str = "SELECT generation, batch FROM outpost_writers WHERE writer = $1";
        const ADD: &str = "INSERT INTO outpost_writers VALUES ($1, 0, 0) ON CONFLICT DO NOTHING";
        let writer = StoreValue::from(self.writer.as_str());
        if let Some(mut row) = self.database.query(READ, vec![writer.clone()]).await?.pop() {
            return Ok(BatchPosition { generation: row.number(), batch: row.number() });
        }
        self.database.update(ADD, vec![writer]).await?;
        Ok(BatchPosition::default())
    }
}

/// Returns whether the write at `slot` was applied, or an error if it was fenced out.
fn is_applied(slot: Option<BatchSlot>, committed: &CommitResult) -> Result<bool, StoreError> {
    match slot {
        Some(slot) if !committed.held[slot.fencing_token] => Err(StoreError::Fenced),
        Some(BatchSlot { change: Some(change), .. }) => Ok(!committed.duplicates.contains(&change)),
        _ => Ok(true),
    }
}
