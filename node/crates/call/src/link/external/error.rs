//! Error type for connections to external servers.

use std::time::Duration;

use outpost_core::BoxError;
use outpost_proto::text::with_causes;
use tonic::Status;

/// Error indicating that a connection to an external server is unusable.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExternalServerError {
    #[error("{}", with_causes(&**.0))]
    Connect(BoxError),
    #[error("connection timed out after {}", humantime::format_duration(*.0))]
    ConnectTimeout(Duration),
    /// A health check or reflection request failed with `UNAVAILABLE`.
    #[error("{}", .0.message())]
    Unavailable(Status),
    /// The descriptors compiled into this program could not be decoded.
    #[error("{0}")]
    Descriptors(BoxError),
}
