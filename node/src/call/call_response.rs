//! The end of a call that has come as a request.

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tonic::Status;

use super::ending::InFlight;
use crate::{context::message::Response, link::frame};

/// The answer for a door, which gives it the form that its caller reads.
pub(crate) enum CallResponse {
    /// One message with its prefix, and the code OK. Only the fast path knows that much.
    Message { fields: HeaderMap, message: Bytes, in_flight: Option<InFlight> },
    /// Any other response of gRPC.
    Response(Response),
}

impl CallResponse {
    /// Returns the answer as a response of gRPC.
    pub(crate) fn into_response(self) -> Response {
        match self {
            Self::Message { fields, message, in_flight } => frame::message(fields, message, in_flight),
            Self::Response(response) => response,
        }
    }
}

/// Returns the trailers that end a response body with `status`.
pub(super) fn status_trailers(status: impl Into<Status>) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.into().add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}
