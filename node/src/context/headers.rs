//! Reads and writes the headers that nodes add to each other's requests and answers.

use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_proto::{
    id::{Epoch, NodeId},
    keys::metadata as keys,
};
use tonic::Status;

pub(super) const HOPS: HeaderName = HeaderName::from_static(keys::HOPS);
pub(super) const EPOCH: HeaderName = HeaderName::from_static(keys::EPOCH);
pub(super) const DEPTH: HeaderName = HeaderName::from_static(keys::DEPTH);
const FENCE: HeaderName = HeaderName::from_static(keys::FENCE);
pub(super) const CLIENT: HeaderName = HeaderName::from_static(keys::CLIENT);
pub(super) const CHAIN: HeaderName = HeaderName::from_static(keys::CHAIN);
const MOVED: HeaderName = HeaderName::from_static(keys::MOVED);
const OUTCOME: HeaderName = HeaderName::from_static(keys::OUTCOME);
const REASON: HeaderName = HeaderName::from_static(keys::REASON);
const REPEAT: HeaderName = HeaderName::from_static(keys::REPEAT);
pub(crate) const CALL_ID: HeaderName = HeaderName::from_static(keys::CALL_ID);
/// The name of the outbox's entry that makes a call. It lacks our prefix, since it must reach the method's generated code.
pub(crate) const ENTRY: &str = "outbox-entry-bin";
/// In an answer, the nonce of the entry that the receiver has deleted.
pub(crate) const TAKEN: &str = "outbox-taken";
/// In a response, the mark of an error whose changes are committed.
pub(crate) const COMMITTED: HeaderName = HeaderName::from_static(keys::COMMITTED);

/// Returns the size of header fields in bytes, as HTTP/2 counts it (RFC 9113, section 10.5.1).
pub(crate) fn size(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum()
}

/// Removes the headers that only nodes may write. The call's id stays, since the caller may choose it. The mark of a
/// repeat stays with the id: a false one can only keep its own call from running.
pub(crate) fn strip_request(headers: &mut HeaderMap) {
    if !headers.keys().any(is_ours) {
        return;
    }
    // Several ids are as wrong as one that is not valid, and whoever reads them should see that.
    let ids: Vec<HeaderValue> = headers.get_all(CALL_ID).iter().cloned().collect();
    let repeat = if ids.is_empty() { None } else { headers.remove(REPEAT) };
    strip(headers);
    for id in ids {
        headers.append(CALL_ID, id);
    }
    if let Some(repeat) = repeat {
        headers.insert(REPEAT, repeat);
    }
}

/// Marks a request as a repeat of tries that may have run at `epoch` or later.
pub(crate) fn write_repeat(headers: &mut HeaderMap, epoch: Epoch) {
    headers.insert(REPEAT, epoch.0.into());
}

/// Removes the mark that [`write_repeat`] writes, and returns its epoch.
pub(crate) fn take_repeat(headers: &mut HeaderMap) -> Option<Epoch> {
    epoch_in(&headers.remove(REPEAT)?)
}

/// Removes the headers that only nodes may write. A client that sends them lies. A module sends them by accident, for
/// example when it returns the status of a call that it made.
pub(crate) fn strip(headers: &mut HeaderMap) {
    remove_all(headers, is_ours);
}

/// Removes the headers whose names match.
pub(crate) fn remove_all(headers: &mut HeaderMap, matches: impl Fn(&HeaderName) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| matches(name)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

fn is_ours(name: &HeaderName) -> bool {
    name.as_str().starts_with(keys::PREFIX)
}

/// Returns whether the module did not run, and another try may find it running. Any status but UNAVAILABLE, such as that of
/// a full queue, is for the caller to handle. So is a failure of the store, which is the same at each host.
pub(crate) fn was_not_run(headers: &HeaderMap) -> bool {
    is_not_executed(headers)
        && headers.get(Status::GRPC_STATUS).is_some_and(|status| status == UNAVAILABLE)
        && headers.get(REASON).is_none_or(|reason| reason != LOAD_FAILED)
}

/// Returns whether a node itself wrote the error, the module may have run, and another try may tell more.
pub(crate) fn may_have_run(headers: &HeaderMap) -> bool {
    headers.get(OUTCOME).is_some_and(|outcome| outcome == UNKNOWN)
        && headers.get(Status::GRPC_STATUS).is_some_and(|status| status == UNAVAILABLE)
        && !is_not_saved(headers)
}

/// Returns whether the store of an entity has failed to save the call's change.
pub(crate) fn is_not_saved(headers: &HeaderMap) -> bool {
    headers.get(REASON).is_some_and(|reason| reason == COMMIT_UNCONFIRMED)
}

/// Returns whether the answer says that the module did not run.
pub(crate) fn is_not_executed(headers: &HeaderMap) -> bool {
    headers.get(OUTCOME).is_some_and(|outcome| outcome == NOT_EXECUTED)
}

/// Adds [`COMMITTED`] to the response of a method that has committed and returned an error.
pub(crate) fn write_committed(headers: &mut HeaderMap) {
    headers.insert(COMMITTED, HeaderValue::from_static("true"));
}

/// Returns whether a node itself wrote the error.
pub(crate) fn is_of_a_node(headers: &HeaderMap) -> bool {
    headers.contains_key(OUTCOME)
}

/// `Code::Unavailable` as it is on the wire.
const UNAVAILABLE: &str = "14";

pub(crate) const NOT_EXECUTED: &str = "not-executed";

pub(crate) const UNKNOWN: &str = "unknown";

/// The reason of a call whose entity the store did not return.
pub(crate) const LOAD_FAILED: &str = "load-failed";
/// The reason of a call whose change the store may lack.
pub(crate) const COMMIT_UNCONFIRMED: &str = "commit-unconfirmed";

/// Tells the calling node the epoch at which a call was served, and the fence that ends earlier epochs.
pub(crate) fn write_epoch(headers: &mut HeaderMap, epoch: Epoch, fence: Epoch) {
    headers.insert(EPOCH, epoch.0.into());
    headers.insert(FENCE, fence.0.into());
}

/// Returns the fence that an answer names: the answers of epochs before it do not count any more.
pub(crate) fn fence_of(headers: &HeaderMap) -> Option<Epoch> {
    epoch_in(headers.get(FENCE)?)
}

/// Returns the epoch that an answer was served at.
pub(crate) fn epoch_of(headers: &HeaderMap) -> Option<Epoch> {
    epoch_in(headers.get(EPOCH)?)
}

fn epoch_in(value: &HeaderValue) -> Option<Epoch> {
    value.to_str().ok()?.parse().ok().map(Epoch)
}

/// Removes the headers that [`write_epoch`] writes.
pub(crate) fn remove_epoch(headers: &mut HeaderMap) {
    headers.remove(EPOCH);
    headers.remove(FENCE);
}

/// Tells the calling node that the module has moved on.
pub(crate) fn write_moved(headers: &mut HeaderMap, epoch: Epoch, node: &NodeId) {
    if let Ok(value) = HeaderValue::try_from(format!("{epoch} {node}")) {
        headers.insert(MOVED, value);
    }
}

/// Removes from an answer where the module is now, and returns it.
pub(crate) fn take_moved(headers: &mut HeaderMap) -> Option<(Epoch, NodeId)> {
    let value = headers.remove(MOVED)?;
    let (epoch, node) = value.to_str().ok()?.split_once(' ')?;
    Some((Epoch(epoch.parse().ok()?), NodeId::parse(node).ok()?))
}
