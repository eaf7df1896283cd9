//! A shard instance's view of the node's store.
//!
//! **Invariant:** if the outcome of a save is unknown, the shard does not load anything until a later batch guarantees
//! that the save either has been applied or never will be.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use outpost_proto::{
    id::ModuleName,
    shard::{HashRange, Key},
};
use tokio::sync::Notify;

use crate::{
    batch::{CallDigest, EntityChange, FencingToken, Row, SkipReason, StoredResponse, WriteRequest},
    delivery::DeliveryReport,
    engine::{EntityLookup, LookupResult, StoreError},
    fence::FenceClaim,
    index_stamps::{DeclaredIndex, IndexStamp, StampUpdate},
    node_store::NodeStore,
    tombstones::Deletion,
};

/// Number of outbox sequence numbers in a block. This leaves room for 134 million blocks.
const BLOCK_SIZE: i64 = 1 << 36;

/// The result of taking over a shard.
#[derive(Debug)]
pub struct Activation {
    /// Sequence numbers for outbox entries, all of which are higher than those used by previous owners.
    pub numbers: Range<i64>,
    pub stamps: Vec<IndexStamp>,
}

#[derive(Debug)]
pub struct ShardStore {
    pub node: Arc<NodeStore>,
    shard: ModuleName,
    /// The instance's fencing token, or `None` if it has not raised the fence yet.
    fencing_token: ArcSwapOption<FencingToken>,
    /// Total number of saves that ended with an unknown outcome.
    unconfirmed_saves: AtomicU64,
    /// Number of unconfirmed saves that have since been resolved by a later batch.
    settled: AtomicU64,
    /// Notified when a save ends with an unknown outcome.
    pub on_unconfirmed_save: Notify,
    /// Serial number of the next update to the shard's index stamps.
    next_serial: AtomicI64,
}

impl ShardStore {
    pub fn new(node: Arc<NodeStore>, shard: ModuleName) -> Self {
        Self {
            node,
            shard,
            fencing_token: ArcSwapOption::empty(),
            unconfirmed_saves: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            on_unconfirmed_save: Notify::new(),
            next_serial: AtomicI64::new(0),
        }
    }

    /// Raises the shard's fence, which locks out all previous owners, and records which indexes it maintains.
    ///
    /// `has_unsaved` is set if the shard has entities that are not in
    /// the store yet.
    pub async fn raise(
        &self,
        claim: FenceClaim,
        range: HashRange,
        indexes: &[DeclaredIndex],
        has_unsaved: bool,
    ) -> Result<Activation, StoreError> {
        let reset_count = self.node.reset_count();
        let fencing_token = Arc::new(FencingToken { shard: self.shard.clone(), token: claim.token(), reset_count });
        let raised = self.node.raises.submit(claim, 0).await?;
        let numbers = raised.block * BLOCK_SIZE..(raised.block + 1) * BLOCK_SIZE;
        self.next_serial.store(numbers.start, SeqCst);
        let stamps = raised.stamps.plan(range, indexes, has_unsaved);
        let stored = raised.stamps.overlapping(range);
        if stamps != stored {
            let has_wider_stamps = stored.iter().any(|stamp| stamp.range.join(range) != range);
            let update = self.stamp_update(Arc::clone(&fencing_token), range, stamps.clone());
            self.node.stamps.submit(StampUpdate { has_wider_stamps, ..update }, 0).await?;
        }
        // Committing an empty batch verifies the token. It also advances our position, so we will notice if the store
        // later loses the fence update.
        let verify = WriteRequest { fencing_token: Some(Arc::clone(&fencing_token)), ..WriteRequest::default() };
        // A previous owner may have finished a deletion that this node has not heard of yet.
        tokio::try_join!(self.node.commits.submit(verify, 0), self.node.refresh_tombstones())?;
        self.fencing_token.store(Some(fencing_token));
        Ok(Activation { numbers, stamps })
    }

    /// Replaces the shard's index stamps. This has no effect if the shard has a new owner.
    pub async fn save_stamps(&self, range: HashRange, stamps: Vec<IndexStamp>) -> Result<(), StoreError> {
        let fencing_token = self.fencing_token()?;
        self.node.stamps.submit(self.stamp_update(Arc::clone(&fencing_token), range, stamps), 0).await?;
        // Advance our position, so that we notice if the store loses the update.
        let verify = WriteRequest { fencing_token: Some(fencing_token), ..WriteRequest::default() };
        self.node.commits.submit(verify, 0).await.map(drop)
    }

    fn stamp_update(&self, fencing_token: Arc<FencingToken>, range: HashRange, stamps: Vec<IndexStamp>) -> StampUpdate {
        let serial = self.next_serial.fetch_add(1, SeqCst);
        StampUpdate { fencing_token, range, serial, has_wider_stamps: false, stamps }
    }

