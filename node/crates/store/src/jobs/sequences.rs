//! Orders the jobs that entities and the application's SQL transactions have sent.
//!
//! The jobs of a *sequence* run one at a time, whatever their methods. Each is inserted as blocked, and is unblocked once
//! it is the first unfinished one. That is a separate statement, which the sender runs after its commit and the previous
//! job's node after storing its result. Whichever of them comes last sees both changes, so neither waits for the other.
//! On SQLite, triggers unblock the job in the transaction itself, and the statement only finds its queue.
//!
//! Identical unique jobs, or *twins*, also form a sequence. A sender above `READ COMMITTED` can neither see nor lock the
//! other twins, so those that haven't started are merged here, after its commit.

use std::collections::BTreeSet;

use crate::{
    dialect::Dialect,
    engine::{SqlTransaction, StoreError, StoreValue},
    node_store::NodeStore,
};

/// Number of advisory locks that all sequences share, so that they cannot fill the server's lock table.
const LOCKS: u16 = 1024;

/// A hash of the keys that identify a sequence.
pub type SequenceId = [u8; 16];

/// Returns the advisory lock that a transaction holds while it adds to a sequence.
pub fn lock_of(sequence: &SequenceId) -> u16 {
    u16::from_be_bytes([sequence[0], sequence[1]]) % LOCKS
}

/// Maximum number of sequences to unblock with one statement, which has a timeout.
pub const UNBLOCK_CHUNK: usize = 2000;

/// Unblocks the first job in each of the given sequences.
///
/// Whoever has locked a blocked job has cancelled it, added to its sequence or merged it, and so runs this statement later.
const UNBLOCK: &str = concat!("WITH batch (_stream) AS (SELECT * FROM unnest($1)) ", include_str!("sql/unblock.sql"));
/// Returns those of the given sequences that have several twins that haven't started.
const FIND_TWINS: &str = "SELECT _stream FROM unnest($1) AS batch (_stream) WHERE ( \
    SELECT is_unique FROM outpost_jobs WHERE stream = _stream AND length(stream) > 0 AND expires_ms = 0 AND claim = 0 \
    ORDER BY number OFFSET 1 LIMIT 1)";
/// Makes each twin due as early as those behind it, and deletes those behind the first one without a deadline.
const MERGE_TWINS: &str = include_str!("sql/merge_twins.sql");

impl NodeStore {
    /// Unblocks the jobs that are first in the given sequences, and returns the queues in which a job can now start earlier.
    pub async fn unblock_sequences(&self, sequences: &[Vec<u8>]) -> Result<Vec<String>, StoreError> {
        const READ_FIRST: &str = "SELECT queue FROM outpost_jobs WHERE stream = $1 AND length(stream) > 0 \
                                  AND expires_ms = 0 ORDER BY number LIMIT 1";
        if self.database.dialect() == Dialect::Sqlite {
            return self.change_sequences(READ_FIRST, sequences).await;
        }
        let values = || vec![StoreValue::array(sequences, Vec::as_slice)];
        let transaction = SqlTransaction::default().write(UNBLOCK, values()).read(FIND_TWINS, values());
        let [unblocked, twins] = self.transact(transaction).await?;
        let mut queues = unblocked.into_iter().map(|mut row| row.text()).collect::<Result<Vec<_>, _>>()?;
        let twins = twins.into_iter().map(|mut row| row.bytes()).collect::<Result<Vec<_>, _>>()?;
        if !twins.is_empty() {
            queues.extend(self.change_sequences(MERGE_TWINS, &twins).await?);
            queues.extend(self.change_sequences(UNBLOCK, &twins).await?);
        }
        Ok(queues)
    }

    /// Runs a statement that takes sequences and returns queues.
    async fn change_sequences(&self, sql: &'static str, sequences: &[Vec<u8>]) -> Result<Vec<String>, StoreError> {
        let values = vec![StoreValue::array(sequences, Vec::as_slice)];
        let [rows] = self.transact(SqlTransaction::default().write(sql, values)).await?;
        rows.into_iter().map(|mut row| row.text()).collect()
    }

    /// Like [`NodeStore::unblock_sequences`], but for all of them, a chunk at a time.
    pub async fn unblock_all_sequences(&self) -> Result<Vec<String>, StoreError> {
        const READ: &str = "SELECT stream FROM outpost_jobs WHERE stream > $1 AND length(stream) > 0 AND expires_ms = 0 \
                            ORDER BY stream LIMIT $2";
        if self.database.dialect() == Dialect::Sqlite {
            return Ok(Vec::new());
        }
        let mut queues = BTreeSet::new();
        let mut after = Vec::new();
        loop {
            let values = vec![after.as_slice().into(), (UNBLOCK_CHUNK as i64).into()];
            let [rows] = self.transact(SqlTransaction::default().read(READ, values)).await?;
            let mut sequences = rows.into_iter().map(|mut row| row.bytes()).collect::<Result<Vec<_>, _>>()?;
            let Some(last) = sequences.last() else { break };
            after.clone_from(last);
            let is_last_chunk = sequences.len() < UNBLOCK_CHUNK;
            sequences.dedup();
            queues.extend(self.unblock_sequences(&sequences).await?);
            if is_last_chunk {
                break;
            }
        }
        Ok(Vec::from_iter(queues))
    }

    /// Returns the ID of the first unfinished job in a sequence.
    pub async fn first_in_sequence(&self, sequence: &[u8]) -> Result<Option<String>, StoreError> {
        const READ: &str = "SELECT id FROM outpost_jobs WHERE stream = $1 AND length(stream) > 0 AND expires_ms = 0 \
                            AND NOT (is_unique AND state = 'dead-letter') ORDER BY number LIMIT 1";
        let [mut rows] = self.transact(SqlTransaction::default().read(READ, vec![sequence.into()])).await?;
        rows.pop().map(|mut row| row.text()).transpose()
    }
}
