//! Defines [`Entry`]: one call of one method, in the outbox.
//!
//! The batch of its sender's change writes it. It goes with the batch of its receiver's change, or else with a report of its
//! sender.

use bytes::Bytes;
use outpost_proto::{delivery::Attempts, id::Timestamp};
use prost::Message as _;

/// The value of the column `due_ms` for an entry that waits for an operator. For other entries, the column has the earliest
/// time of the next attempt, or 0 before the first one.
pub(super) const DEAD_LETTER: i64 = -1;

/// The name of an entry. Its receiver gets it with the call, in this encoding.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct EntryId {
    /// The module whose shards deliver the entry.
    #[prost(string, tag = "1")]
    pub(crate) module: String,
    /// The module that gets it.
    #[prost(string, tag = "2")]
    pub(crate) receiver: String,
    /// A hash of the sending key and the receiving key. The entries of a stream are delivered in order.
    #[prost(bytes, tag = "3")]
    pub(crate) stream: Vec<u8>,
    /// The entry's place in its stream. A later entry may have it again, once this one has gone.
    #[prost(int64, tag = "4")]
    pub(crate) number: i64,
    /// A random number, which no other entry has.
    #[prost(sfixed64, tag = "5")]
    pub(crate) nonce: i64,
    /// The hash of the sending key, which decides its shard.
    #[prost(uint32, tag = "6")]
    pub(crate) hash: u32,
    /// The path of the method that gets it.
    #[prost(string, tag = "7")]
    pub(crate) method: String,
}

impl EntryId {
    pub(crate) fn hash(&self) -> u16 {
        self.hash as u16
    }

    /// Returns the id by which a receiver knows a repeat.
    pub(crate) fn idempotency_key(&self) -> String {
        format!("outpost-{:016x}-{:x}", self.nonce, self.number)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Entry {
    pub(crate) id: EntryId,
    /// The key that has sent it.
    pub(crate) key: Vec<u8>,
    /// The time of the sender's change.
    pub(crate) sent_at: Timestamp,
    pub(crate) request: Bytes,
    /// The headers `traceparent` and `tracestate` with a space between them, as far as there are any.
    pub(crate) trace: String,
    /// The encoded attempts.
    pub(crate) attempts: Vec<u8>,
    /// Whether the entry waits for an operator.
    pub(crate) is_dead_letter: bool,
}

impl Entry {
    pub(crate) fn attempts(&self) -> Attempts {
        Attempts::decode(&*self.attempts).unwrap_or_default()
    }

    /// Returns about how many bytes the entry takes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>() + self.id.method.len() + self.key.len() + self.request.len() + self.trace.len()
    }
}

/// The news that a sender has of an entry.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) id: EntryId,
    /// `None` deletes the entry, since it is delivered.
    pub(crate) attempts: Option<Attempts>,
}

impl Report {
    /// Returns the value of the column `attempts`.
    pub(super) fn attempts_column(&self) -> Option<Vec<u8>> {
        self.attempts.as_ref().map(Attempts::encode_to_vec)
    }

    /// Returns the value of the column `due_ms`.
    pub(super) fn due_column(&self) -> i64 {
        match &self.attempts {
            Some(attempts) if attempts.is_dead_letter => DEAD_LETTER,
            Some(attempts) => attempts.retry_ms.cast_signed(),
            None => 0,
        }
    }
}
