//! Decides whether the answer of another node counts, and learns from it where the module is.

use std::sync::Arc;

use outpost_proto::id::Epoch;

use crate::{
    call::{
        attempt::{Attempt, AttemptResponse, Responder, Retry},
        slot::Slot,
    },
    context::{error::CallError, headers, message::Response},
    link::Link,
};

/// Takes the facts that another node reports out of its response, and notes them. The call was sent by an assignment of
/// epoch `by`, and had made `hops` hops before.
///
/// # Errors
/// The answer does not count.
pub(crate) fn judge(
    slot: &Slot,
    link: &Arc<Link>,
    by: Epoch,
    hops: u8,
    mut response: Response,
) -> Result<Attempt, CallError> {
    let headers = response.headers_mut();
    let moved = headers::take_moved(headers);
    if headers::was_not_run(headers) {
        return Ok(Attempt::NotRun(Retry::AtOnce));
    }
    let epoch = headers::epoch_of(headers);
    // An owner that was replaced may still answer other calls.
    if let Some(fence) = headers::fence_of(headers) {
        slot.shard().fence_off(fence);
    }
    fenced(slot, epoch)?;
    if hops == 0 && !headers::is_of_a_node(headers) {
        headers::remove_epoch(headers);
    }
    match moved {
        // This node has learnt where the module is, and reports it to the nodes that the call came through.
        Some((epoch, node)) => {
            slot.moved(epoch, &node);
            if hops > 0 {
                headers::write_moved(headers, epoch, &node);
            }
        }
        None if hops > 0 => headers::write_moved(headers, by, &link.node),
        None => {}
    }
    let from = Some(Responder::Node(Arc::clone(link), epoch));
    Ok(Attempt::Response(AttemptResponse { from, ..AttemptResponse::of(response) }))
}

/// Checks whether the answer of another node counts. An owner that was cut off or stood still may not know that it was
/// replaced, and still answer.
pub(crate) fn fenced(slot: &Slot, epoch: Option<Epoch>) -> Result<(), CallError> {
    match epoch {
        Some(epoch) if slot.shard().is_fenced_off(epoch) => {
            Err(CallError::Fenced { module: slot.module().clone(), epoch })
        }
        _ => Ok(()),
    }
}
