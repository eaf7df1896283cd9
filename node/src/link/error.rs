//! The errors of a connection to another node.

use std::{io, time::Duration};

use humantime::format_duration;
use tonic::Status;

/// The reason why a connection could not be made, or has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The shared stream was refused, or has ended with an error.
    #[error("{}", .0.message())]
    Status(#[from] Status),
    #[error("no connection within {}", format_duration(*.0))]
    ConnectTimeout(Duration),
    #[error("no answer within {}", format_duration(*.0))]
    ResponseTimeout(Duration),
    #[error("the connection ended")]
    Closed,
    #[error("the connection did not last")]
    ShortLived,
    #[error("the other node ended the stream")]
    StreamEnded,
    #[error("the node is not there any more")]
    PeerGone,
    #[error("the node stops")]
    Stopping,
}
