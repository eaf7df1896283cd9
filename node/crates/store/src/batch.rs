//! Batches of changes and their sequence numbers. This module performs no I/O.
//!
//! The store records the position of each node's last batch, and every attempt uses a new position. A batch is accepted
//! only if the recorded position is at least the last confirmed position and less than the batch's own. This has two
//! consequences:
//!
//! - If the response to a batch is lost, committing any later batch resolves the uncertainty, because the earlier batch
//!   has either been applied by then or never will be.
//! - If the store loses a confirmed batch in a restore or failover, it rejects the next batch.
//!
//! Batches are numbered per node rather than per shard, so a batch updates a single counter and only locks its fences.
//! No other node advances that counter, so a node can detect a restore even after its shards have moved.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use outpost_proto::{
    id::{ModuleName, Timestamp},
    shard::Key,
};
use serde::{Deserialize, Serialize};

use crate::{
    condition::StoreIdentity,
    delivery::DeliveryReport,
    entry::OutboxEntry,
    jobs::row::{CancelledJob, NewJob},
};

/// The sequence number of a batch. Positions keep increasing across node restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchPosition {
    /// Generation of the node process that sent the batch.
    pub generation: i64,
    pub batch: i64,
}

/// A token that authorizes one module instance to write to its shard.
#[derive(Debug)]
pub struct FencingToken {
    pub shard: ModuleName,
    /// The value that the shard's fence must contain for writes to be accepted.
    pub token: String,
    /// The store's [reset count](crate::condition::StoreCondition::reset_count) at the time the instance raised the fence.
    pub reset_count: u64,
}

/// The stored representation of an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub version: i64,
    /// The entity state, serialized as JSON.
    pub state: Vec<u8>,
    /// The encoded reminders, followed by the entity's index entries and other metadata.
    pub reminders: Vec<u8>,
}

/// A versioned JSON value, which is either an entity's state or a collection row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowValue {
    pub version: i64,
    pub json: Bytes,
}

/// A change to one entry of an index. Applying it twice has the same effect as applying it once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexEdit {
    pub name: String,
    pub entry: Vec<u8>,
    pub action: IndexAction,
    /// The collections ID and position of the row that the entry refers to, or `None` if it refers to the entity.
    pub row: Option<Vec<u8>>,
}

impl IndexEdit {
    /// Returns the value of the entry's `key` column, given the key of its entity.
    pub fn target<'a>(&'a self, key: &'a Key) -> &'a [u8] {
        self.row.as_deref().unwrap_or(key.as_bytes())
    }

    pub fn size(&self) -> usize {
        self.entry.len() + self.row.as_ref().map_or(0, Vec::len)
    }
}

/// The discriminants are passed to the `outpost_commit` SQL function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexAction {
    Remove = 0,
    Add = 1,
    /// Adds an entry to a unique index. If another entity holds the entry, the entire change is skipped (INV-22).
    Claim = 2,
}

/// The changes to an entity's collections.
#[derive(Debug, Default)]
pub struct CollectionEdits {
    /// The random ID that the entity's rows are stored under, or `None` if it has no collections.
    pub id: Option<Vec<u8>>,
    /// Whether `id` has changed, which discards all rows under the previous ID.
    pub is_new_id: bool,
    /// The rows to write, ordered by name and position.
    pub rows: Vec<RowEdit>,
    /// The changes to the index entries of those rows.
    pub index_edits: Vec<IndexEdit>,
}

impl CollectionEdits {
    /// Adds the edits of the entity's next change.
    pub fn merge(&mut self, later: Self) {
        if later.is_new_id {
            *self = later;
            return;
        }
        // These never concern the same entry, because a change waits for the commit before it replaces an indexed row.
        self.index_edits.extend(later.index_edits);
        for row in later.rows {
            match self.rows.binary_search_by(|earlier| (earlier.name, &earlier.entry).cmp(&(row.name, &row.entry))) {
                Ok(index) => self.rows[index] = row,
                Err(index) => self.rows.insert(index, row),
            }
        }
    }
}

#[derive(Debug)]
pub struct RowEdit {
    /// Name of the collection.
    pub name: &'static str,
    /// The encoded position.
    pub entry: Vec<u8>,
    /// The new value, or `None` to remove the row.
    pub value: Option<RowValue>,
}

impl RowEdit {
    pub fn size(&self) -> usize {
        self.entry.len() + self.value.as_ref().map_or(0, |value| value.json.len())
    }
}

/// Identifies a call for deduplication. This is a digest of the method, call ID and client.
pub type CallDigest = [u8; 16];

/// The cached result of a call with an idempotency key or a call ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredResponse {
    pub call: CallDigest,
    /// The encoded response, or `None` if it was not cached.
    pub response: Option<Vec<u8>>,
}

