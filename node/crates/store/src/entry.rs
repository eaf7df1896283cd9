//! Outbox entries, each of which represents one pending method call.
//!
//! An entry is inserted in the same transaction as the sender's change. It is deleted either in the same transaction as
//! the receiver's change, or when the sender reports that it was delivered.
//!
//! A call that has a reply method is not deleted at that point, but turned into its reply, which has another ID.
//!
//! A row per delivery costs one copy of an event per subscriber. A cursor would be unable to pass a dead letter, would
//! have to be divided in a split, and could skip events that commit late. Rows also let a durable receiver apply an
//! event exactly once without tracking IDs. A reply reuses its call's row, so that one conditional update decides
//! between a success, a timeout and a late attempt.
//!
//! **Invariant (INV-25, INV-26):** the first transaction that ends a call decides its outcome. All later ones, including
//! the commit of an attempt that is still running, find no entry and have no effect.

use bytes::Bytes;
use outpost_proto::{
    delivery::Attempts,
    id::{Epoch, Timestamp},
    v1::Reply,
};
use prost::Message as _;

use crate::envelope::Envelope;

/// The lane that holds all replies. It sorts after every module name, so that a scan in key order cannot miss a call
/// that turns into its reply in the meantime.
pub const REPLY_LANE: &str = "~replies";
/// Length of the stream ID of a call that has a deadline. All other stream IDs are shorter.
pub(crate) const DEADLINE_STREAM_LEN: usize = 16;

/// Sentinel value in the `due_ms` column that marks an entry as a dead letter.
///
/// For other entries, the column holds the earliest time of the next attempt, or 0 before the first attempt.
pub const DEAD_LETTER: i64 = -1;
/// Sentinel value in the `due_ms` column that overrides the retry time in an entry's history.
pub(crate) const RETRY_NOW: i64 = 1;
/// Sentinel value in the `due_ms` column of an entry whose history has a [claim](Attempts::claim).
pub(crate) const CLAIMED: i64 = 2;

/// Uniquely identifies an outbox entry. The ID is sent to the receiver along with the call, encoded as protobuf.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EntryId {
    /// The module whose shards are responsible for delivering the entry.
    #[prost(string, tag = "1")]
    pub module: String,
    /// The lane that the entry waits in. For most calls, this is the name of the receiving module.
    #[prost(string, tag = "2")]
    pub receiver: String,
    /// Hash of the sender and receiver keys. Entries in the same stream are delivered in order.
    #[prost(bytes, tag = "3")]
    pub stream: Vec<u8>,
    /// Sequence number within the stream. It can be reused after the entry is deleted.
    #[prost(int64, tag = "4")]
    pub number: i64,
    /// Random value that distinguishes this entry from all others.
    #[prost(sfixed64, tag = "5")]
    pub nonce: i64,
    /// Hash of the sender's key, which determines the shard that owns the entry.
    #[prost(uint32, tag = "6")]
    pub hash: u32,
    /// gRPC path of the method to call.
    #[prost(string, tag = "7")]
    pub method: String,
    /// gRPC path of the sender's method that receives the outcome. Empty if the call has no reply.
    #[prost(string, tag = "8")]
    pub reply_to: String,
    /// The identity of the entity that awaits the reply, which tells it apart from a later one with the same key.
    #[prost(fixed64, optional, tag = "9")]
    pub sender_identity: Option<u64>,
    /// The ID of the job, if the call is a job instead of an outbox entry.
    #[prost(string, tag = "10")]
    pub job: String,
    /// The claim of the job's attempt.
    #[prost(sfixed64, tag = "11")]
    pub claim: i64,
    /// The number of the job's attempt, starting at 1.
    #[prost(uint32, tag = "12")]
    pub attempt: u32,
}

/// Returns the ID of a new stream, for a call that is not ordered.
///
/// A deadline is stored at the start of the ID, which lets a query find expired calls from the primary key alone.
pub fn unique_stream(deadline: Option<Timestamp>) -> Vec<u8> {
    let mut stream = deadline.map_or_else(Vec::new, |deadline| deadline.0.to_be_bytes().to_vec());
    stream.extend(rand::random::<[u8; 8]>());
    stream
}

impl EntryId {
    pub fn hash(&self) -> u16 {
        self.hash as u16
    }

    pub fn has_reply(&self) -> bool {
        !self.reply_to.is_empty()
    }

    pub fn deadline(&self) -> Option<Timestamp> {
        if self.stream.len() != DEADLINE_STREAM_LEN || self.receiver == REPLY_LANE {
            return None;
        }
        Some(Timestamp(u64::from_be_bytes(*self.stream.first_chunk()?)))
    }

    /// Returns the ID that the entry has once it has become a reply.
    pub(crate) fn of_reply(&self) -> Self {
        Self {
            receiver: REPLY_LANE.to_owned(),
            nonce: !self.nonce,
            method: self.reply_to.clone(),
            reply_to: String::new(),
            ..self.clone()
        }
    }

    /// Returns the idempotency key that the receiver can use to detect duplicate deliveries.
    pub fn idempotency_key(&self) -> String {
        format!("outpost-{:016x}-{:x}", self.nonce, self.number)
    }
}

