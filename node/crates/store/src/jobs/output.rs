//! Stores the output of a job as a collection, whose rows are the chunks.
//!
//! **Invariant (INV-34):** only the attempt that holds a job's claim can append to its output, and only until the job is
//! cancelled. An append locks the job, so a later attempt reads everything that earlier ones will ever have appended.

use std::{sync::Arc, time::Duration};

use indexmap::IndexSet;
use outpost_proto::{delivery::JOBS_MODULE, id::Timestamp, shard::Key};

use super::updates::transpose;
use crate::{
    engine::{SqlTransaction, StoreError, StoreValue},
    group_commit::GroupResults,
    node_store::NodeStore,
    range_read::{RangeRead, RangeSource},
};

/// Name of the collection.
const OUTPUT: &str = "output";
/// Maximum number of chunks that one read returns.
pub const MAX_PAGE: usize = 1000;
/// How long an append waits to share a transaction with others.
const LINGER: Duration = Duration::from_millis(20);

const CREATE_OUTPUTS: &str = "WITH batch (_job, _claim, _id) AS (SELECT * FROM unnest($1, $2, $3)) \
     INSERT INTO outpost_collections (id, module, key) SELECT _id, $4, _id FROM batch \
     WHERE (SELECT 1 FROM outpost_jobs WHERE id = _job AND claim = _claim FOR SHARE) = 1 \
     ON CONFLICT DO NOTHING";

/// A row's version is the claim that appended it, which lets a retry of this statement recognize its own rows. The
/// previous row is missing if a failover has lost it.
const APPEND: &str = "WITH batch (_job, _claim, _id, _previous, _entry, _value) AS ( \
         SELECT * FROM unnest($1, $2, $3, $4, $5, $6) \
     ) \
     INSERT INTO outpost_collection_rows (id, name, entry, version, value) SELECT _id, $7, _entry, _claim, _value \
     FROM batch WHERE ( \
         SELECT 1 FROM outpost_jobs WHERE id = _job AND claim = _claim AND state || '' = 'running' AND mark <> 1 FOR SHARE \
     ) = 1 AND ( \
         length(_previous) = 0 \
         OR (SELECT 1 FROM outpost_collection_rows WHERE id = _id AND name = $7 AND entry = _previous) = 1 \
     ) \
     ON CONFLICT (id, name, entry) DO UPDATE SET value = excluded.value \
     WHERE outpost_collection_rows.version = excluded.version \
     RETURNING id, version";

/// The ID of the collection that holds a job's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputId([u8; 16]);

impl OutputId {
    pub fn new(created_at: Timestamp, nonce: i64) -> Self {
        Self((u128::from(created_at.0) << 64 | u128::from(nonce.cast_unsigned())).to_be_bytes())
    }
}

impl From<OutputId> for StoreValue {
    fn from(id: OutputId) -> Self {
        id.0[..].into()
    }
}

/// Consecutive chunks that an attempt appends to the output of its job.
#[derive(Debug)]
pub struct OutputAppend {
    pub job: String,
    pub output: OutputId,
    pub claim: i64,
    /// Position of the first chunk. Positions start at 1.
    pub first: u64,
    /// The chunks as JSON.
    pub chunks: Vec<String>,
}

impl OutputAppend {
    fn attempt(&self) -> [StoreValue; 3] {
        [self.job.as_str().into(), self.claim.into(), self.output.into()]
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredChunk {
    pub position: u64,
    /// The claim of the attempt that appended the chunk.
    pub claim: i64,
    pub json: bytes::Bytes,
}

impl NodeStore {
    /// Appends chunks. Returns `false` if their attempt may not append any more. Submitting them again is safe.
    pub async fn append_output(&self, append: Arc<OutputAppend>) -> Result<bool, StoreError> {
        let bytes = append.chunks.iter().map(String::len).sum();
        self.output_appends.submit_with_linger(LINGER, append, bytes).await
    }

    pub(crate) async fn apply_appends(&self, appends: Vec<Arc<OutputAppend>>) -> GroupResults<bool> {
        let mut transaction = SqlTransaction::default();
        let mut created = transpose(appends.iter().filter(|append| append.first == 1).map(|append| append.attempt()));
        if !created.is_empty() {
            created.push(JOBS_MODULE.into());
            transaction = transaction.write(CREATE_OUTPUTS, created);
        }
        let mut rows = Vec::new();
        for append in &appends {
            let previous = if append.first == 1 { &[][..] } else { &(append.first - 1).to_be_bytes() };
            for (position, chunk) in (append.first..).zip(&append.chunks) {
                let row = [previous.into(), position.to_be_bytes()[..].into(), chunk.as_str().into()];
                rows.push(append.attempt().into_iter().chain(row));
            }
        }
        let mut values = transpose(rows);
        values.push(OUTPUT.into());
        let [rows] = self.transact(transaction.write(APPEND, values)).await?;
        let mut accepted = IndexSet::new();
        for mut row in rows {
            accepted.insert((row.bytes()?, row.number()?));
        }
        Ok(appends.iter().map(|append| Ok(accepted.contains(&(append.output.0.to_vec(), append.claim)))).collect())
    }

    /// Reads up to `limit` chunks, starting at position `first`. Also returns `true` if more may follow.
    pub async fn read_output(
        &self,
        output: OutputId,
        first: u64,
        limit: usize,
    ) -> Result<(Vec<StoredChunk>, bool), StoreError> {
        self.read_chunks(RangeRead { from: first.to_be_bytes().to_vec(), limit, ..whole_output(output) }).await
    }

    pub async fn last_chunk(&self, output: OutputId) -> Result<Option<StoredChunk>, StoreError> {
        let (mut chunks, _) =
            self.read_chunks(RangeRead { is_descending: true, limit: 1, ..whole_output(output) }).await?;
        Ok(chunks.pop())
    }

    async fn read_chunks(&self, read: RangeRead) -> Result<(Vec<StoredChunk>, bool), StoreError> {
        self.demand();
        let page = self.read(read.clone()).await?;
        let is_truncated = read.is_truncated(&page);
        let mut chunks = Vec::with_capacity(page.rows.len());
        for row in page.rows {
            let position = row.entry.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
            chunks.extend(row.value.map(|value| StoredChunk { position, claim: value.version, json: value.json }));
        }
        Ok((chunks, is_truncated))
    }
}

fn whole_output(output: OutputId) -> RangeRead {
    RangeRead {
        module: JOBS_MODULE.into(),
        name: OUTPUT,
        source: RangeSource::Collection { key: Key::new(&output.0[..]) },
        from: Vec::new(),
        to: vec![u8::MAX; 9],
        is_descending: false,
        limit: MAX_PAGE,
        is_count: false,
    }
}
