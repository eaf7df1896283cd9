//! The error of a connection.

use crate::address::Address;

/// A failure to reach a gRPC server.
#[derive(Debug, thiserror::Error)]
#[error("can't reach {address}: {cause}; {remedy}")]
pub(crate) struct Unreachable {
    pub(crate) address: Address,
    pub(crate) cause: String,
    pub(crate) remedy: String,
}