#[derive(Debug, Clone, Default)]
pub struct OutboxEntry {
    pub id: EntryId,
    /// Key of the entity that sent the call.
    pub key: Vec<u8>,
    /// Time at which the sender made the change.
    pub sent_at: Timestamp,
    pub request: Bytes,
    /// The `traceparent` and `tracestate` headers, if present, separated by a space.
    pub trace: String,
    /// The delivery history, as an encoded [`Attempts`] message.
    pub attempts: Vec<u8>,
    /// Whether the entry is a dead letter that requires operator action.
    pub is_dead_letter: bool,
    /// Whether the history has a claim that was still valid when the entry was read.
    pub is_claimed: bool,
    /// If the call has a reply method, and its receiver can only commit a change by ending the call: the epoch since
    /// which the receiver had been in the cluster when the call was sent.
    ///
    /// This is stored with the call, because the version that ends it may no longer know the receiving method.
    pub transactional_since: Option<Epoch>,
    /// Time before which the call is not attempted.
    pub not_before: Option<Timestamp>,
    /// The outcome, if this entry is a reply. `request` then belongs to the original call.
    pub reply: Option<Box<Reply>>,
}

impl OutboxEntry {
    pub fn attempts(&self) -> Attempts {
        Attempts::decode(&*self.attempts).unwrap_or_default()
    }

    /// Returns the time at which the first attempt is due.
    pub fn due_at(&self) -> Timestamp {
        self.not_before.unwrap_or(self.sent_at).max(self.sent_at)
    }

    /// Returns the entry as the store has it after [`EntryUpdate::Reply`].
    pub fn to_reply(&self, reply: Reply, now: Timestamp) -> Self {
        Self {
            id: self.id.of_reply(),
            sent_at: now,
            attempts: Vec::new(),
            is_dead_letter: false,
            reply: Some(Box::new(reply)),
            ..self.clone()
        }
    }

    /// Returns the encoded request for the entry's method.
    pub fn method_request(&self) -> Bytes {
        let Some(reply) = &self.reply else { return self.request.clone() };
        let key = Bytes::copy_from_slice(&self.key);
        Reply { key, request: self.request.clone(), ..Reply::clone(reply) }.encode_to_vec().into()
    }

    /// Returns the value to store in the `request` column of a new entry.
    pub fn request_column(&self) -> Bytes {
        let envelope = Envelope {
            reply_to: self.id.reply_to.clone(),
            transactional_since: self.transactional_since.map(|epoch| epoch.0),
            request: Some(self.request.clone()),
            not_before_ms: self.not_before.map(|time| time.0),
            reply: None,
            sender_identity: self.id.sender_identity,
        };
        envelope.into_column()
    }

    /// Fills in the fields that are stored in the `request` column.
    pub(crate) fn with_request_column(mut self, column: Bytes) -> Self {
        let Envelope { reply_to, transactional_since, request, not_before_ms, reply, sender_identity } =
            Envelope::read(column);
        self.id.sender_identity = sender_identity;
        if reply.is_none() {
            self.id.reply_to = reply_to;
        }
        let not_before = not_before_ms.map(Timestamp);
        Self {
            request: request.unwrap_or_default(),
            transactional_since: transactional_since.map(Epoch),
            not_before,
            reply: reply.map(Box::new),
            ..self
        }
    }

    /// Returns the approximate size of the entry in bytes.
    pub fn size(&self) -> usize {
        let reply = self.reply.as_ref().map_or(0, |reply| reply.encoded_len());
        size_of::<Self>() + self.id.method.len() + self.key.len() + self.request.len() + self.trace.len() + reply
    }
}

/// A change to an outbox entry, which has no effect if the entry no longer exists.
#[derive(Debug, Clone)]
pub struct OutboxReport {
    pub id: EntryId,
    pub update: EntryUpdate,
}

#[derive(Debug, Clone)]
pub enum EntryUpdate {
    /// Replaces the delivery history.
    Attempts(Attempts),
    Delete,
    /// Turns the call into its reply.
    Reply(Reply),
}

impl OutboxReport {
    /// Returns the new value of the `attempts` column, or `None` if the call has ended.
    pub fn attempts_column(&self) -> Option<Vec<u8>> {
        let EntryUpdate::Attempts(attempts) = &self.update else { return None };
        Some(attempts.encode_to_vec())
    }

    /// Returns the value to store in the `due_ms` column.
    pub fn due_column(&self) -> i64 {
        match &self.update {
            EntryUpdate::Attempts(attempts) if attempts.is_dead_letter => DEAD_LETTER,
            EntryUpdate::Attempts(attempts) if attempts.claim.is_some() => CLAIMED,
            EntryUpdate::Attempts(attempts) => i64::try_from(attempts.retry_ms).unwrap_or(i64::MAX - 1),
            EntryUpdate::Delete | EntryUpdate::Reply(_) => 0,
        }
    }

    /// Returns the bytes to append to an entry's `request` column or to store as a job's outcome, if the call has a reply.
    pub fn reply_suffix(&self) -> Option<Vec<u8>> {
        let EntryUpdate::Reply(reply) = &self.update else { return None };
        Some(if self.id.job.is_empty() { Envelope::reply_suffix(reply) } else { reply.encode_to_vec() })
    }

    /// Returns the approximate size of the report in bytes.
    pub fn size(&self) -> usize {
        let reply = if let EntryUpdate::Reply(reply) = &self.update { reply.encoded_len() } else { 0 };
        size_of::<Self>() + reply
    }
}
