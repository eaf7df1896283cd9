//! Encodes and decodes the calls and answers of a shared stream: see `link.proto`.
//!
//! Pure. Whatever a peer sends is checked here, and refused at worst.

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
        CarryRequest, CarryResponse, MuxCall, MuxField, MuxHead, MuxOwner, MuxReply, MuxTrailers, carry_request,
        carry_response, mux_reply::Trailers,
    },
    id::Epoch,
    keys::KNOWN_FIELDS,
};
use prost::{Message, encode_length_delimiter, length_delimiter_len};
use tonic::{Status, body::Body};

use super::lane::Lane;
use crate::context::{
    arrival::{self, Arrival},
    call_path::CallPath,
    caller::BaggageId,
    deadline, headers,
    message::{PREFIX, Reply, Request, Response, put_prefix},
    requester::Requester,
};

/// The most bytes of header fields in a call or an answer on a shared stream.
const MAX_FIELDS: usize = 8 << 10;

/// The reasons why a frame is no valid call or answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("`{0}` is no path of a method")]
    Path(String),
    #[error("a field has no name that is known here (number {0})")]
    Unknown(u32),
    #[error("`{0}` is no name of a field")]
    Name(String),
    #[error("the value of field `{0}` is not valid")]
    Value(String),
    #[error("{0} is no status of HTTP")]
    Status(u32),
    #[error("it has {0} fields")]
    Fields(usize),
}

/// Returns whether the header fields of a request are small enough for a shared stream.
pub(crate) fn fits(headers: &HeaderMap) -> bool {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>() <= MAX_FIELDS
}

/// The body of a request, read as far as a shared stream allows.
pub(crate) enum RequestBody {
    Whole(Bytes),
    /// A body that is too large: the bytes that were read, and the rest.
    Larger(Body),
}

/// Reads a body to its end, or until it is too large for a lane.
///
/// # Errors
/// Fails if the body broke off.
pub(crate) async fn request_body(body: Body, lane: Lane) -> Result<RequestBody, Status> {
    let mut read = BufferedBody::new(body);
    let is_whole = read.fill(lane).await?;
    Ok(if is_whole { RequestBody::Whole(read.data()) } else { RequestBody::Larger(Body::new(read)) })
}

/// Reads an answer to its end. Returns the answer as an error if it is too large for its lane.
pub(crate) async fn whole(response: Response, lane: Lane) -> Result<Reply, Box<Response>> {
    let (parts, body) = response.into_parts();
    let mut read = BufferedBody::new(body);
    match read.fill(lane).await {
        Ok(true) => {}
        Ok(false) => return Err(Box::new(Response::from_parts(parts, Body::new(read)))),
        Err(status) => return Ok(broken(&parts.headers, status)),
    }
    if !fits(&parts.headers) || !read.trailers.as_ref().is_none_or(fits) {
        let body = Body::new(BufferedBody { rest: Body::empty(), ..read });
        return Err(Box::new(Response::from_parts(parts, body)));
    }
    Ok(Reply { status: parts.status, headers: parts.headers, body: read.data(), trailers: read.trailers })
}

/// Returns the status of an answer that broke off. The epochs in its head stay; headers that only nodes may write are
/// removed from the module's status.
fn broken(head: &HeaderMap, status: Status) -> Reply {
    let mut reply = Reply::of(status);
    headers::strip(&mut reply.headers);
    if let Some(epoch) = headers::epoch_of(head)
        && let Some(fence) = headers::fence_of(head)
    {
        headers::write_epoch(&mut reply.headers, epoch, fence);
    }
    reply
}

/// Encodes a call whose body is whole. The call gets its id when it is queued.
pub(crate) fn call(path: &PathAndQuery, headers: &HeaderMap, body: Bytes, way: Arrival) -> MuxCall {
    let path = Bytes::copy_from_slice(path.as_str().as_bytes());
    let mut fields = fields(headers);
    let head = (way.hops == 1 && way.range.is_none()).then(|| head(way, None));
    if head.is_none() {
        let mut told = HeaderMap::new();
        arrival::write_arrival(&mut told, way);
        fields.extend(told.iter().map(|(name, value)| field(name, value)));
    }
    MuxCall { id: 0, path, fields, body, head }
}

