//! Decides whether the answer of another node counts, and learns from it where the module is.

use std::{net::SocketAddr, sync::Arc};

use http::HeaderMap;
use outpost_proto::id::Epoch;

use crate::{
    call::slot::Slot,
    context::{error::CallError, headers},
    link::Link,
};

/// The other process that answers a call.
pub(crate) enum Responder {
    /// A node, and the epoch that the call is served at.
    Node(Arc<Link>, Option<Epoch>),
    External(SocketAddr),
}

impl Responder {
    /// Returns the error for an answer that breaks off.
    pub(crate) fn broken(&self, slot: &Slot, error: String) -> CallError {
        let module = slot.module().clone();
        match self {
            Self::Node(link, epoch) => CallError::Broken { module, node: link.node.clone(), epoch: *epoch, error },
            Self::External(server) => CallError::ExternalBroken { module, server: *server, error },
        }
    }
}

/// The facts that another node has reported with its answer.
pub(crate) struct Told {
    /// The epoch that the call was served at.
    pub(crate) epoch: Option<Epoch>,
}

/// Takes the facts that another node reports out of its answer, and notes them. The call was sent by an assignment of
/// epoch `by`. `None` if the module did not run there, and another try may find it running.
///
/// # Errors
/// The answer does not count.
pub(crate) fn told(
    slot: &Slot,
    link: &Link,
    by: Epoch,
    hops: u8,
    headers: &mut HeaderMap,
) -> Result<Option<Told>, CallError> {
    let moved = headers::take_moved(headers);
    if headers::was_not_run(headers) {
        return Ok(None);
    }
    let epoch = headers::epoch_of(headers);
    // An owner that was replaced may still answer other calls.
    if let Some(fence) = headers::fence_of(headers) {
        slot.shard().fence_off(fence);
    }
    fenced(slot, link, epoch)?;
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
    Ok(Some(Told { epoch }))
}

/// Checks whether the answer of another node counts. An owner that was cut off or stood still may not know that it was
/// replaced, and still answer.
pub(crate) fn fenced(slot: &Slot, from: &Link, epoch: Option<Epoch>) -> Result<(), CallError> {
    match epoch {
        Some(epoch) if slot.shard().is_fenced_off(epoch) => {
            Err(CallError::Fenced { module: slot.module().clone(), node: from.node.clone(), epoch })
        }
        _ => Ok(()),
    }
}
