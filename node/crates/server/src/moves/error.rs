//! Status codes for expected outcomes of a transfer, which the requesting node must distinguish from failures.

use tonic::{Code, Status};

/// Returns the status sent to the target of a move when the source's log shows that the move is no longer active.
///
/// No other error returned by the `Transfer` RPC uses this status code.
pub(crate) fn move_over() -> Status {
    Status::not_found("the move is no longer in progress")
}

pub(crate) fn is_move_over(status: &Status) -> bool {
    status.code() == Code::NotFound
}

/// Returns the status sent when another node requests a state sample but this node has no state for the module.
pub(super) fn no_state(module: &str) -> Status {
    Status::not_found(format!("no stateful instance of module `{module}` is running on this node"))
}

pub(super) fn has_no_state(status: &Status) -> bool {
    status.code() == Code::NotFound
}