/// The Protobuf tag of the call in a `CarryRequest`, and of the answer in a `CarryResponse`.
const FRAME: u8 = 1 << 3 | 2;
/// The Protobuf tag of the body in a `MuxCall`, and in a `MuxReply`.
const BODY: u8 = 4 << 3 | 2;

/// The bytes that most calls have beside their body: a path, a head and a few fields.
const USUAL_HEAD: usize = 256;

/// An encoded call without its id, which it gets when it is queued.
#[derive(Debug)]
pub(crate) struct EncodedCall {
    bytes: Vec<u8>,
    pub(super) lane: Lane,
}

impl EncodedCall {
    /// Encodes a call that has its body.
    pub(crate) fn new(call: &MuxCall) -> Self {
        Self { bytes: call.encode_to_vec(), lane: Lane::of(call.body.len()) }
    }

    /// Encodes a call whose body is a message.
    pub(crate) fn with(message: &impl Message, call: &MuxCall) -> Self {
        let size = message.encoded_len();
        let body = PREFIX + size;
        let mut bytes = Vec::with_capacity(USUAL_HEAD + body);
        call.encode(&mut bytes).expect(ROOM);
        bytes.put_u8(BODY);
        encode_length_delimiter(body, &mut bytes).expect(ROOM);
        put_prefix(size, &mut bytes);
        message.encode(&mut bytes).expect(ROOM);
        Self { bytes, lane: Lane::of(body) }
    }

    /// Writes the call as a message of the stream. Returns the rest of a large message, which is not copied.
    pub(crate) fn put(&mut self, id: u64, to: &mut BytesMut) -> Option<Bytes> {
        // prost encodes a number as a message that has it as its first field, and the first field of a call is its id.
        let size = id.encoded_len() + self.bytes.len();
        put_frame_head(size, to);
        id.encode(to).expect(ROOM);
        if self.lane == Lane::Bulk {
            return Some(mem::take(&mut self.bytes).into());
        }
        to.put_slice(&self.bytes);
        None
    }
}

/// Writes the start of a message of the stream, for a call or an answer of this size.
#[inline]
fn put_frame_head(size: usize, to: &mut BytesMut) {
    put_prefix(1 + length_delimiter_len(size) + size, to);
    to.put_u8(FRAME);
    encode_length_delimiter(size, to).expect(ROOM);
}

const ROOM: &str = "a buffer that grows has room";

/// Writes, as a message of the stream, that nobody waits for a call any more.
pub(crate) fn put_cancelled(id: u64, to: &mut BytesMut) {
    put_message(&CarryRequest { frame: Some(carry_request::Frame::Cancelled(id)) }, to);
}

/// Writes a frame of the host as a message of the stream. Returns the rest of a large message, which is not copied.
pub(crate) fn put_response(frame: carry_response::Frame, to: &mut BytesMut) -> Option<Bytes> {
    match frame {
        carry_response::Frame::Reply(mux_reply) if Lane::of(mux_reply.body.len()) == Lane::Bulk => {
            Some(put_large(mux_reply, to))
        }
        frame => {
            put_message(&CarryResponse { frame: Some(frame) }, to);
            None
        }
    }
}

/// Writes an answer up to its body, and returns that. Protobuf takes fields in any order.
fn put_large(mut mux_reply: MuxReply, to: &mut BytesMut) -> Bytes {
    put_frame_head(mux_reply.encoded_len(), to);
    let body = mem::take(&mut mux_reply.body);
    mux_reply.encode(to).expect(ROOM);
    to.put_u8(BODY);
    encode_length_delimiter(body.len(), to).expect(ROOM);
    body
}

/// Writes the prefix last. prost measures the message anyhow, and a second measurement would be wasted.
fn put_message(message: &impl Message, to: &mut BytesMut) {
    let start = to.len();
    to.put_slice(&[0; PREFIX]);
    message.encode(to).expect(ROOM);
    let size = to.len() - start - PREFIX;
    put_prefix(size, &mut &mut to[start..]);
}

