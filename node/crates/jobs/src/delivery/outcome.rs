//! The [`Outcome`] of a stored call that will not be attempted again.

use bytes::Bytes;
use outpost_call::routing::channel::Channel;
use outpost_proto::{
    id::Epoch,
    v1::{self as wire, reply},
};
use tonic::Status;

/// Maximum size of a response that is stored for a reply, in bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Maximum size of the message and of the details of an error that is stored for a reply, in bytes.
const MAX_ERROR_BYTES: usize = 16 << 10;

/// How a call with a `Reply` ended. The call is never attempted again.
#[derive(Debug, Clone)]
#[expect(clippy::exhaustive_enums, reason = "a saga has to handle every outcome")]
pub enum Outcome<Res> {
    /// The method returned this response. If it belongs to a durable entity, its change has been committed.
    Done(Res),
    /// The method refused the call, or the call ran out of time or attempts without taking effect.
    ///
    /// To get the error of a Rust method, use `Refusal::from_status`.
    ///
    /// If the receiver is a durable entity, its change has not been committed and never will be, even if an attempt is
    /// still running (INV-26). The only exception is an error wrapped in [`commit_anyway`](outpost_call::context::error_marks::commit_anyway).
    Failed(Status),
    /// The call did not succeed as far as the sender knows, but an attempt may have taken effect, or may still be
    /// running. Compensate for it, or look up what happened.
    ///
    /// A call to a durable entity never has this outcome.
    Unknown(Status),
}

fn to_error(status: &Status) -> reply::Error {
    let message = status.message();
    let details = if status.details().len() <= MAX_ERROR_BYTES { status.details() } else { &[] };
    reply::Error {
        code: status.code().into(),
        message: message[..message.floor_char_boundary(MAX_ERROR_BYTES)].to_owned(),
        details: Bytes::copy_from_slice(details),
    }
}

impl Outcome<Bytes> {
    /// Returns the part of a reply that is stored when a call to `method` ends.
    #[doc(hidden)]
    #[must_use]
    pub fn to_wire(&self, method: &str) -> wire::Reply {
        let outcome = match self {
            Self::Done(response) => reply::Outcome::Done(response.clone()),
            Self::Failed(status) => reply::Outcome::Failed(to_error(status)),
            Self::Unknown(status) => reply::Outcome::Unknown(to_error(status)),
        };
        wire::Reply { method: method.to_owned(), outcome: Some(outcome), ..wire::Reply::default() }
    }
}

/// Returns an error if a response of `size` bytes is too large to be stored for a reply.
pub fn check_response_size(size: usize) -> Result<(), Status> {
    if size <= MAX_RESPONSE_BYTES {
        return Ok(());
    }
    Err(Status::out_of_range(format!(
        "response is {size} bytes, which exceeds the limit of {MAX_RESPONSE_BYTES} for a reply"
    )))
}

/// Returns the outcome of a call that has succeeded with the given response.
pub(super) fn success(response: Option<Bytes>) -> Outcome<Bytes> {
    let Some(response) = response else { return Outcome::Unknown(Status::internal("the response is malformed")) };
    match check_response_size(response.len()) {
        Ok(()) => Outcome::Done(response),
        Err(status) => Outcome::Unknown(status),
    }
}

/// Returns `true` if no attempt at a call can take effect once the call has ended (INV-26).
///
/// A durable entity can only commit while the call is stored. An external service that has taken the entity's place at
/// any time `since` the call was sent knows nothing about that.
pub fn is_transactional(channel: &Channel, method: &str, since: Option<Epoch>) -> bool {
    let Some(since) = since else { return false };
    match channel.internal_since(method) {
        Ok(current) => current == Some(since),
        // This version has removed the receiver.
        Err(_) => true,
    }
}

/// Returns the status of a call whose deadline has passed.
pub fn deadline_exceeded(last_error: &str) -> Status {
    let message = "the call did not succeed before its deadline";
    if last_error.is_empty() {
        return Status::deadline_exceeded(message);
    }
    Status::deadline_exceeded(format!("{message}; last error: {last_error}"))
}
