//! Encoding and decoding of calls and responses on a mux stream (see `link.proto`).
//!
//! This module performs no I/O. All input from peers is validated here, and malformed frames result in an error rather
//! than a panic.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header, uri::PathAndQuery};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full};
use outpost_proto::{
    cluster::v1::{
        MultiplexRequest, MultiplexResponse, MuxCall, MuxField, MuxHead, MuxOwner, MuxReply, MuxTrailers,
        multiplex_request, multiplex_response, mux_reply::Trailers,
    },
    id::Epoch,
    keys::KNOWN_FIELDS,
};
use prost::{Message, encode_length_delimiter, length_delimiter_len};
use tonic::{Status, body::Body};

use super::lane::Lane;
use crate::context::{
    arrival::{self, ForwardedContext},
    call_path::CallPath,
    caller::BaggageId,
    deadline, headers,
    message::{AnyMessage, PREFIX, Reply, Request, Response, put_prefix},
    requester::Requester,
};

/// Maximum total header size of a multiplexed call or response, in bytes.
const MAX_FIELDS: usize = 8 << 10;

/// Error returned when a frame does not contain a valid call or response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("invalid method path `{0}`")]
    Path(String),
    #[error("unknown static header index {0}")]
    Unknown(u32),
    #[error("invalid header name `{0}`")]
    Name(String),
    #[error("invalid value for header `{0}`")]
    Value(String),
    #[error("invalid HTTP status code {0}")]
    Status(u32),
    #[error("too many headers ({0})")]
    Fields(usize),
}

/// Returns `true` if the headers are small enough to be sent on a mux stream.
pub(crate) fn fits(headers: &HeaderMap) -> bool {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>() <= MAX_FIELDS
}

/// The result of buffering a request body up to a lane's size limit.
pub(crate) enum RequestBody {
    Whole(Bytes),
    /// The body exceeds the limit. The returned body yields the buffered bytes followed by the remainder.
    Larger(Body),
}

/// Buffers a request body, stopping early if it exceeds the lane's size limit.
///
/// # Errors
/// Returns an error if reading the body fails.
pub(crate) async fn request_body(body: Body, lane: Lane) -> Result<RequestBody, Status> {
    let mut read = BufferedBody::new(body);
    let is_whole = read.fill(lane).await?;
    Ok(if is_whole { RequestBody::Whole(read.data()) } else { RequestBody::Larger(Body::new(read)) })
}

/// Buffers an entire response. If it is too large for the lane, the response is handed back intact in the `Err`
/// variant.
pub async fn whole(response: Response, lane: Lane) -> Result<Reply, Box<Response>> {
    let (parts, body) = response.into_parts();
    let mut read = BufferedBody::new(body);
    match read.fill(lane).await {
        Ok(true) => {}
        Ok(false) => return Err(Box::new(Response::from_parts(parts, Body::new(read)))),
        Err(status) => return Ok(broken(&parts.headers, status)),
    }
    if !fits(&parts.headers) || !read.trailers.as_ref().is_none_or(fits) {
        // The body has already been read to the end, so it must not be polled again.
        let body = Body::new(BufferedBody { rest: Body::empty(), ..read });
        return Err(Box::new(Response::from_parts(parts, body)));
    }
    Ok(Reply { status: parts.status, headers: parts.headers, body: read.data(), trailers: read.trailers })
}

/// Builds the error reply for a response whose body failed partway through. The epochs from the original headers are
/// preserved, and reserved headers are stripped from the module's status.
fn broken(head: &HeaderMap, status: Status) -> Reply {
    let code = status.code();
    let mut reply = Reply::of(status);
    headers::strip_status(&mut reply.headers, code);
    if let Some(epoch) = headers::epoch_of(head)
        && let Some(fence) = headers::fence_of(head)
    {
        headers::write_epoch(&mut reply.headers, epoch, fence);
    }
    reply
}

/// Builds a [`MuxCall`] from a fully buffered request. The call ID is assigned later, when the call is queued.
pub(crate) fn call(path: &PathAndQuery, headers: &HeaderMap, body: Bytes, arrival: ForwardedContext) -> MuxCall {
    let path = Bytes::copy_from_slice(path.as_str().as_bytes());
    let mut fields = fields(headers);
    // The compact head implies one hop and has no field for a range, so other calls send this metadata as regular
    // headers.
    let head = (arrival.hops == 1 && arrival.range.is_none()).then(|| head(arrival, None));
    if head.is_none() {
        let mut metadata = HeaderMap::new();
        arrival::write_forwarded_context(&mut metadata, arrival);
        fields.extend(metadata.iter().map(|(name, value)| field(name, value)));
    }
    MuxCall { id: 0, path, fields, body, head }
}