/// Returns the head of a call that no node has forwarded before this one.
pub(crate) fn head(way: Arrival, left: Option<Duration>) -> MuxHead {
    let (chain_low, chain_high) = way.call_path.to_bits();
    let timeout_us = left.map(|left| u64::try_from(left.as_micros()).unwrap_or(u64::MAX));
    let (client, entities) = way.baggage.map(BaggageId::encode).unwrap_or_default();
    let requester = way.requester.0;
    MuxHead {
        epoch: way.epoch.0,
        depth: way.depth.into(),
        chain_low,
        chain_high,
        timeout_us,
        client,
        entities,
        requester,
    }
}

/// Encodes header fields, without those of a connection. (The peer assumes that there are trailers.)
pub(crate) fn fields(headers: &HeaderMap) -> Vec<MuxField> {
    const OF_A_CONNECTION: [HeaderName; 6] = [
        header::TE,
        header::CONNECTION,
        header::HOST,
        header::TRANSFER_ENCODING,
        header::UPGRADE,
        header::CONTENT_LENGTH,
    ];
    // Most calls of handles, and their answers, have no fields.
    if headers.is_empty() {
        return Vec::new();
    }
    headers.iter().filter(|(name, _)| !OF_A_CONNECTION.contains(name)).map(|(name, value)| field(name, value)).collect()
}

/// Returns a call of which only the body shares the buffer that it was read into. That buffer is then free as soon as the
/// message is decoded.
pub(crate) fn detached(mut call: MuxCall) -> MuxCall {
    let body = mem::take(&mut call.body);
    let head = MuxCall::decode(&*call.encode_to_vec()).expect("prost reads what it has written");
    MuxCall { body, ..head }
}

/// Decodes a call of a peer.
pub(crate) fn request(call: MuxCall) -> Result<Request, FrameError> {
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

/// Encodes an answer that is whole.
pub(crate) fn to_mux_reply(id: u64, reply: Reply) -> MuxReply {
    let Reply { status, headers, body, trailers } = reply;
    let trailers = trailers.map(|trailers| {
        if is_ok(&trailers) { Trailers::Ok(true) } else { Trailers::Fields(MuxTrailers { fields: fields(&trailers) }) }
    });
    let http_status = if status == StatusCode::OK { 0 } else { status.as_u16().into() };
    MuxReply { id, http_status, headers: fields(&headers), body, trailers, owner: None }
}

/// Returns whether an answer is small enough for its lane.
pub(crate) fn small_enough(mux_reply: &MuxReply, lane: Lane) -> bool {
    let header_size: usize = mux_reply.headers.iter().map(|field| field.name.len() + field.value.len()).sum();
    mux_reply.body.len() <= lane.max_size() && header_size <= MAX_FIELDS
}

/// Writes the head of a call as header fields.
fn write_head(head: MuxHead, headers: &mut HeaderMap) {
    let MuxHead { epoch, depth, chain_low, chain_high, timeout_us, client, entities, requester } = head;
    headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/grpc"));
    let depth = u8::try_from(depth).unwrap_or(u8::MAX);
    let call_path = CallPath::from_bits(chain_low, chain_high);
    arrival::write_arrival(
        headers,
        Arrival {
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

/// Decodes an answer of a peer.
pub(crate) fn response(mux_reply: MuxReply) -> Result<Response, FrameError> {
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

/// Returns an answer to a client: header fields, a message, and the status OK. `held` is dropped once all of it is on its
/// way.
pub(crate) fn message(mut fields: HeaderMap, body: Bytes, held: impl Send + Unpin + 'static) -> Response {
    fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let mut response = Response::new(Body::new(MessageBody { body: Some(body), held: Some(held) }));
    *response.headers_mut() = fields;
    response
}

/// The body of an answer by [`message`]. It does not say how long it is: to a browser, trailers are a part of the body.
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

/// Returns the trailers of an answer that is OK.
pub(crate) fn ok() -> HeaderMap {
    HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))])
}

/// Returns whether trailers have the status OK, and nothing else.
pub(crate) fn is_ok(trailers: &HeaderMap) -> bool {
    trailers.len() == 1 && trailers.get("grpc-status").is_some_and(|status| status == "0")
}

fn field(name: &HeaderName, value: &HeaderValue) -> MuxField {
    let value = Bytes::copy_from_slice(value.as_bytes());
    match KNOWN_FIELDS.iter().position(|known| *known == name.as_str()) {
        Some(place) => MuxField { known: place as u32 + 1, name: Bytes::new(), value },
        None => MuxField { known: 0, name: Bytes::copy_from_slice(name.as_str().as_bytes()), value },
    }
}

/// Decodes header fields.
pub(crate) fn headers(fields: Vec<MuxField>) -> Result<HeaderMap, FrameError> {
    if fields.is_empty() {
        return Ok(HeaderMap::new());
    }
    // Each field takes a few bytes at least, so no call that was sent has more.
    if fields.len() > MAX_FIELDS {
        return Err(FrameError::Fields(fields.len()));
    }
    let mut headers = HeaderMap::with_capacity(fields.len());
    for MuxField { known, name, value } in fields {
        let name = match known {
            0 => HeaderName::from_bytes(&name)
                .map_err(|_| FrameError::Name(String::from_utf8_lossy(&name).into_owned()))?,
            place => {
                let known = KNOWN_FIELDS.get(place as usize - 1).ok_or(FrameError::Unknown(place))?;
                HeaderName::from_static(known)
            }
        };
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| FrameError::Value(name.to_string()))?;
        // A `HeaderMap` that is full refuses the field.
        headers.try_append(name.clone(), value).map_err(|_| FrameError::Value(name.to_string()))?;
    }
    Ok(headers)
}