/// The set of writes made by a single call.
#[derive(Debug)]
pub struct EntityChange {
    pub key: Key,
    /// The new row, or `None` to delete the entity.
    pub row: Option<Row>,
    /// Whether `row` is ignored, so that the entity stays as it is.
    pub keeps_row: bool,
    pub reminder_count: i64,
    /// The deadline for the shard owner to load the entity's reminders.
    pub due: Option<Timestamp>,
    pub response: Option<StoredResponse>,
    /// Outbox entries for the events and one-way calls that the entity sent.
    pub sent: Vec<Arc<OutboxEntry>>,
    /// The jobs that the entity enqueued.
    pub jobs: Vec<NewJob>,
    /// The jobs that the entity cancelled.
    pub cancelled_jobs: Vec<CancelledJob>,
    /// The outbox entry or job that triggered the call, which ends along with the change.
    ///
    /// If it has ended already, the call is a duplicate and the change is skipped (INV-13).
    pub taken: Option<DeliveryReport>,
    pub index_edits: Vec<IndexEdit>,
    pub collections: CollectionEdits,
}

impl EntityChange {
    /// Creates a change that only writes an entity's row.
    pub fn new(key: Key, row: Option<Row>) -> Self {
        Self {
            key,
            row,
            keeps_row: false,
            reminder_count: 0,
            due: None,
            response: None,
            sent: Vec::new(),
            jobs: Vec::new(),
            cancelled_jobs: Vec::new(),
            taken: None,
            index_edits: Vec::new(),
            collections: CollectionEdits::default(),
        }
    }

    /// Creates a change that only stores the result of a call.
    pub fn only_response(key: Key, response: StoredResponse) -> Self {
        Self { keeps_row: true, response: Some(response), ..Self::new(key, None) }
    }

    /// Returns the changes to the index entries of both the entity and its rows.
    pub fn all_index_edits(&self) -> impl Iterator<Item = &IndexEdit> {
        self.index_edits.iter().chain(&self.collections.index_edits)
    }

    /// Returns `true` if the store may skip the change. See [`SkipReason`].
    pub fn is_conditional(&self) -> bool {
        self.taken.is_some() || self.index_edits.iter().any(|edit| edit.action == IndexAction::Claim)
    }

    /// Returns `true` if the change consists of nothing but a new row for its entity, and any changes to jobs.
    fn only_writes_row(&self) -> bool {
        // Name every field, so that a new kind of write can't be overlooked.
        let Self {
            key: _,
            row,
            keeps_row,
            reminder_count: _,
            due: _,
            response,
            sent,
            jobs: _,
            cancelled_jobs: _,
            taken,
            index_edits,
            collections,
        } = self;
        let CollectionEdits { id: _, is_new_id, rows, index_edits: row_entries } = collections;
        let has_deliveries = !sent.is_empty() || taken.is_some();
        let has_collection_edits = *is_new_id || !rows.is_empty() || !row_entries.is_empty();
        let has_new_row = row.is_some() && !keeps_row;
        has_new_row && response.is_none() && index_edits.is_empty() && !has_deliveries && !has_collection_edits
    }

    /// Returns the approximate size of the change in bytes.
    pub fn size(&self) -> usize {
        let row = self.row.as_ref().map_or(0, |row| row.state.len() + row.reminders.len());
        let response = self.response.as_ref().and_then(|response| response.response.as_ref()).map_or(0, Vec::len);
        let sent: usize = self.sent.iter().map(|entry| entry.size()).sum();
        let entries: usize = self.all_index_edits().map(IndexEdit::size).sum();
        let rows: usize = self.collections.rows.iter().map(RowEdit::size).sum();
        let taken = self.taken.as_ref().map_or(0, DeliveryReport::size);
        let jobs: usize = self.jobs.iter().map(NewJob::size).sum();
        self.key.as_bytes().len() + row + response + sent + jobs + taken + entries + rows
    }
}

/// A write that is waiting to be added to a batch.
#[derive(Debug, Clone, Default)]
pub struct WriteRequest {
    /// The writer's token. If `None`, the write only enqueues its job, or forces a batch to be committed.
    pub fencing_token: Option<Arc<FencingToken>>,
    /// The change to apply. If `None`, the fence is checked but no entity is written.
    pub change: Option<Arc<EntityChange>>,
    pub reports: Option<Arc<[DeliveryReport]>>,
    /// A job to enqueue, which needs no fence.
    pub job: Option<Arc<NewJob>>,
}

/// A group of changes that are committed in a single transaction.
#[derive(Debug, Default)]
pub struct WriteBatch {
    /// The last batch that the store confirmed.
    pub after: CommitMarker,
    pub position: BatchPosition,
    pub now: Timestamp,
    pub fencing_tokens: Vec<Arc<FencingToken>>,
    /// The changes, each paired with an index into `fencing_tokens`.
    pub changes: Vec<(usize, Arc<EntityChange>)>,
    /// The outbox updates, each paired with an index into `fencing_tokens`.
    pub reports: Vec<(usize, Arc<[DeliveryReport]>)>,
    /// The new jobs that don't belong to a change.
    pub jobs: Vec<Arc<NewJob>>,
}

/// The result of a batch that the store accepted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CommitResult {
    /// For each fencing token in the batch, whether it still matched the shard's fence.
    pub held: Vec<bool>,
    /// The changes that were skipped, by their index in the batch.
    pub skipped: BTreeMap<usize, SkipReason>,
}