/// Protobuf tag of the call field in `MultiplexRequest` and of the reply field in `MultiplexResponse`.
const FRAME: u8 = 1 << 3 | 2;
/// Protobuf tag of the body field in both `MuxCall` and `MuxReply`.
const BODY: u8 = 4 << 3 | 2;

/// Typical encoded size of a call excluding its body, used to preallocate buffers.
const TYPICAL_OVERHEAD: usize = 256;

/// A call that has been encoded except for its ID, which is assigned when the call is queued.
#[derive(Debug)]
pub struct EncodedCall {
    bytes: Vec<u8>,
    pub(super) lane: Lane,
}

impl EncodedCall {
    /// Encodes a call whose body is already set.
    pub(crate) fn new(call: &MuxCall) -> Self {
        Self { bytes: call.encode_to_vec(), lane: Lane::of(call.body.len()) }
    }

    /// Encodes a call, serializing `message` directly into the buffer as its body.
    pub fn with(message: &dyn AnyMessage, call: &MuxCall) -> Self {
        let size = message.size();
        let body = PREFIX + size;
        let mut bytes = Vec::with_capacity(TYPICAL_OVERHEAD + body);
        call.encode(&mut bytes).expect(ENCODE_CANNOT_FAIL);
        bytes.put_u8(BODY);
        encode_length_delimiter(body, &mut bytes).expect(ENCODE_CANNOT_FAIL);
        put_prefix(size, &mut bytes);
        message.write_to(&mut bytes);
        Self { bytes, lane: Lane::of(body) }
    }

    /// Writes the call to `to` as a gRPC message. For bulk calls, only the prefix is written and the remainder is
    /// returned to avoid a copy.
    pub fn put(&mut self, id: u64, to: &mut BytesMut) -> Option<Bytes> {
        // prost encodes a `u64` as a wrapper message with the value in field 1, which is also the field number of the
        // call ID.
        let size = id.encoded_len() + self.bytes.len();
        put_frame_head(size, to);
        id.encode(to).expect(ENCODE_CANNOT_FAIL);
        if self.lane == Lane::Bulk {
            return Some(mem::take(&mut self.bytes).into());
        }
        to.put_slice(&self.bytes);
        None
    }
}

/// Writes the gRPC prefix and Protobuf field header for a call or reply of the given size.
#[inline]
fn put_frame_head(size: usize, to: &mut BytesMut) {
    put_prefix(1 + length_delimiter_len(size) + size, to);
    to.put_u8(FRAME);
    encode_length_delimiter(size, to).expect(ENCODE_CANNOT_FAIL);
}

const ENCODE_CANNOT_FAIL: &str = "encoding into a growable buffer cannot fail";

/// Writes a cancellation frame for the call with the given ID.
pub(crate) fn put_cancelled(id: u64, to: &mut BytesMut) {
    put_message(&MultiplexRequest { frame: Some(multiplex_request::Frame::Cancelled(id)) }, to);
}

/// Writes a response frame to `to` as a gRPC message. The body of a bulk reply is returned instead of being copied.
pub fn put_response(frame: multiplex_response::Frame, to: &mut BytesMut) -> Option<Bytes> {
    match frame {
        multiplex_response::Frame::Reply(mux_reply) if Lane::of(mux_reply.body.len()) == Lane::Bulk => {
            Some(put_large(mux_reply, to))
        }
        frame => {
            put_message(&MultiplexResponse { frame: Some(frame) }, to);
            None
        }
    }
}

/// Writes everything except the reply's body, and returns the body. Protobuf allows fields in any order, so the body
/// can go last.
fn put_large(mut mux_reply: MuxReply, to: &mut BytesMut) -> Bytes {
    put_frame_head(mux_reply.encoded_len(), to);
    let body = mem::take(&mut mux_reply.body);
    mux_reply.encode(to).expect(ENCODE_CANNOT_FAIL);
    to.put_u8(BODY);
    encode_length_delimiter(body.len(), to).expect(ENCODE_CANNOT_FAIL);
    body
}

