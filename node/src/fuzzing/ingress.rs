//! Fuzz targets for the JSON ingress, based on the `Library` test service, which has a field of every type.

use std::{
    collections::BTreeMap,
    future::ready,
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{Uri, Version, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use outpost_call::{
    context::message::{Request, Response},
    host::local::GrpcService,
    link::frame,
    routing::{slot::Slot, table::ServiceTable},
};
use outpost_core::{
    BoxError,
    config::{ByteSize, IngressSettings},
};
use outpost_json::{HttpBody, JsonApi, UnknownNames, parameters};
use outpost_proto::descriptors::decode;
use outpost_server::ingress::{
    calls::{CallPeer, CallRouter, CallerKind},
    intake::Intake,
    json::JsonIngress,
};
use prost_reflect::{DescriptorPool, DynamicMessage};
use tokio::runtime::{Builder, Runtime};
use tonic::{Status, body::Body};

const SERVICE: &str = "library.v1.Library";

static DESCRIPTORS: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut compiler = protox::Compiler::new([concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/proto")])
        .expect("`tests/proto` should exist");
    compiler
        .include_imports(true)
        .open_file("library/v1/library.proto")
        .expect("`library.proto` should compile")
        .encode_file_descriptor_set()
});
static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| decode(&DESCRIPTORS).expect("compiled descriptors should be valid"));
static API: LazyLock<JsonApi> = LazyLock::new(|| JsonApi::new(&services(), decode));

fn services() -> BTreeMap<String, &'static [u8]> {
    [(SERVICE.to_owned(), DESCRIPTORS.as_slice())].into()
}

/// A service that echoes the request bytes.
struct Echo;

impl GrpcService for Echo {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let body = request.into_body().with_trailers(ready(Some(Ok(frame::ok()))));
        ready(Ok(Response::new(Body::new(body)))).boxed()
    }
}

/// Parses fuzz input in a format similar to HTTP/1.1: a method and URL, headers, an empty line, and a body.
fn request(data: &[u8]) -> Option<http::Request<&[u8]>> {
    let end = data.windows(2).position(|pair| pair == b"\n\n").unwrap_or(data.len());
    let mut lines = str::from_utf8(&data[..end]).ok()?.lines();
    let (verb, url) = lines.next()?.split_once(' ')?;
    let head = http::Request::builder().method(verb).uri(url).version(Version::HTTP_2);
    let head =
        lines.filter_map(|line| line.split_once(": ")).fold(head, |head, (name, value)| head.header(name, value));
    head.body(data.get(end + 2..).unwrap_or_default()).ok()
}

/// Serves a request with its body split into frames of `frame_size` bytes. Returns the response head and, if it could
/// be read, the response body.
async fn serve(
    transcoder: &JsonIngress,
    calls: &CallRouter,
    request: &http::Request<&[u8]>,
    frame_size: usize,
) -> (http::response::Parts, Option<Bytes>) {
    let frames =
        request.body().chunks(frame_size).map(|part| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(part))));
    let frames: Vec<_> = frames.collect();
    let body = if frames.is_empty() { Body::empty() } else { Body::new(StreamBody::new(stream::iter(frames))) };
    let (head, body) = transcoder.serve(calls, request.clone().map(|_| body), CallPeer::default()).await.into_parts();
    (head, body.collect().await.map(|whole| whole.to_bytes()).ok())
}

