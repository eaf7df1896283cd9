//! Connection errors.

use crate::address::Address;

/// Error returned when a connection to a gRPC server cannot be established.
#[derive(Debug, thiserror::Error)]
#[error("failed to connect to {address}: {cause}; {remedy}")]
pub(crate) struct Unreachable {
    pub(crate) address: Address,
    pub(crate) cause: String,
    pub(crate) remedy: String,
}