/// Writes a length-prefixed gRPC message. The prefix is filled in afterwards to avoid computing the encoded length
/// twice.
fn put_message(message: &impl Message, to: &mut BytesMut) {
    let start = to.len();
    to.put_slice(&[0; PREFIX]);
    message.encode(to).expect(ENCODE_CANNOT_FAIL);
    let size = to.len() - start - PREFIX;
    put_prefix(size, &mut &mut to[start..]);
}

/// Builds the compact metadata for a call on its first hop.
pub fn head(arrival: ForwardedContext, left: Option<Duration>) -> MuxHead {
    let (chain_low, chain_high) = arrival.call_path.to_bits();
    let timeout_us = left.map(|left| u64::try_from(left.as_micros()).unwrap_or(u64::MAX));
    let (client, entities) = arrival.baggage.map(BaggageId::encode).unwrap_or_default();
    let requester = arrival.requester.0;
    MuxHead {
        epoch: arrival.epoch.0,
        depth: arrival.depth.into(),
        chain_low,
        chain_high,
        timeout_us,
        client,
        entities,
        requester,
    }
}

/// Encodes headers, omitting connection-specific ones. `te: trailers` is implied on a mux stream.
pub fn fields(headers: &HeaderMap) -> Vec<MuxField> {
    const CONNECTION_HEADERS: [HeaderName; 6] = [
        header::TE,
        header::CONNECTION,
        header::HOST,
        header::TRANSFER_ENCODING,
        header::UPGRADE,
        header::CONTENT_LENGTH,
    ];
    // Fast path: most calls made through handles have no headers, and neither do their responses.
    if headers.is_empty() {
        return Vec::new();
    }
    headers
        .iter()
        .filter(|(name, _)| !CONNECTION_HEADERS.contains(name))
        .map(|(name, value)| field(name, value))
        .collect()
}

/// Copies everything except the body out of the receive buffer, so that the buffer can be freed as soon as the body has
/// been decoded.
pub fn detached(mut call: MuxCall) -> MuxCall {
    let body = mem::take(&mut call.body);
    let head = MuxCall::decode(&*call.encode_to_vec()).expect("a freshly encoded message can be decoded");
    MuxCall { body, ..head }
}

/// Converts a call received from a peer into an HTTP request.
pub fn request(call: MuxCall) -> Result<Request, FrameError> {
    let MuxCall { path, fields, body, head, .. } = call;
    let path = PathAndQuery::from_maybe_shared(path.clone())
        .map_err(|_| FrameError::Path(String::from_utf8_lossy(&path).into_owned()))?;
    let body = if body.is_empty() { Body::empty() } else { Body::new(Full::new(body)) };
    let mut request = http::Request::new(body);
    *request.headers_mut() = headers(fields)?;
    if let Some(head) = head {
        write_head(head, request.headers_mut());
    }
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = path.into();
    Ok(request)
}

/// Converts a fully buffered reply into a [`MuxReply`].
pub fn to_mux_reply(id: u64, reply: Reply) -> MuxReply {
    let Reply { status, headers, body, trailers } = reply;
    let trailers = trailers.map(|trailers| {
        if is_ok(&trailers) { Trailers::Ok(true) } else { Trailers::Fields(MuxTrailers { fields: fields(&trailers) }) }
    });
    let http_status = if status == StatusCode::OK { 0 } else { status.as_u16().into() };
    MuxReply { id, http_status, headers: fields(&headers), body, trailers, owner: None }
}

/// Returns `true` if the reply is within the lane's size limits.
pub fn fits_lane(mux_reply: &MuxReply, lane: Lane) -> bool {
    let header_size: usize = mux_reply.headers.iter().map(|field| field.name.len() + field.value.len()).sum();
    mux_reply.body.len() <= lane.max_size() && header_size <= MAX_FIELDS
}

/// Expands a call's compact metadata into regular headers.
fn write_head(head: MuxHead, headers: &mut HeaderMap) {
    let MuxHead { epoch, depth, chain_low, chain_high, timeout_us, client, entities, requester } = head;
    headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/grpc"));
    let depth = u8::try_from(depth).unwrap_or(u8::MAX);
    let call_path = CallPath::from_bits(chain_low, chain_high);
    arrival::write_forwarded_context(
        headers,
        ForwardedContext {
            hops: 1,
            epoch: Epoch(epoch),
            depth,
            call_path,
            baggage: None,
            range: None,
            requester: Requester(requester),
        },
    );
    arrival::write_baggage(headers, &client, &entities);
    if let Some(left) = timeout_us {
        headers.insert(deadline::HEADER, deadline::format(Duration::from_micros(left)));
    }
}

