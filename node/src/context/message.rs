//! The requests and responses of gRPC, as nodes pass them on.

use std::sync::Arc;

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use tonic::{Code, Status, body::Body};

/// A gRPC request whose messages are encoded.
pub(crate) type Request = http::Request<Body>;

/// A gRPC response whose messages are encoded.
pub(crate) type Response = http::Response<Body>;

/// The whole answer of a unary call: a message, or a status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The trailers. Without them, the gRPC status is among the headers.
    pub(crate) trailers: Option<HeaderMap>,
}

impl Reply {
    /// Returns the answer that consists of a status.
    pub(crate) fn of(status: Status) -> Self {
        let (parts, _) = status.into_http::<Body>().into_parts();
        Self { status: parts.status, headers: parts.headers, body: Bytes::new(), trailers: None }
    }

    /// Reads a response to its end. The error of its body becomes its status.
    pub(crate) async fn read(response: Response) -> Self {
        Self::try_read(response).await.unwrap_or_else(Self::of)
    }

    /// Reads a response to its end, or returns the error of its body.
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

    pub(crate) fn response(&self) -> Response {
        self.clone().into_response()
    }

    pub(crate) fn into_response(self) -> Response {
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

/// Returns the error of a body that will never be whole.
///
/// Its code is not CANCELLED: a tonic server takes an error of that code for the clean end of the stream, and the module would
/// take what had come for the whole request.
pub(crate) fn broken_off(reason: &'static str) -> Status {
    resetting(Status::aborted(reason))
}

/// Makes a status the error of a request's body. If the request goes on to another node, hyper resets it with the reason
/// that gRPC calls CANCELLED.
pub(crate) fn resetting(mut status: Status) -> Status {
    status.set_source(Arc::new(h2::Error::from(h2::Reason::CANCEL)));
    status
}

/// Returns the gRPC code in the headers of an answer, or in its trailers.
pub(crate) fn code_in(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// The size of the prefix of a gRPC message, in bytes: a flag for compression, and the length.
pub(crate) const PREFIX: usize = 5;

/// Writes the prefix of a message that is not compressed.
pub(crate) fn put_prefix(size: usize, to: &mut impl BufMut) {
    to.put_u8(0);
    to.put_u32(u32::try_from(size).unwrap_or(u32::MAX));
}

/// The most bytes that are set aside for a message only because its prefix announces them.
const MAX_ANNOUNCED: usize = 4 << 20;

/// Appends a part of an answer. The first part is not copied if it is all, and the first message is copied only once.
pub(crate) fn append(read: &mut Bytes, data: Bytes) {
    if read.is_empty() {
        *read = data;
        return;
    }
    let announced = framed_size(read).unwrap_or_default().min(MAX_ANNOUNCED);
    let mut both = BytesMut::from(std::mem::take(read));
    both.reserve(announced.saturating_sub(both.len()));
    both.extend_from_slice(&data);
    *read = both.freeze();
}

/// Encodes a message, after its prefix.
pub(crate) fn prefixed(message: &impl prost::Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX + length);
    put_prefix(length, &mut bytes);
    message.encode(&mut bytes).expect("there is room for the message");
    bytes.into()
}

/// Returns the size of the first message in `bytes` with its prefix, once the prefix is there.
pub(crate) fn framed_size(bytes: &[u8]) -> Option<usize> {
    Some(PREFIX.saturating_add(bytes.get(1..PREFIX)?.get_u32() as usize))
}

/// Returns the message in a body, if the body is exactly one message without compression.
pub(crate) fn message_of(body: &Bytes) -> Option<Bytes> {
    let mut prefix = body.get(..PREFIX)?;
    let length = body.len() - PREFIX;
    let plain = prefix.get_u8() == 0 && prefix.get_u32() as usize == length;
    plain.then(|| body.slice(PREFIX..))
}

/// Returns a copy of a request without its body.
pub(crate) fn head_of(request: &Request) -> Request {
    let mut copy = Request::default();
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    copy
}

/// Prepares a request to leave this process.
pub(crate) fn prepared(mut request: Request) -> Request {
    let headers = request.headers_mut();
    // These headers belong to a connection, not to a call, and HTTP/2 refuses them.
    for name in [header::CONNECTION, header::HOST, header::TRANSFER_ENCODING, header::UPGRADE] {
        headers.remove(name);
    }
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    request.extensions_mut().clear();
    request
}
