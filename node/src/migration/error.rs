//! Defines the errors of a source that the asking node must tell apart from failures.

use tonic::{Code, Status};

/// Returns the status for a target whose move is over, by the source's log. No other error of a transfer has this code.
pub(crate) fn move_over() -> Status {
    Status::not_found("the move is over")
}

pub(crate) fn is_move_over(status: &Status) -> bool {
    status.code() == Code::NotFound
}

/// Returns the answer of a node that has no state of a module to give a sample of.
pub(super) fn no_state(module: &str) -> Status {
    Status::not_found(format!("no instance with a state serves `{module}` on this node"))
}

pub(super) fn has_no_state(status: &Status) -> bool {
    status.code() == Code::NotFound
}