/// The reason why a change had no effect, although the rest of its batch was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SkipReason {
    /// The outbox entry that triggered the change had already been deleted.
    Duplicate,
    /// Another entity holds a value that the change claims in the unique index with this name.
    Conflict(String),
    /// Another transaction may be claiming the same unique value. The change can be retried.
    Contended,
}

/// The location of a write within its batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchSlot {
    pub(crate) fencing_token: usize,
    pub(crate) change: Option<usize>,
}

impl WriteBatch {
    /// Returns `true` if the batch inserts or updates entity rows or jobs, and does nothing else.
    pub fn only_writes_rows(&self) -> bool {
        // An empty batch is a health check, which should fail if the node can't use the general function.
        self.has_data() && self.reports.is_empty() && self.changes.iter().all(|(_, change)| change.only_writes_row())
    }

    /// Returns the change and its new row, if writing that row is all that the batch does.
    pub fn single_row(&self) -> Option<(&EntityChange, &Row)> {
        let [(_, change)] = &self.changes[..] else { return None };
        if self.fencing_tokens.len() != 1 {
            return None;
        }
        if !self.only_writes_rows() || self.changes_jobs() {
            return None;
        }
        Some((change, change.row.as_ref()?))
    }

    /// Returns `true` if losing the batch would lose changes to entities, or jobs.
    pub fn has_data(&self) -> bool {
        !self.changes.is_empty() || !self.jobs.is_empty()
    }

    /// Returns `true` if the batch enqueues or cancels any jobs.
    pub fn changes_jobs(&self) -> bool {
        let mut changes = self.changes.iter();
        !self.jobs.is_empty() || changes.any(|(_, change)| !change.jobs.is_empty() || !change.cancelled_jobs.is_empty())
    }

    /// Adds a write to the batch under the given fencing token.
    pub fn add(
        &mut self,
        fencing_token: &Arc<FencingToken>,
        WriteRequest { change, reports, .. }: &WriteRequest,
    ) -> BatchSlot {
        // Compare by identity rather than by shard, because an old and a new instance of the same shard can share a
        // batch.
        let known = self.fencing_tokens.iter().position(|known| Arc::ptr_eq(known, fencing_token));
        let index = known.unwrap_or(self.fencing_tokens.len());
        if known.is_none() {
            self.fencing_tokens.push(Arc::clone(fencing_token));
        }
        let mut slot = BatchSlot { fencing_token: index, change: None };
        if let Some(change) = change {
            slot.change = Some(self.changes.len());
            self.changes.push((index, Arc::clone(change)));
        }
        if let Some(reports) = reports {
            self.reports.push((index, Arc::clone(reports)));
        }
        slot
    }
}

/// Identifies a confirmed batch. The store must contain every batch up to this position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitMarker {
    /// The database that confirmed the batch.
    pub store: StoreIdentity,
    /// Key of this node's row in the `outpost_positions` table.
    pub writer: String,
    pub position: BatchPosition,
    /// Position of the last batch that changed an entity or enqueued a job. Losing only later batches doesn't lose any data.
    pub(crate) last_change: BatchPosition,
}

impl CommitMarker {
    /// Returns `true` if both markers refer to the same writer and to copies of the same store.
    pub(crate) fn is_comparable_to(&self, other: &Self) -> bool {
        self.store.id == other.store.id && self.writer == other.writer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_collection_edits_replace_earlier_ones() {
        let edits = |id: u8, is_new_id, rows: &[(u8, Option<i64>)]| {
            let rows = rows.iter().map(|&(position, version)| {
                let value = version.map(|version| RowValue { version, json: Bytes::new() });
                RowEdit { name: "lines", entry: vec![position], value }
            });
            CollectionEdits { id: Some(vec![id]), is_new_id, rows: rows.collect(), index_edits: Vec::new() }
        };
        let rows = |edits: &CollectionEdits| -> Vec<(u8, Option<i64>)> {
            edits.rows.iter().map(|row| (row.entry[0], row.value.as_ref().map(|value| value.version))).collect()
        };
        let mut merged = edits(1, true, &[(2, Some(1)), (4, Some(1))]);
        merged.merge(edits(1, false, &[(1, Some(2)), (2, None), (5, Some(2))]));
        assert_eq!(rows(&merged), [(1, Some(2)), (2, None), (4, Some(1)), (5, Some(2))]);
        assert!(merged.is_new_id);
        merged.merge(edits(2, true, &[(9, Some(3))]));
        assert_eq!((rows(&merged), merged.id), (vec![(9, Some(3))], Some(vec![2])));
    }

    #[test]
    fn instances_of_same_shard_use_separate_tokens() {
        let fencing_token = |token: &str| {
            Arc::new(FencingToken {
                shard: ModuleName::parse("cart").unwrap(),
                token: token.to_owned(),
                reset_count: 0,
            })
        };
        let former = fencing_token("blue 4 n1@1");
        let present = fencing_token("blue 5 n1@1");
        let mut batch = WriteBatch::default();
        assert_eq!(
            [&former, &present, &former]
                .map(|fencing_token| batch.add(fencing_token, &WriteRequest::default()).fencing_token),
            [0, 1, 0]
        );
    }
}
