//! Validates responses from other nodes and extracts placement hints from them.
//!
//! A node that receives a call for a module that has moved forwards it, and includes the new location in the response.
//! Unlike a redirect, this never requires the caller to resend a stream.

use std::sync::Arc;

use outpost_proto::id::Epoch;

use crate::{
    context::{error::CallError, headers, message::Response},
    link::Link,
    routing::{
        attempt::{Attempt, AttemptResponse, Responder, RetryWhen},
        slot::Slot,
    },
};

/// Validates a response from another node and applies the routing information in its headers.
///
/// `routed_epoch` is the epoch of the assignment that was used to route the call, and `hops` is the number of hops the call had
/// made before it reached this node.
///
/// # Errors
///
/// Returns an error if the response comes from an owner that has been fenced off.
pub(crate) fn validate(
    slot: &Slot,
    link: &Arc<Link>,
    routed_epoch: Epoch,
    hops: u8,
    mut response: Response,
) -> Result<Attempt, CallError> {
    let headers = response.headers_mut();
    let moved = headers::take_moved(headers);
    if headers::was_not_run(headers) {
        return Ok(Attempt::NotRun(RetryWhen::Immediately));
    }
    let epoch = headers::epoch_of(headers);
    // Remember the fence, because a replaced owner may still respond to other calls.
    if let Some(fence) = headers::fence_of(headers) {
        slot.shard().fence_off(fence);
    }
    check_fence(slot, epoch)?;
    if hops == 0 {
        headers::remove_epoch(headers);
    }
    match moved {
        // Apply the placement hint, and pass it on to the nodes that forwarded the call to us.
        Some((epoch, node)) => {
            slot.moved(epoch, &node);
            if hops > 0 {
                headers::write_moved(headers, epoch, &node);
            }
        }
        None if hops > 0 => headers::write_moved(headers, routed_epoch, &link.node),
        None => {}
    }
    let from = Some(Responder::Node(Arc::clone(link), epoch));
    Ok(Attempt::Response(AttemptResponse { from, ..AttemptResponse::of(response) }))
}

/// Returns an error if the owner at `epoch` has been fenced off.
///
/// An owner that was partitioned or paused may keep responding without knowing that it has been replaced.
pub(crate) fn check_fence(slot: &Slot, epoch: Option<Epoch>) -> Result<(), CallError> {
    match epoch {
        Some(epoch) if slot.shard().is_fenced_off(epoch) => {
            Err(CallError::Fenced { module: slot.module().clone(), epoch })
        }
        _ => Ok(()),
    }
}
