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

use crate::{delivery::DeliveryId, envelope::Envelope};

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

/// Returns the ID of a new stream, for a call that is not ordered.
///
/// A deadline is stored at the start of the ID, which lets a query find expired calls from the primary key alone.
pub fn unique_stream(deadline: Option<Timestamp>) -> Vec<u8> {
    let mut stream = deadline.map_or_else(Vec::new, |deadline| deadline.0.to_be_bytes().to_vec());
    stream.extend(rand::random::<[u8; 8]>());
    stream
}

#[derive(Debug, Clone, Default)]
pub struct OutboxEntry {
    pub id: DeliveryId,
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

    /// Returns the entry as the store has it after [`DeliveryUpdate::Reply`].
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
