//! Response types for direct (in-process) calls.
//!
//! Responses are normalized so that callers cannot distinguish a direct call from a remote one (INV-5).

use std::{error::Error as _, pin::Pin};

use futures_util::Stream;
use http::HeaderMap;
use tonic::{Code, Response, Status, metadata::MetadataMap};

use super::{error::CallError, error_marks::is_committed, headers};

/// The future returned by a direct call. This is the same boxed type that tonic's service traits return.
pub type CallFuture<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;

/// A boxed response stream returned by an in-process service.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Removes metadata keys that are reserved by gRPC or Outpost. This matches remote calls, where callers and modules
/// cannot set these keys.
pub(crate) fn strip_reserved(metadata: &mut MetadataMap, strip: impl FnOnce(&mut HeaderMap)) {
    for key in ["te", "content-type", "grpc-status", "grpc-message", "grpc-message-type"] {
        metadata.remove(key);
    }
    strip(metadata.as_mut());
}

/// Normalizes a status to the form it would have after a remote call.
///
/// The source error is dropped, and a status with code `OK` is replaced with an internal error.
#[cold]
pub(crate) fn normalize_status(status: Status) -> Status {
    if status.code() == Code::Ok {
        return CallError::InvalidStatus.into();
    }
    if status.source().is_none() && status.metadata().is_empty() {
        return status;
    }
    let details = bytes::Bytes::copy_from_slice(status.details());
    let mut metadata = status.metadata().clone();
    // If the module is propagating the error of a nested call, the `outpost-*` headers describe that call and not this
    // one.
    if CallError::from_status(&status).is_none() {
        headers::strip_status(metadata.as_mut(), status.code());
    }
    // The marker is stored as the status source, which is about to be dropped, so convert it into a header.
    if is_committed(&status) {
        headers::write_committed(metadata.as_mut());
    }
    Status::with_details_and_metadata(status.code(), status.message(), details, metadata)
}

/// Removes extensions and reserved metadata from a response, since neither would survive a remote call.
#[inline]
pub(crate) fn strip_response<T>(response: &mut Response<T>) {
    response.extensions_mut().clear();
    if !response.metadata().is_empty() {
        strip_reserved(response.metadata_mut(), headers::strip);
    }
}
