//! The errors of a connection to an external server.

use std::time::Duration;

use outpost_proto::text::with_causes;
use tonic::Status;

use crate::BoxError;

/// The reason why a connection to an external server can't be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ServerError {
    #[error("{}", with_causes(&**.0))]
    Connect(BoxError),
    #[error("no connection within {}", humantime::format_duration(*.0))]
    ConnectTimeout(Duration),
    /// A health check or a reflection request has failed with `UNAVAILABLE`.
    #[error("{}", .0.message())]
    Unavailable(Status),
    /// The program's own descriptors can't be decoded.
    #[error("{0}")]
    Descriptors(BoxError),
}