/// Converts a reply received from a peer into an HTTP response.
pub fn response(mux_reply: MuxReply) -> Result<Response, FrameError> {
    let MuxReply { http_status, headers: fields, body, trailers, owner, .. } = mux_reply;
    let trailers = match trailers {
        None => None,
        Some(Trailers::Ok(_)) => Some(ok()),
        Some(Trailers::Fields(MuxTrailers { fields })) => Some(headers(fields)?),
    };
    let status = match http_status {
        0 => StatusCode::OK,
        other => u16::try_from(other)
            .ok()
            .and_then(|status| StatusCode::from_u16(status).ok())
            .ok_or(FrameError::Status(other))?,
    };
    let mut headers = headers(fields)?;
    if let Some(MuxOwner { epoch, fence }) = owner {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers::write_epoch(&mut headers, Epoch(epoch), Epoch(fence));
    }
    Ok(Reply { status, headers, body, trailers }.into_response())
}

/// Builds a successful unary gRPC response from headers and a single message. `held` is kept alive until the entire
/// body has been produced.
pub(crate) fn message(mut fields: HeaderMap, body: Bytes, held: impl Send + Unpin + 'static) -> Response {
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut response = Response::new(Body::new(MessageBody { body: Some(body), held: Some(held) }));
    *response.headers_mut() = fields;
    response
}

/// The response body returned by [`message`]. It has no size hint, because gRPC-Web appends the trailers to the body.
struct MessageBody<H> {
    body: Option<Bytes>,
    held: Option<H>,
}

impl<H: Unpin> http_body::Body for MessageBody<H> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(body) = self.body.take() {
            return Poll::Ready(Some(Ok(Frame::data(body))));
        }
        let has_ended = self.held.take().is_none();
        Poll::Ready(if has_ended { None } else { Some(Ok(Frame::trailers(ok()))) })
    }
}

/// Returns the trailers for a successful response.
pub fn ok() -> HeaderMap {
    HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))])
}

/// Returns `true` if the trailers consist of nothing but an OK status.
pub(crate) fn is_ok(trailers: &HeaderMap) -> bool {
    trailers.len() == 1 && trailers.get("grpc-status").is_some_and(|status| status == "0")
}

fn field(name: &HeaderName, value: &HeaderValue) -> MuxField {
    let value = Bytes::copy_from_slice(value.as_bytes());
    match KNOWN_FIELDS.iter().position(|known| *known == name.as_str()) {
        // Indices are one-based, because 0 means that the name is sent literally.
        Some(index) => MuxField { known: index as u32 + 1, name: Bytes::new(), value },
        None => MuxField { known: 0, name: Bytes::copy_from_slice(name.as_str().as_bytes()), value },
    }
}

/// Decodes mux header fields into a [`HeaderMap`].
pub fn headers(fields: Vec<MuxField>) -> Result<HeaderMap, FrameError> {
    if fields.is_empty() {
        return Ok(HeaderMap::new());
    }
    // Every header takes at least one byte, so a well-behaved peer never sends this many. The check also keeps
    // `with_capacity` from panicking.
    if fields.len() > MAX_FIELDS {
        return Err(FrameError::Fields(fields.len()));
    }
    let mut headers = HeaderMap::with_capacity(fields.len());
    for MuxField { known, name, value } in fields {
        let name = match known {
            0 => HeaderName::from_bytes(&name)
                .map_err(|_| FrameError::Name(String::from_utf8_lossy(&name).into_owned()))?,
            index => {
                let known = KNOWN_FIELDS.get(index as usize - 1).ok_or(FrameError::Unknown(index))?;
                HeaderName::from_static(known)
            }
        };
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| FrameError::Value(name.to_string()))?;
        // Use `try_append`, because `append` panics if the map is full.
        headers.try_append(name.clone(), value).map_err(|_| FrameError::Value(name.to_string()))?;
    }
    Ok(headers)
}

/// A partially buffered body, which yields the buffered data before reading from the inner body.
struct BufferedBody {
    first: Bytes,
    more: BytesMut,
    trailers: Option<HeaderMap>,
    rest: Body,
}

impl BufferedBody {
    fn new(body: Body) -> Self {
        Self { first: Bytes::new(), more: BytesMut::new(), trailers: None, rest: body }
    }

