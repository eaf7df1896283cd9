//! Helpers for encoded gRPC requests and responses.

use std::sync::Arc;

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use tonic::{Code, Status, body::Body};

/// A gRPC request with an encoded body.
pub type Request = http::Request<Body>;

/// A gRPC response with an encoded body.
pub type Response = http::Response<Body>;

/// A fully buffered response to a unary call, containing either a message or an error status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Response trailers. If `None`, the gRPC status is in the headers instead.
    pub trailers: Option<HeaderMap>,
}

impl Reply {
    /// Creates a trailers-only response from a status.
    pub(crate) fn of(status: Status) -> Self {
        let (parts, _) = status.into_http::<Body>().into_parts();
        Self { status: parts.status, headers: parts.headers, body: Bytes::new(), trailers: None }
    }

    /// Buffers an entire response. A body error is converted into a response with that status.
    pub async fn read(response: Response) -> Self {
        Self::try_read(response).await.unwrap_or_else(Self::of)
    }

    /// Buffers an entire response, returning an error if the body fails.
    pub(crate) async fn try_read(response: Response) -> Result<Self, Status> {
        let (parts, mut frames) = response.into_parts();
        let mut body = Bytes::new();
        let mut trailers = None;
        while trailers.is_none()
            && let Some(frame) = frames.frame().await
        {
            match frame?.into_data() {
                Ok(data) => append(&mut body, data),
                Err(frame) => trailers = frame.into_trailers().ok(),
            }
        }
        Ok(Self { status: parts.status, headers: parts.headers, body, trailers })
    }

    pub fn response(&self) -> Response {
        self.clone().into_response()
    }

    pub fn into_response(self) -> Response {
        let body = Full::new(self.body.clone());
        let body = match (self.trailers, self.body.is_empty()) {
            (None, true) => Body::empty(),
            (None, false) => Body::new(body),
            (Some(trailers), _) => Body::new(body.with_trailers(std::future::ready(Some(Ok(trailers))))),
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response
    }
}

/// Creates the error for a request body that was cut short.
///
/// The code must not be `CANCELLED`. tonic treats that code as a clean end of stream, so the module would mistake the
/// truncated request for a complete one.
pub fn truncated_body(reason: &'static str) -> Status {
    with_stream_reset(Status::aborted(reason))
}

/// Prepares a status for use as a request body error.
///
/// If the request is being forwarded to another node, hyper resets the stream with `CANCEL`, which gRPC maps to
/// `CANCELLED`.
pub fn with_stream_reset(mut status: Status) -> Status {
    status.set_source(Arc::new(h2::Error::from(h2::Reason::CANCEL)));
    status
}

/// Returns the gRPC status code from response headers or trailers.
pub fn code_in(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// Size of the gRPC message prefix: a one-byte compression flag followed by a four-byte length.
pub const PREFIX: usize = 5;

/// Writes the prefix for an uncompressed message of `size` bytes.
pub fn put_prefix(size: usize, to: &mut impl BufMut) {
    to.put_u8(0);
    to.put_u32(u32::try_from(size).unwrap_or(u32::MAX));
}

/// Maximum number of bytes to preallocate based on a message's length prefix.
const MAX_PREALLOC: usize = 4 << 20;

/// Appends a chunk to a buffered response body.
///
/// A body that arrives in a single chunk is not copied. Otherwise, capacity for the first message is reserved up front
/// so that it is only copied once.
pub fn append(read: &mut Bytes, data: Bytes) {
    if read.is_empty() {
        *read = data;
        return;
    }
    // The length prefix comes from the peer, so limit how much memory it can make us allocate up front.
    let announced = framed_size(read).unwrap_or_default().min(MAX_PREALLOC);
    let mut both = BytesMut::from(std::mem::take(read));
    both.reserve(announced.saturating_sub(both.len()));
    both.extend_from_slice(&data);
    *read = both.freeze();
}

/// A dyn-compatible version of [`prost::Message`], so that code which only encodes a message is compiled once.
pub trait AnyMessage: Send + Sync {
    /// Returns the length of the encoded message in bytes.
    fn size(&self) -> usize;

    /// Appends the encoded message to `out`.
    fn write_to(&self, out: &mut Vec<u8>);
}

impl<M: prost::Message> AnyMessage for M {
    fn size(&self) -> usize {
        self.encoded_len()
    }

    fn write_to(&self, out: &mut Vec<u8>) {
        self.encode_raw(out);
    }
}

/// Encodes a message with its gRPC prefix.
pub fn prefixed(message: &dyn AnyMessage) -> Bytes {
    let length = message.size();
    let mut bytes = Vec::with_capacity(PREFIX + length);
    put_prefix(length, &mut bytes);
    message.write_to(&mut bytes);
    bytes.into()
}

/// Returns the size of the first message in `bytes`, including its prefix, or `None` if the prefix is incomplete.
pub fn framed_size(bytes: &[u8]) -> Option<usize> {
    Some(PREFIX.saturating_add(bytes.get(1..PREFIX)?.get_u32() as usize))
}

/// Returns the message payload if `body` consists of exactly one uncompressed message.
pub fn message_of(body: &Bytes) -> Option<Bytes> {
    let mut prefix = body.get(..PREFIX)?;
    let length = body.len() - PREFIX;
    let plain = prefix.get_u8() == 0 && prefix.get_u32() as usize == length;
    plain.then(|| body.slice(PREFIX..))
}

/// Clones a request, leaving the body empty.
pub(crate) fn clone_head(request: &Request) -> Request {
    let mut copy = Request::default();
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    copy
}

/// Prepares a request for sending to another process.
pub fn prepared(mut request: Request) -> Request {
    let headers = request.headers_mut();
    // HTTP/2 does not allow connection-specific headers.
    for name in [header::CONNECTION, header::HOST, header::TRANSFER_ENCODING, header::UPGRADE] {
        headers.remove(name);
    }
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    request.extensions_mut().clear();
    request
}
