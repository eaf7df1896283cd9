//! Gets calls past a host that has gone silent, which its connection only reveals after five seconds.
//!
//! A call that can be retried is sent regardless, and is withdrawn once its module has failed over. Any other call is
//! lost as soon as it has been sent, so it first waits for a sign of life.

use std::time::Duration;

use outpost_proto::{id::Epoch, keys::metadata::LOST_HOST};
use tonic::Status;

use super::slot::Slot;
use crate::{
    context::error::CallError,
    link::{Link, SendError},
};

/// How recently a host must have been heard from for a call to be sent without a ping.
const MAX_SILENCE: Duration = Duration::from_millis(100);

/// Returns `true` if a call has to wait for [`ping`] before it is sent.
#[inline]
pub(super) fn needs_ping(slot: &Slot, link: &Link, may_retry: bool) -> bool {
    !may_retry && slot.module_info().is_preemptible && link.silence() > MAX_SILENCE
}

/// Waits until the owner at `epoch` has responded. Returns the reason if the call should look for another host instead.
///
/// This function is cancel safe.
pub(super) async fn ping(slot: &Slot, link: &Link, epoch: Epoch) -> Result<(), String> {
    tokio::select! {
        biased;
        result = link.ping(MAX_SILENCE) => result.map_err(SendError::reason),
        () = slot.failed_over(epoch) => Err("the module has failed over".to_owned()),
    }
}

/// Completes when a call to the owner at `epoch` should be withdrawn, with the error of that attempt.
///
/// Other calls keep waiting, because a host that has only been paused forwards those that it hasn't started.
pub(super) async fn withdrawal(slot: &Slot, link: &Link, epoch: Epoch, may_retry: bool) -> Status {
    if !may_retry || !slot.module_info().is_preemptible {
        return std::future::pending().await;
    }
    slot.failed_over(epoch).await;
    let error =
        CallError::ConnectionLost { module: slot.module().clone(), node: link.node.clone(), epoch: Some(epoch) };
    let mut status = Status::from(error);
    // The host may only have stalled, which is no evidence of a poison call.
    status.metadata_mut().remove(LOST_HOST);
    status
}