/// Serves the same request with its body in a single frame and in many small frames.
///
/// Checks that both responses are identical, that JSON responses are well-formed, and that no memory reservation is
/// leaked.
pub fn json_ingress(data: &[u8]) {
    static FIXTURE: LazyLock<(JsonIngress, CallRouter, Runtime)> = LazyLock::new(|| {
        let settings = IngressSettings { max_message_size: ByteSize::kibibytes(64), ..IngressSettings::default() };
        let slot = Slot::built_in(SERVICE, Box::new(Echo));
        slot.service.deliveries.load_descriptors(SERVICE, &DESCRIPTORS);
        let mut calls = CallRouter::of(Arc::new(ServiceTable::new([Arc::new(slot)])), CallerKind::Clients);
        calls.intake = Some(Intake::new(&settings));
        let runtime = Builder::new_current_thread().enable_time().build().expect("failed to build runtime");
        (JsonIngress::new(services(), &settings), calls, runtime)
    });
    let (transcoder, calls, runtime) = &*FIXTURE;
    let Some(request) = request(data) else { return };
    let (head, body) = runtime.block_on(serve(transcoder, calls, &request, usize::MAX));
    let (other_head, other_body) = runtime.block_on(serve(transcoder, calls, &request, 3));
    let has_deadline = ["connect-timeout-ms", "grpc-timeout"].iter().any(|name| request.headers().contains_key(*name));
    assert!(
        has_deadline || (head.status, &body) == (other_head.status, &other_body),
        "responses differ: {body:?} != {other_body:?}"
    );
    let is_json = head.headers[header::CONTENT_TYPE] == "application/json"
        && !head.headers.contains_key(header::CONTENT_ENCODING);
    if is_json && !(head.status.is_success() && request.uri().path().starts_with("/v1/scans")) {
        serde_json::from_slice::<serde::de::IgnoredAny>(&body.expect("body should be complete"))
            .expect("body should be valid JSON");
    }
    assert_eq!(calls.intake.as_ref().map(Intake::used), Some(0));
}

/// Transcodes a request using the matching HTTP rule, and returns the gRPC method path and the encoded message.
fn read_by_rule(verb: &str, url: &Uri, data: &[u8]) -> Option<(&'static str, Vec<u8>)> {
    let rule = API.rule(verb, url.path()).ok()?;
    let mut message = Vec::new();
    let body = HttpBody { content_type: String::new(), data };
    API.read_with_rule(rule, UnknownNames::default().into(), url, &body, &mut message).ok()?;
    Some((&rule.method.path, message))
}

/// Transcodes a query string into a message, or returns `None` if the query is rejected.
fn read_query(query: &str) -> Option<Vec<u8>> {
    let (_, message) = read_by_rule("GET", &format!("/v1/books/tags?{query}").parse().ok()?, b"")?;
    Some(message)
}

/// Checks that a parameter in a valid query string changes the decoded message if and only if it refers to a field.
pub fn json_query(data: &[u8]) {
    let Some(query) = str::from_utf8(data).ok().filter(|query| query.len() < 2000 && !query.contains('#')) else {
        return;
    };
    let Some(whole) = read_query(query) else { return };
    let book = POOL.get_message_by_name("library.v1.Book").expect("`Book` should be in the descriptor pool");
    let pairs: Vec<&str> = query.split('&').collect();
    for (index, pair) in pairs.iter().enumerate() {
        let Some((name, _)) = parameters(pair).next() else { continue };
        let name = String::from_utf8_lossy(&name);
        let first = name.split(['.', '[']).next().unwrap_or_default();
        let is_field = book.get_field_by_name(first).or_else(|| book.get_field_by_json_name(first)).is_some();
        let without = read_query(&[&pairs[..index], &pairs[index + 1..]].concat().join("&"))
            .expect("query should remain valid after removing a parameter");
        assert_eq!(without != whole, is_field, "`{pair}`");
    }
}

/// Checks that every request accepted by an HTTP rule is transcoded into valid protobuf, as verified by an independent
/// decoder.
pub fn json_rules(data: &[u8]) {
    let Some(request) = request(data) else { return };
    let Some((path, message)) = read_by_rule(request.method().as_str(), request.uri(), request.body()) else { return };
    let service = POOL.get_service_by_name(SERVICE).expect("service should be in the descriptor pool");
    let method = service
        .methods()
        .find(|method| path.rsplit('/').next() == Some(method.name()))
        .expect("rule should refer to a known method");
    DynamicMessage::decode(method.input(), message.as_slice())
        .expect("message should decode as the method's input type");
}