    /// Records that the shard has removed everything that a deletion covers.
    pub async fn confirm_deletion(&self, deletion: &Deletion, range: HashRange) -> Result<(), StoreError> {
        self.node.database.add_deleted_range(deletion, range, &*self.fencing_token()?).await
    }

    /// Returns `true` if the key starts with a deleted prefix, as far as the node knows.
    pub fn is_deleted(&self, key: &Key) -> bool {
        self.node.is_deleted(self.shard.module(), key)
    }

    /// Returns the reset count at which the fence was raised.
    pub fn reset_count(&self) -> Option<u64> {
        self.fencing_token.load().as_ref().map(|fencing_token| fencing_token.reset_count)
    }

    /// Reads the token that is currently stored in the shard's fence.
    pub async fn stored_token(&self) -> Result<Option<String>, StoreError> {
        const READ: &str = "SELECT owner || ' ' || epoch || ' ' || holder FROM outpost_fence WHERE shard = $1";
        self.node
            .database
            .query(READ, vec![self.shard.as_str().into()])
            .await?
            .pop()
            .map(|mut row| row.text())
            .transpose()
    }

    /// Loads the row for `key`. This method is cancel safe.
    pub async fn load(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        Ok(self.look_up(key, None).await?.row)
    }

    /// Loads the cached result of a call, if it has one. This method is cancel safe.
    pub async fn recall(&self, key: &Key, call: CallDigest) -> Result<Option<StoredResponse>, StoreError> {
        Ok(self.look_up(key, Some(call)).await?.response)
    }

    /// Commits a change.
    ///
    /// Returns `None` if the change was applied, or else the reason why it was skipped.
    ///
    /// If this returns [`StoreError::Unavailable`] or the future is dropped, the outcome is unknown until the next load.
    pub async fn save(&self, change: Arc<EntityChange>) -> Result<Option<SkipReason>, StoreError> {
        let bytes = change.size();
        self.write(Duration::ZERO, WriteRequest { change: Some(change), ..WriteRequest::default() }, bytes).await
    }

    /// Commits delivery status updates for outbox entries, waiting up to `linger` to piggyback on another commit.
    pub async fn report(&self, reports: Arc<[DeliveryReport]>, linger: Duration) -> Result<(), StoreError> {
        let bytes = reports.iter().map(DeliveryReport::size).sum();
        self.write(linger, WriteRequest { reports: Some(reports), ..WriteRequest::default() }, bytes).await.map(drop)
    }

    /// Waits until every earlier write has either been applied or can no longer be applied. This method is cancel safe.
    pub async fn settle(&self) -> Result<(), StoreError> {
        // Read the counter first, because the empty batch only resolves saves that ended before it was submitted.
        let unconfirmed_saves = self.unconfirmed_saves.load(SeqCst);
        if unconfirmed_saves > self.settled.load(SeqCst) {
            self.node.commit_empty_batch().await?;
            self.settled.fetch_max(unconfirmed_saves, SeqCst);
        }
        Ok(())
    }

    async fn write(
        &self,
        linger: Duration,
        write: WriteRequest,
        bytes: usize,
    ) -> Result<Option<SkipReason>, StoreError> {
        let write = WriteRequest { fencing_token: Some(self.fencing_token()?), ..write };
        let mut unconfirmed = UnconfirmedSave(Some(self));
        let saved = self.node.commits.submit_with_linger(linger, write, bytes).await;
        if !matches!(saved, Err(StoreError::Unavailable(_))) {
            unconfirmed.0 = None;
        }
        saved
    }

    async fn look_up(&self, key: &Key, call: Option<CallDigest>) -> Result<LookupResult, StoreError> {
        let fencing_token = self.fencing_token()?;
        self.settle().await?;
        self.node.loads.submit(EntityLookup { fencing_token, key: key.clone(), call }, 0).await
    }

    fn fencing_token(&self) -> Result<Arc<FencingToken>, StoreError> {
        self.fencing_token.load_full().ok_or_else(|| {
            StoreError::Rejected(
                "cannot access the store before the module is active; wait for `Context::on_activate`".to_owned(),
            )
        })
    }
}

/// A guard that counts a save as unconfirmed unless it is disarmed before being dropped.
struct UnconfirmedSave<'a>(Option<&'a ShardStore>);

impl Drop for UnconfirmedSave<'_> {
    fn drop(&mut self) {
        if let Some(store) = self.0 {
            store.unconfirmed_saves.fetch_add(1, SeqCst);
            store.on_unconfirmed_save.notify_one();
        }
    }
}
