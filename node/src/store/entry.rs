//! Outbox entries, each of which represents one pending method call.
//!
//! An entry is inserted in the same transaction as the sender's change. It is deleted either in the same transaction as
//! the receiver's change, or when the sender reports that it was delivered.

use bytes::Bytes;
use outpost_proto::{delivery::Attempts, id::Timestamp};
use prost::Message as _;

/// Sentinel value in the `due_ms` column that marks an entry as a dead letter.
///
/// For other entries, the column holds the earliest time of the next attempt, or 0 before the first attempt.
pub(super) const DEAD_LETTER: i64 = -1;

/// Uniquely identifies an outbox entry. The ID is sent to the receiver along with the call, encoded as protobuf.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct EntryId {
    /// The module whose shards are responsible for delivering the entry.
    #[prost(string, tag = "1")]
    pub(crate) module: String,
    /// The receiving module.
    #[prost(string, tag = "2")]
    pub(crate) receiver: String,
    /// Hash of the sender and receiver keys. Entries in the same stream are delivered in order.
    #[prost(bytes, tag = "3")]
    pub(crate) stream: Vec<u8>,
    /// Sequence number within the stream. It can be reused after the entry is deleted.
    #[prost(int64, tag = "4")]
    pub(crate) number: i64,
    /// Random value that distinguishes this entry from all others.
    #[prost(sfixed64, tag = "5")]
    pub(crate) nonce: i64,
    /// Hash of the sender's key, which determines the shard that owns the entry.
    #[prost(uint32, tag = "6")]
    pub(crate) hash: u32,
    /// gRPC path of the method to call.
    #[prost(string, tag = "7")]
    pub(crate) method: String,
}

impl EntryId {
    pub(crate) fn hash(&self) -> u16 {
        self.hash as u16
    }

    /// Returns the idempotency key that the receiver can use to detect duplicate deliveries.
    pub(crate) fn idempotency_key(&self) -> String {
        format!("outpost-{:016x}-{:x}", self.nonce, self.number)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct OutboxEntry {
    pub(crate) id: EntryId,
    /// Key of the entity that sent the call.
    pub(crate) key: Vec<u8>,
    /// Time at which the sender made the change.
    pub(crate) sent_at: Timestamp,
    pub(crate) request: Bytes,
    /// The `traceparent` and `tracestate` headers, if present, separated by a space.
    pub(crate) trace: String,
    /// The delivery history, as an encoded [`Attempts`] message.
    pub(crate) attempts: Vec<u8>,
    /// Whether the entry is a dead letter that requires operator action.
    pub(crate) is_dead_letter: bool,
}

impl OutboxEntry {
    pub(crate) fn attempts(&self) -> Attempts {
        Attempts::decode(&*self.attempts).unwrap_or_default()
    }

    /// Returns the approximate size of the entry in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>() + self.id.method.len() + self.key.len() + self.request.len() + self.trace.len()
    }
}

/// An update from the sender about the delivery status of an outbox entry.
#[derive(Debug, Clone)]
pub(crate) struct OutboxReport {
    pub(crate) id: EntryId,
    /// The updated delivery history, or `None` if the entry was delivered and should be deleted.
    pub(crate) attempts: Option<Attempts>,
}

impl OutboxReport {
    /// Returns the value to store in the `attempts` column.
    pub(super) fn attempts_column(&self) -> Option<Vec<u8>> {
        self.attempts.as_ref().map(Attempts::encode_to_vec)
    }

    /// Returns the value to store in the `due_ms` column.
    pub(super) fn due_column(&self) -> i64 {
        match &self.attempts {
            Some(attempts) if attempts.is_dead_letter => DEAD_LETTER,
            Some(attempts) => attempts.retry_ms.cast_signed(),
            None => 0,
        }
    }
}