/// A body whose beginning is buffered.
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

    /// Reads until the body ends, or is too large for a lane. Returns whether it has ended.
    async fn fill(&mut self, lane: Lane) -> Result<bool, Status> {
        while let Some(frame) = self.rest.frame().await {
            match frame?.into_data() {
                // Most bodies have a single frame of data.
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

    /// Ends an answer that is only a head with that head. A frame without data behind it makes clients lose a head of over
    /// 8 KiB.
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
    use crate::{context::caller::BaggageGuard, security::ClientIdentity};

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
            let way = Arrival {
                hops,
                epoch: Epoch(9),
                depth: 2,
                call_path: CallPath::of("cart"),
                baggage: Some(held.id()),
                range: None,
                requester: Requester(hops.into()),
            };
            let sent = call(&path, &headers, Bytes::from_static(b"body"), way);
            let mut arrived = request(MuxCall::decode(&*sent.encode_to_vec()).unwrap()).unwrap();
            assert_eq!(arrived.uri().path(), "/shop.v1.Cart/Add");
            assert_eq!((arrived.method(), arrived.version()), (&Method::POST, Version::HTTP_2));
            let (told, held) = Arrival::take(arrived.headers_mut());
            assert_eq!(held.unwrap().id().client(), Some(client));
            assert_eq!(Arrival { baggage: way.baggage, ..told }, way);
            assert_eq!(arrived.headers(), &expected);
            assert_eq!(content(arrived.into_body()).await.0, "body");
        }
    }

    /// The hand-written head of a message is what prost would have written.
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
                let read = CarryRequest::decode(sent.freeze()).unwrap();
                assert_eq!(read.frame, Some(carry_request::Frame::Call(whole.clone())));
            }
        }
    }

    #[test]
    fn large_answer_is_written_without_a_copy_of_its_body() {
        let body = Bytes::from(vec![7; 100_000]);
        let owner = Some(MuxOwner { epoch: 7, fence: 5 });
        let mux_reply =
            MuxReply { id: 9, body: body.clone(), trailers: Some(Trailers::Ok(true)), owner, ..MuxReply::default() };
        let frame = carry_response::Frame::Reply(mux_reply);
        let mut sent = BytesMut::new();
        let tail = put_response(frame.clone(), &mut sent).unwrap();
        assert_eq!(tail.as_ptr(), body.as_ptr());
        sent.extend_from_slice(&tail);
        assert_eq!((sent.get_u8(), sent.get_u32() as usize), (0, sent.len()));
        assert_eq!(CarryResponse::decode(sent.freeze()).unwrap().frame, Some(frame));
    }

    #[test]
    fn only_the_body_of_a_detached_call_holds_its_buffer() {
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
        let told = client.encoded().clone();
        let head = MuxHead {
            epoch: 7,
            depth: 300,
            chain_low,
            chain_high,
            timeout_us: Some(1500),
            entities: Bytes::new(),
            client: told,
            requester: 9,
        };
        let call = MuxCall { path: Bytes::from_static(b"/a/B"), head: Some(head), ..MuxCall::default() };
        let mut arrived = request(MuxCall::decode(&*call.encode_to_vec()).unwrap()).unwrap();
        let (way, held) = Arrival::take(arrived.headers_mut());
        assert_eq!(held.unwrap().id().client().as_deref(), Some(&client));
        let expected = Arrival {
            hops: 1,
            epoch: Epoch(7),
            depth: u8::MAX,
            call_path: CallPath::of("cart"),
            baggage: way.baggage,
            range: None,
            requester: Requester(9),
        };
        assert_eq!(way, expected);
        assert_eq!(
            arrived.headers(),
            &header_map(&[("content-type", "application/grpc"), ("grpc-timeout", "1500000n")])
        );
        let owner = MuxOwner { epoch: 7, fence: 5 };
        let responded = response(MuxReply { owner: Some(owner), ..MuxReply::default() }).unwrap();
        let told = (headers::epoch_of(responded.headers()), headers::fence_of(responded.headers()));
        assert_eq!(told, (Some(Epoch(7)), Some(Epoch(5))));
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
        let RequestBody::Larger(given_back) = request_body(body(), Lane::Small).await.unwrap() else {
            panic!("it is too large")
        };
        assert_eq!(content(given_back).await.0, all);
        let given_back = whole(Response::new(body()), Lane::Small).await.unwrap_err();
        assert_eq!(content(given_back.into_body()).await.0, all);
        let RequestBody::Whole(whole) = request_body(Body::new(Full::new(all.slice(1..))), Lane::Small).await.unwrap()
        else {
            panic!("it is small enough")
        };
        assert_eq!(whole, all.slice(1..));
    }

    /// Clients read an answer that is only a head by another rule than an answer with a body.
    #[tokio::test]
    async fn oversized_trailers_only_response_stays_trailers_only() {
        let long = Status::invalid_argument("x".repeat(MAX_FIELDS + 1));
        let given_back = whole(long.into_http(), Lane::Small).await.unwrap_err();
        assert!(http_body::Body::is_end_stream(given_back.body()));
    }

    #[test]
    fn malformed_call_is_refused_with_reason() {
        let field = |known, name: &'static [u8], value: &'static [u8]| MuxField {
            known,
            name: Bytes::from_static(name),
            value: Bytes::from_static(value),
        };
        let refused = |path: &'static [u8], field| {
            let call = MuxCall { path: Bytes::from_static(path), fields: vec![field], ..MuxCall::default() };
            request(call).unwrap_err()
        };
        assert_eq!(refused(b"/a b", field(0, b"x", b"y")), FrameError::Path("/a b".to_owned()));
        assert_eq!(refused(b"/a/B", field(0, b"x y", b"y")), FrameError::Name("x y".to_owned()));
        assert_eq!(refused(b"/a/B", field(0, b"x", b"\n")), FrameError::Value("x".to_owned()));
        assert_eq!(refused(b"/a/B", field(99, b"", b"y")), FrameError::Unknown(99));
        let fields = vec![MuxField::default(); 30_000];
        let call = MuxCall { path: Bytes::from_static(b"/a/B"), fields, ..MuxCall::default() };
        assert_eq!(request(call).unwrap_err(), FrameError::Fields(30_000));
    }

    proptest! {
        /// Any bytes of a peer decode to a call, to an answer or to an error.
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
        fn corrupted_encoding_is_refused_or_harmless(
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
            let mut sent = call(&path, &headers, body.into(), Arrival { hops, ..Arrival::default() }).encode_to_vec();
            let at = at.index(sent.len());
            sent[at] = with;
            if let Ok(call) = MuxCall::decode(&*sent) {
                let _ = request(call);
            }
        }
    }
}
