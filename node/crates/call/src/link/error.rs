//! Error type for node-to-node connections.

use std::{io, time::Duration};

use humantime::format_duration;
use tonic::Status;

/// Error returned when a connection to another node cannot be established or is lost.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The peer rejected the mux stream or closed it with an error.
    #[error("{}", .0.message())]
    Status(#[from] Status),
    #[error("connection timed out after {}", format_duration(*.0))]
    ConnectTimeout(Duration),
    #[error("timed out after {} waiting for a response", format_duration(*.0))]
    ResponseTimeout(Duration),
    #[error("connection closed")]
    Closed,
    #[error("connection closed shortly after it was established")]
    ShortLived,
    #[error("stream closed by peer")]
    StreamEnded,
    #[error("peer node is no longer available")]
    PeerGone,
    #[error("this node is shutting down")]
    Stopping,
}
