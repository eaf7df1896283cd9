//! The protocol-independent response to an incoming call.

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tonic::Status;

use super::cancellation::InFlight;
use crate::{context::message::Response, link::frame};

/// The response to a call, before the listener encodes it in the caller's protocol.
pub enum CallResponse {
    /// A successful unary response with a single length-prefixed message. Only the fast path returns this variant.
    Message { fields: HeaderMap, message: Bytes, in_flight: Option<InFlight> },
    /// A regular gRPC response.
    Response(Response),
}

impl CallResponse {
    /// Converts `self` into a gRPC response.
    pub fn into_response(self) -> Response {
        match self {
            Self::Message { fields, message, in_flight } => frame::message(fields, message, in_flight),
            Self::Response(response) => response,
        }
    }
}

/// Builds a trailers frame that terminates a response body with `status`.
pub fn status_trailers(status: impl Into<Status>) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.into().add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}
