//! Defines what a service's trait returns to a direct call, and makes that look as if it had crossed a wire (INV-5).

use std::{error::Error as _, pin::Pin};

use futures_util::Stream;
use http::HeaderMap;
use tonic::{Code, Response, Status, metadata::MetadataMap};

use super::{error::CallError, error_marks::is_committed, headers};

/// The future of a call on a service's local trait: the very one that tonic's trait boxes.
pub type CallFuture<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;

/// A response stream of a service in this process.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Removes the metadata keys that belong to gRPC or to nodes. On a wire, neither callers nor modules can set them.
pub(crate) fn without_reserved(metadata: &mut MetadataMap, strip: impl FnOnce(&mut HeaderMap)) {
    for key in ["te", "content-type", "grpc-status", "grpc-message", "grpc-message-type"] {
        metadata.remove(key);
    }
    strip(metadata.as_mut());
}

/// Returns a status as it would arrive over a wire: without the error that caused it, and never with code OK.
#[cold]
pub(crate) fn as_from_wire(status: Status) -> Status {
    if status.code() == Code::Ok {
        return CallError::InvalidStatus.into();
    }
    if status.source().is_none() && status.metadata().is_empty() {
        return status;
    }
    let details = bytes::Bytes::copy_from_slice(status.details());
    let mut metadata = status.metadata().clone();
    // A node's report on a call that the module made does not apply to this call.
    if CallError::behind(&status).is_none() {
        headers::strip(metadata.as_mut());
    }
    if is_committed(&status) {
        headers::write_committed(metadata.as_mut());
    }
    Status::with_details_and_metadata(status.code(), status.message(), details, metadata)
}

/// Removes from a module's response what would not cross a wire.
#[inline]
pub(crate) fn strip_response<T>(response: &mut Response<T>) {
    response.extensions_mut().clear();
    if !response.metadata().is_empty() {
        without_reserved(response.metadata_mut(), headers::strip);
    }
}