    /// Buffers data until the body ends or exceeds the lane's size limit. Returns `true` if the end was reached.
    async fn fill(&mut self, lane: Lane) -> Result<bool, Status> {
        while let Some(frame) = self.rest.frame().await {
            match frame?.into_data() {
                // Most bodies consist of a single data frame, which doesn't need to be copied.
                Ok(data) if self.size() == 0 => self.first = data,
                Ok(data) => self.more.extend_from_slice(&data),
                Err(frame) => self.trailers = frame.into_trailers().ok(),
            }
            if self.size() > lane.max_size() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn size(&self) -> usize {
        self.first.len() + self.more.len()
    }

    fn data(&mut self) -> Bytes {
        if self.more.is_empty() {
            return mem::take(&mut self.first);
        }
        [mem::take(&mut self.first), mem::take(&mut self.more).freeze()].concat().into()
    }
}

impl http_body::Body for BufferedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let data = self.data();
        let frame = if data.is_empty() { self.trailers.take().map(Frame::trailers) } else { Some(Frame::data(data)) };
        match frame {
            Some(frame) => Poll::Ready(Some(Ok(frame))),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }

    /// Ensures that a trailers-only response is sent as a single `HEADERS` frame. If an empty `DATA` frame followed,
    /// clients would lose headers larger than 8 KiB.
    fn is_end_stream(&self) -> bool {
        self.size() == 0 && self.trailers.is_none() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Buf as _;
    use proptest::prelude::*;

    use super::*;
    use crate::auth::client::ClientIdentity;
    use crate::context::caller::BaggageGuard;

    fn header_map(fields: &[(&str, &str)]) -> HeaderMap {
        fields.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
    }

    async fn content(body: Body) -> (Bytes, Option<HeaderMap>) {
        let collected = body.collect().await.unwrap();
        let trailers = collected.trailers().cloned();
        (collected.to_bytes(), trailers)
    }

    #[tokio::test]
    async fn request_round_trips_through_frame() {
        let headers = header_map(&[
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            ("grpc-timeout", "1S"),
            ("x-twice", "a"),
            ("x-twice", "b"),
            ("x-bin", "AAEC"),
        ]);
        let path = PathAndQuery::from_static("/shop.v1.Cart/Add");
        let mut expected = headers.clone();
        expected.remove(header::TE);
        for hops in 1..3 {
            let client = Arc::new(ClientIdentity::new(Some("web".to_owned()), None));
            let held = BaggageGuard::of(Arc::clone(&client));
            let arrival = ForwardedContext {
                hops,
                epoch: Epoch(9),
                depth: 2,
                call_path: CallPath::of("cart"),
                baggage: Some(held.id()),
                range: None,
                requester: Requester(hops.into()),
            };
            let sent = call(&path, &headers, Bytes::from_static(b"body"), arrival);
            let mut arrived = request(MuxCall::decode(&*sent.encode_to_vec()).unwrap()).unwrap();
            assert_eq!(arrived.uri().path(), "/shop.v1.Cart/Add");
            assert_eq!((arrived.method(), arrived.version()), (&Method::POST, Version::HTTP_2));
            let (metadata, held) = ForwardedContext::take(arrived.headers_mut());
            assert_eq!(held.unwrap().id().client(), Some(client));
            assert_eq!(ForwardedContext { baggage: arrival.baggage, ..metadata }, arrival);
            assert_eq!(arrived.headers(), &expected);
            assert_eq!(content(arrived.into_body()).await.0, "body");
        }
    }

    /// The hand-written framing must match what prost would produce.
    #[test]
    fn handwritten_call_encoding_matches_prost() {
        let fields = vec![MuxField { known: 3, value: "1".into(), ..MuxField::default() }];
        for (id, size) in [(1, 0), (127, 100), (128, 127), (1 << 20, 20_000), (u64::MAX, 3 << 20)] {
            let message = Bytes::from(vec![7; size]);
            let mut body = BytesMut::new();
            put_prefix(message.encoded_len(), &mut body);
            message.encode(&mut body).unwrap();
            let call = MuxCall { path: "/shop.v1.Cart/Add".into(), fields: fields.clone(), ..MuxCall::default() };
            let whole = MuxCall { id, body: body.freeze(), ..call.clone() };
            for mut written in
                [EncodedCall::with(&message, &call), EncodedCall::new(&MuxCall { id: 0, ..whole.clone() })]
            {
                let mut sent = BytesMut::new();
                let tail = written.put(id, &mut sent);
                assert_eq!(tail.is_some(), size > Lane::Small.max_size());
                sent.extend_from_slice(&tail.unwrap_or_default());
                assert_eq!((sent.get_u8(), sent.get_u32() as usize), (0, sent.len()));
                let read = MultiplexRequest::decode(sent.freeze()).unwrap();
                assert_eq!(read.frame, Some(multiplex_request::Frame::Call(whole.clone())));
            }
        }
    }

    #[test]
    fn large_response_body_is_not_copied() {
        let body = Bytes::from(vec![7; 100_000]);
        let owner = Some(MuxOwner { epoch: 7, fence: 5 });
        let mux_reply =
            MuxReply { id: 9, body: body.clone(), trailers: Some(Trailers::Ok(true)), owner, ..MuxReply::default() };
        let frame = multiplex_response::Frame::Reply(mux_reply);
        let mut sent = BytesMut::new();
        let tail = put_response(frame.clone(), &mut sent).unwrap();
        assert_eq!(tail.as_ptr(), body.as_ptr());
        sent.extend_from_slice(&tail);
        assert_eq!((sent.get_u8(), sent.get_u32() as usize), (0, sent.len()));
        assert_eq!(MultiplexResponse::decode(sent.freeze()).unwrap().frame, Some(frame));
    }

    #[test]
    fn detached_call_shares_only_its_body_with_the_buffer() {
        let fields = vec![MuxField { known: 0, name: "x-name".into(), value: "1".into() }];
        let sent = MuxCall { id: 9, path: "/a.B/C".into(), fields, body: "body".into(), head: None };
        let buffer = Bytes::from(sent.encode_to_vec());
        let mut call = detached(MuxCall::decode(buffer.clone()).unwrap());
        assert_eq!(call, sent);
        call.body = Bytes::new();
        assert!(buffer.is_unique());
    }

    #[test]
    fn compact_head_decodes_like_header_fields() {
        let (chain_low, chain_high) = CallPath::of("cart").to_bits();
        let client = ClientIdentity::new(Some("web".to_owned()), None);
        let metadata = client.encoded().clone();
        let head = MuxHead {
            epoch: 7,
            depth: 300,
            chain_low,
            chain_high,
            timeout_us: Some(1500),
            entities: Bytes::new(),
            client: metadata,
            requester: 9,
        };
        let call = MuxCall { path: Bytes::from_static(b"/a/B"), head: Some(head), ..MuxCall::default() };
        let mut arrived = request(MuxCall::decode(&*call.encode_to_vec()).unwrap()).unwrap();
        let (arrival, held) = ForwardedContext::take(arrived.headers_mut());
        assert_eq!(held.unwrap().id().client().as_deref(), Some(&client));
        let expected = ForwardedContext {
            hops: 1,
            epoch: Epoch(7),
            depth: u8::MAX,
            call_path: CallPath::of("cart"),
            baggage: arrival.baggage,
            range: None,
            requester: Requester(9),
        };
        assert_eq!(arrival, expected);
        assert_eq!(
            arrived.headers(),
            &header_map(&[("content-type", "application/grpc"), ("grpc-timeout", "1500000n")])
        );
        let owner = MuxOwner { epoch: 7, fence: 5 };
        let responded = response(MuxReply { owner: Some(owner), ..MuxReply::default() }).unwrap();
        let metadata = (headers::epoch_of(responded.headers()), headers::fence_of(responded.headers()));
        assert_eq!(metadata, (Some(Epoch(7)), Some(Epoch(5))));
    }

    #[tokio::test]
    async fn response_round_trips_through_frame() {
        let ok = header_map(&[("grpc-status", "0")]);
        let more = header_map(&[("grpc-status", "5"), ("grpc-message", "no"), ("x-mine", "1")]);
        for (status, body, trailers) in [
            (StatusCode::OK, "a message", Some(ok.clone())),
            (StatusCode::OK, "", Some(ok)),
            (StatusCode::OK, "", Some(more)),
            (StatusCode::OK, "", None),
            (StatusCode::NOT_FOUND, "text", None),
        ] {
            let headers = header_map(&[("content-type", "application/grpc"), ("outpost-epoch", "3"), ("x", "y")]);
            let reply = Reply { status, headers, body: Bytes::from_static(body.as_bytes()), trailers };
            let sent = to_mux_reply(1, Reply::read(reply.response()).await);
            let arrived = response(MuxReply::decode(&*sent.encode_to_vec()).unwrap()).unwrap();
            assert_eq!(Reply::read(arrived).await, reply);
        }
    }

    #[tokio::test]
    async fn body_too_large_for_a_frame_is_returned_whole() {
        let all = Bytes::from(vec![7; Lane::Small.max_size() + 1]);
        let pieces: Vec<Bytes> = all.chunks(1000).map(Bytes::copy_from_slice).collect();
        let frames = || pieces.clone().into_iter().map(|piece| Ok::<_, Status>(Frame::data(piece)));
        let body = || Body::new(http_body_util::StreamBody::new(tokio_stream::iter(frames())));
        let RequestBody::Larger(returned) = request_body(body(), Lane::Small).await.unwrap() else {
            panic!("expected the body to exceed the limit")
        };
        assert_eq!(content(returned).await.0, all);
        let returned = whole(Response::new(body()), Lane::Small).await.unwrap_err();
        assert_eq!(content(returned.into_body()).await.0, all);
        let RequestBody::Whole(whole) = request_body(Body::new(Full::new(all.slice(1..))), Lane::Small).await.unwrap()
        else {
            panic!("expected the body to fit")
        };
        assert_eq!(whole, all.slice(1..));
    }

    /// Clients parse trailers-only responses differently from responses that have a body.
    #[tokio::test]
    async fn oversized_trailers_only_response_stays_trailers_only() {
        let long = Status::invalid_argument("x".repeat(MAX_FIELDS + 1));
        let returned = whole(long.into_http(), Lane::Small).await.unwrap_err();
        assert!(http_body::Body::is_end_stream(returned.body()));
    }

    #[test]
    fn malformed_call_is_rejected_with_reason() {
        let field = |known, name: &'static [u8], value: &'static [u8]| MuxField {
            known,
            name: Bytes::from_static(name),
            value: Bytes::from_static(value),
        };
        let rejected = |path: &'static [u8], field| {
            let call = MuxCall { path: Bytes::from_static(path), fields: vec![field], ..MuxCall::default() };
            request(call).unwrap_err()
        };
        assert_eq!(rejected(b"/a b", field(0, b"x", b"y")), FrameError::Path("/a b".to_owned()));
        assert_eq!(rejected(b"/a/B", field(0, b"x y", b"y")), FrameError::Name("x y".to_owned()));
        assert_eq!(rejected(b"/a/B", field(0, b"x", b"\n")), FrameError::Value("x".to_owned()));
        assert_eq!(rejected(b"/a/B", field(99, b"", b"y")), FrameError::Unknown(99));
        let fields = vec![MuxField::default(); 30_000];
        let call = MuxCall { path: Bytes::from_static(b"/a/B"), fields, ..MuxCall::default() };
        assert_eq!(request(call).unwrap_err(), FrameError::Fields(30_000));
    }

    proptest! {
        /// Decoding arbitrary input either succeeds or returns an error.
        #[test]
        fn arbitrary_bytes_never_panic_the_decoder(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Ok(call) = MuxCall::decode(&*bytes) {
                let _ = request(call);
            }
            if let Ok(mux_reply) = MuxReply::decode(&*bytes) {
                let _ = response(mux_reply);
            }
        }

        #[test]
        fn corrupted_encoding_never_panics(
            path in "/[a-zA-Z.]{1,20}/[a-zA-Z]{1,10}",
            fields in proptest::collection::vec(("[a-z-]{1,20}", "[ -~]{0,30}"), 0..8),
            body in proptest::collection::vec(any::<u8>(), 0..100),
            hops in 1..3_u8,
            at in any::<prop::sample::Index>(),
            with in any::<u8>(),
        ) {
            let fields: Vec<(HeaderName, HeaderValue)> = fields
                .iter()
                .filter_map(|(name, value)| Some((name.parse().ok()?, HeaderValue::from_str(value).ok()?)))
                .collect();
            let headers: HeaderMap = fields.into_iter().collect();
            let path = PathAndQuery::from_maybe_shared(path).unwrap();
            let mut sent = call(&path, &headers, body.into(), ForwardedContext { hops, ..ForwardedContext::default() }).encode_to_vec();
            let at = at.index(sent.len());
            sent[at] = with;
            if let Ok(call) = MuxCall::decode(&*sent) {
                let _ = request(call);
            }
        }
    }
}
