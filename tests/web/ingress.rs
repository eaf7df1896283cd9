//! Tests the protocols that the ingress serves and its protection against misbehaving clients.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, StatusCode, header, uri::PathAndQuery};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use outpost::{App, BoxError, ConfigSources, Module, Node, StartError, StopReport};
use outpost_testkit::{until, within};
use outpost_tests::{
    CallCounters, ScriptedService, app,
    frames::{ACK, END_HEADERS, END_STREAM, PREFACE, RawConnection, frame, grpc_headers, kind},
    stranger::{GRPC, H2Client, envelope},
    v1::{
        Answer, Ask, Deed, KindsHandle, kinds_client::KindsClient, kinds_server::KindsServer, relay_client::RelayClient,
    },
};
use prost::Message;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::mpsc,
    task::JoinSet,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Request, Response, Status, Streaming,
    codec::CompressionEncoding,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint},
};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};
use tonic_reflection::pb::{v1 as reflection, v1alpha as reflection_alpha};

pub(crate) const UNARY: &str = "POST /kinds.v1.Kinds/Unary";
pub(crate) const JSON: (&str, &str) = ("content-type", "application/json");

/// A running node and the call counters of its service.
pub(crate) struct Fixture {
    pub(crate) node: Node,
    pub(crate) seen: Arc<CallCounters>,
}

impl Fixture {
    pub(crate) async fn new(settings: &[(&str, &str)]) -> Self {
        let obedient = ScriptedService::default();
        let seen = Arc::clone(&obedient.seen);
        Self { node: app(obedient).start(&sources(settings)).await.unwrap(), seen }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.node.ingress_address()
    }

    /// Returns a standard tonic client with its own connection.
    pub(crate) fn client(&self) -> KindsClient<Channel> {
        KindsClient::new(channel(self.address()))
    }
}

pub(crate) fn sources(settings: &[(&str, &str)]) -> ConfigSources {
    settings.iter().fold(ConfigSources::on_free_ports(), |sources, (key, value)| sources.set(key, value))
}

pub(crate) fn channel(address: SocketAddr) -> Channel {
    Endpoint::try_from(format!("http://{address}")).unwrap().connect_lazy()
}

pub(crate) fn ask(deed: Deed) -> Ask {
    Ask { text: "hello".to_owned(), deed: deed.into(), ..Ask::default() }
}

pub(crate) fn sized(bytes: usize) -> Ask {
    Ask { payload: vec![0; bytes], ..ask(Deed::Unspecified) }
}

/// Reads until the peer closes the connection.
async fn closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A reset also counts as a close.
    let _ = within("the node to close a connection", stream.read_to_end(&mut bytes)).await;
    bytes
}

/// Opens a bidirectional stream that returns one response per request until the sender is dropped.
pub(crate) async fn open_call(client: &mut KindsClient<Channel>) -> (mpsc::Sender<Ask>, Streaming<Answer>) {
    let (tx, rx) = mpsc::channel(1);
    let mut responses = client.bidi(ReceiverStream::new(rx)).await.unwrap().into_inner();
    tx.send(ask(Deed::Unspecified)).await.unwrap();
    responses.message().await.unwrap().unwrap();
    (tx, responses)
}

// Connections

#[tokio::test]
async fn connection_without_a_timely_preface_is_closed() {
    let fixture = Fixture::new(&[("ingress.preface_timeout", "200ms")]).await;
    let (mut good_client, _) = RawConnection::connect(fixture.address()).await.unwrap();
    for prefix in [&b""[..], &PREFACE[..12], b"POST /kinds.v1."] {
        let mut stream = TcpStream::connect(fixture.address()).await.unwrap();
        stream.write_all(prefix).await.unwrap();
        closed(&mut stream).await;
        // This connection is also older than the timeout, but it has sent its preface.
        within("a ping response", good_client.ping()).await.expect("an idle connection should stay open");
    }
}

#[tokio::test]
async fn connection_over_the_limit_is_closed_while_all_others_are_busy() {
    let fixture = Fixture::new(&[("ingress.max_connections", "2"), ("ingress.preface_timeout", "60s")]).await;
    let first = open_call(&mut fixture.client()).await;
    let (sender, mut responses) = open_call(&mut fixture.client()).await;
    let mut third = TcpStream::connect(fixture.address()).await.unwrap();
    assert_eq!(closed(&mut third).await, b"", "the connection should be closed without a response");

    drop(first);
    until("a free connection slot", async || {
        RawConnection::connect(fixture.address()).await.map_err(|error| error.to_string())
    })
    .await;
    sender.send(ask(Deed::Unspecified)).await.unwrap();
    responses.message().await.expect("a busy connection should stay open");
}

/// INV-14.
#[tokio::test]
async fn half_sent_requests_do_not_hold_all_connections() {
    let fixture = Fixture::new(&[("ingress.max_connections", "3"), ("ingress.message_timeout", "1h")]).await;
    let (sender, mut responses) = open_call(&mut fixture.client()).await;
    let stranger = H2Client::connect(fixture.address()).await;
    let _started = [stranger.begin(UNARY, &[GRPC]).await, stranger.begin("POST /kinds.v1.Kinds/Bidi", &[GRPC]).await];
    let mut plain = TcpStream::connect(fixture.address()).await.unwrap();
    let head = format!("{UNARY} HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{{");
    plain.write_all(head.as_bytes()).await.unwrap();
    let mut newcomers = Vec::new();
    for _ in 0..2 {
        let endless = || Ask { count: 1, ..ask(Deed::Hang) };
        let call = async || fixture.client().server_stream(endless()).await.map_err(|status| status.to_string());
        newcomers.push(until("a new client to be served", call).await);
    }
    within("the node to close a displaced connection", stranger.connection).await.unwrap();
    closed(&mut plain).await;
    sender.send(ask(Deed::Unspecified)).await.unwrap();
    responses.message().await.expect("a busy connection should stay open");
}

#[tokio::test]
async fn keepalive_timeout_closes_connection() {
    let settings = [("ingress.keepalive_interval", "100ms"), ("ingress.keepalive_timeout", "100ms")];
    let fixture = Fixture::new(&settings).await;
    let (mut silent, _) = RawConnection::connect(fixture.address()).await.unwrap();
    let (mut good_client, _) = RawConnection::connect(fixture.address()).await.unwrap();
    let responding = async {
        loop {
            let ping = good_client.find(|frame| frame.kind == kind::PING && frame.flags == 0).await.expect("open");
            good_client.send(&frame(kind::PING, ACK, 0, &ping.payload)).await.expect("open");
        }
    };
    tokio::select! {
        () = responding => {}
        _ = within("the node to close a dead connection", silent.closed()) => {}
    }
    good_client.ping().await.expect("a client that responds to pings should stay connected");
}

// TLS

/// A certificate for `localhost` in a directory that is removed on drop.
struct CertificateFiles {
    directory: PathBuf,
    certificate: String,
}

impl CertificateFiles {
    fn new(name: &str) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let this = Self { directory, certificate: made.cert.pem() };
        fs::write(this.certificate(), &this.certificate).unwrap();
        fs::write(this.key(), made.signing_key.serialize_pem()).unwrap();
        this
    }

    fn certificate(&self) -> PathBuf {
        self.directory.join("certificate.pem")
    }

    fn key(&self) -> PathBuf {
        self.directory.join("key.pem")
    }

    fn sources(&self) -> ConfigSources {
        let [certificate, key] = [self.certificate(), self.key()].map(|path| path.display().to_string());
        sources(&[("ingress.tls.certificate", &certificate), ("ingress.tls.key", &key)])
    }

    fn channel(&self, address: SocketAddr) -> Channel {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.certificate));
        let endpoint = Endpoint::try_from(format!("https://localhost:{}", address.port())).unwrap();
        endpoint.tls_config(tls).unwrap().connect_lazy()
    }
}

impl Drop for CertificateFiles {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

#[tokio::test]
async fn tls_clients_are_served_and_unfinished_handshakes_closed() {
    let certified = CertificateFiles::new("tls");
    let sources = certified.sources().set("ingress.handshake_timeout", "200ms").set("ingress.preface_timeout", "60s");
    let node = app(ScriptedService::default()).start(&sources).await.unwrap();
    let mut client = KindsClient::new(certified.channel(node.ingress_address()));
    client.unary(ask(Deed::Unspecified)).await.expect("a call over TLS");
    assert!(node.describe().node.unwrap().tls);

    // Send either nothing, or the start of a 256-byte TLS record that is never completed.
    for prefix in [&b""[..], &[22, 3, 1, 1, 0, 1]] {
        let mut stream = TcpStream::connect(node.ingress_address()).await.unwrap();
        stream.write_all(prefix).await.unwrap();
        closed(&mut stream).await;
    }
    client.unary(ask(Deed::Unspecified)).await.expect("the well-behaved connection should stay open");
}

#[tokio::test]
async fn plaintext_client_is_refused_by_tls_ingress() {
    let certified = CertificateFiles::new("plain");
    let node = app(ScriptedService::default()).start(&certified.sources()).await.unwrap();
    let status = KindsClient::new(channel(node.ingress_address())).unary(ask(Deed::Unspecified)).await.unwrap_err();
    assert_ne!(status.code(), Code::Ok, "{status:?}");
}

#[tokio::test]
async fn unusable_tls_certificate_or_key_is_named() {
    let certified = CertificateFiles::new("fits");
    let other = CertificateFiles::new("other");
    let start = async |certificate: PathBuf, key: PathBuf| {
        let [certificate, key] = [certificate, key].map(|path| path.display().to_string());
        let sources = sources(&[("ingress.tls.certificate", &certificate), ("ingress.tls.key", &key)]);
        let error = app(ScriptedService::default()).start(&sources).await.unwrap_err();
        assert!(matches!(error, StartError::Trust(_)), "{error:?}");
        error.to_string()
    };
    let absent = certified.directory.join("absent.pem");
    let text = start(absent.clone(), certified.key()).await;
    assert!(text.contains("`ingress.tls.certificate`") && text.contains(absent.to_str().unwrap()), "{text}");
    let text = start(certified.certificate(), absent.clone()).await;
    assert!(text.contains("`ingress.tls.key`") && text.contains(absent.to_str().unwrap()), "{text}");
    // Both files exist, but they are swapped.
    let text = start(certified.key(), certified.certificate()).await;
    assert!(text.contains("`ingress.tls.certificate`"), "{text}");
    let text = start(certified.certificate(), other.key()).await;
    assert!(text.contains(certified.certificate().to_str().unwrap()), "{text}");
    assert!(text.contains(other.key().to_str().unwrap()), "{text}");
}

// Limits

#[tokio::test]
async fn concurrent_streams_are_limited_and_limit_is_announced() {
    const MAX_CONCURRENT_STREAMS: u16 = 3;
    const REFUSED_STREAM: u32 = 7;
    let fixture = Fixture::new(&[("ingress.max_concurrent_streams", "2")]).await;
    let (mut raw, settings) = RawConnection::connect(fixture.address()).await.unwrap();
    assert_eq!(settings.setting(MAX_CONCURRENT_STREAMS), Some(2), "{settings:?}");

    for stream in [1, 3, 5] {
        let headers = grpc_headers("/kinds.v1.Kinds/ClientStream");
        raw.send(&frame(kind::HEADERS, END_HEADERS, stream, &headers)).await.unwrap();
    }
    let refused = within("a rejection", raw.find(|frame| frame.kind == kind::RST_STREAM)).await.unwrap();
    assert_eq!((refused.stream, refused.error_code()), (5, Some(REFUSED_STREAM)));
    fixture.seen.running(2).await;
    raw.send(&frame(kind::DATA, END_STREAM, 1, &[])).await.unwrap();
    within("a response", raw.find(|frame| frame.stream == 1 && frame.flags & END_STREAM != 0)).await.unwrap();
    raw.send(&frame(kind::HEADERS, END_HEADERS, 7, &grpc_headers("/kinds.v1.Kinds/ClientStream"))).await.unwrap();
    fixture.seen.running(2).await;

    // A standard client queues its calls once it has received the limit.
    let mut client = fixture.client();
    client.unary(ask(Deed::Unspecified)).await.unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..10 {
        let mut client = client.clone();
        calls.spawn(async move { client.unary(ask(Deed::Unspecified)).await });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap().unwrap();
    }
}

#[tokio::test]
async fn oversized_headers_fail_only_their_call() {
    let fixture = Fixture::new(&[("ingress.max_header_list_size", "16KiB")]).await;
    let mut client = fixture.client();
    let (tx, mut responses) = open_call(&mut client).await;
    let with_header = |bytes: usize| {
        let mut request = Request::new(ask(Deed::Unspecified));
        request.metadata_mut().insert("big", "x".repeat(bytes).parse().unwrap());
        request
    };
    client.unary(with_header(15 << 10)).await.expect("below the limit");
    for bytes in [16 << 10, 70_000, 200_000] {
        let status = within("a rejection", client.unary(with_header(bytes))).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
        assert_eq!(status.metadata().get("outpost-reason").unwrap(), "headers-too-large", "{status:?}");
        assert!(status.message().contains("ingress.max_header_list_size"), "{status:?}");
        tx.send(ask(Deed::Unspecified)).await.unwrap();
        let response = responses.message().await.expect("the other call on the connection should be unaffected");
        assert_eq!(response.unwrap().text, "hello");
    }
    fixture.seen.running(1).await;

    let request = post("application/grpc-web").header("big", "x".repeat(70_000));
    let (status, headers, body) = http(fixture.address(), http::Version::HTTP_11, request, framed(&sized(0))).await;
    assert_eq!(web_code(&headers, &body), Some(Code::ResourceExhausted), "{status}");
}

/// Some proxies forward the reset and drop the response that preceded it.
#[tokio::test]
async fn early_response_does_not_reset_upload() {
    let fixture = Fixture::new(&[]).await;
    let (mut raw, _) = RawConnection::connect(fixture.address()).await.unwrap();
    for (stream, path) in [(1, "/kinds.v1.Kinds/ClientStream"), (3, "/nowhere.v1.Nobody/Upload")] {
        raw.send(&frame(kind::HEADERS, END_HEADERS, stream, &grpc_headers(path))).await.unwrap();
        raw.send(&frame(kind::DATA, 0, stream, &framed(&ask(Deed::Refuse)))).await.unwrap();
        within("a rejection", raw.find(|frame| frame.stream == stream && frame.flags & END_STREAM != 0)).await.unwrap();
        raw.send(&frame(kind::DATA, 0, stream, &framed(&sized(1000)))).await.unwrap();
        raw.send(&frame(kind::DATA, END_STREAM, stream, &[])).await.unwrap();
        raw.send(&frame(kind::PING, 0, 0, &[0; 8])).await.unwrap();
        let next = raw.find(|frame| frame.kind == kind::RST_STREAM || (frame.kind, frame.flags) == (kind::PING, ACK));
        assert_eq!(within("the ping response", next).await.unwrap().kind, kind::PING, "{path}");
    }
}

#[tokio::test]
async fn endless_upload_is_reset_after_response() {
    let fixture = Fixture::new(&[]).await;
    let (mut raw, _) = RawConnection::connect(fixture.address()).await.unwrap();
    raw.send(&frame(kind::HEADERS, END_HEADERS, 1, &grpc_headers("/nowhere.v1.Nobody/Upload"))).await.unwrap();
    let reset = within("a reset", raw.find(|frame| frame.kind == kind::RST_STREAM)).await.unwrap();
    assert_eq!((reset.stream, reset.error_code()), (1, Some(0)), "the reason is NO_ERROR");
}

/// Without `connection: close`, the client would send its next call on a connection that is closing.
#[tokio::test]
async fn early_http1_response_sets_connection_close() {
    let fixture = Fixture::new(&[]).await;
    let mut stream = TcpStream::connect(fixture.address()).await.unwrap();
    let head = "POST /nowhere.v1.Nobody/Upload HTTP/1.1\r\nhost: node\r\ncontent-type: application/grpc-web\r\n\
                content-length: 100000\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let response = String::from_utf8(closed(&mut stream).await).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n") && response.contains("\r\ngrpc-status: 12\r\n"), "{response}");
    assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
}

/// nginx rejects response headers larger than 4,000 bytes.
#[tokio::test]
async fn long_errors_are_sent_as_trailers() {
    let fixture = Fixture::new(&[]).await;
    for (length, in_headers) in [(100, true), (5_000, false)] {
        let (mut raw, _) = RawConnection::connect(fixture.address()).await.unwrap();
        let refuse = Ask { text: "x".repeat(length), ..ask(Deed::Refuse) };
        raw.send(&frame(kind::HEADERS, END_HEADERS, 1, &grpc_headers("/kinds.v1.Kinds/Unary"))).await.unwrap();
        raw.send(&frame(kind::DATA, END_STREAM, 1, &framed(&refuse))).await.unwrap();
        let headers = within("the headers", raw.find(|frame| frame.kind == kind::HEADERS)).await.unwrap();
        assert_eq!(headers.flags & END_STREAM != 0, in_headers, "{length} bytes");
        assert!(headers.payload.len() < 1_000, "{length} bytes");

        let status = fixture.client().unary(refuse.clone()).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, &*refuse.text));
        let call = post("application/grpc");
        let (_, headers, _) = http(fixture.address(), http::Version::HTTP_2, call, framed(&refuse)).await;
        assert!(
            in_headers || !headers.contains_key(header::CONTENT_LENGTH),
            "nginx would expect no trailers: {headers:?}"
        );
    }
}

#[tokio::test]
async fn max_connection_age_is_enforced() {
    let settings = [("ingress.max_connection_age", "100ms"), ("ingress.max_connection_age_grace", "500ms")];
    let fixture = Fixture::new(&settings).await;
    let (mut raw, _) = RawConnection::connect(fixture.address()).await.unwrap();
    within("a GOAWAY frame", raw.find(|frame| frame.kind == kind::GOAWAY)).await.unwrap();
    within("the connection to close", async { while raw.next().await.is_ok() {} }).await;

    let (_asks, mut responses) = open_call(&mut fixture.client()).await;
    let status = within("the grace period to expire", responses.message()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "unknown", "{status:?}");
    fixture.client().unary(ask(Deed::Unspecified)).await.expect("the node serves new connections");
}

#[tokio::test]
async fn message_size_limit_can_be_raised() {
    let fixture = Fixture::new(&[]).await;
    let status = fixture.client().unary(sized(5 << 20)).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    let mut packing = fixture.client().send_compressed(CompressionEncoding::Gzip);
    let status = packing.unary(sized(5 << 20)).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "the limit applies after decompression: {status:?}");

    let fixture = Fixture::new(&[("ingress.max_message_size", "8MiB")]).await;
    let mut client = fixture.client().max_decoding_message_size(8 << 20);
    assert_eq!(client.unary(sized(5 << 20)).await.unwrap().get_ref().payload.len(), 5 << 20);
    let status = client.unary(sized(9 << 20)).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
}

#[tokio::test]
async fn compressed_requests_are_read() {
    let fixture = Fixture::new(&[]).await;
    for encoding in [CompressionEncoding::Gzip, CompressionEncoding::Zstd] {
        let mut client = fixture.client().send_compressed(encoding);
        let response = client.unary(sized(100_000)).await.unwrap_or_else(|status| panic!("{encoding:?}: {status:?}"));
        assert_eq!(response.get_ref().payload.len(), 100_000);
    }
}

#[tokio::test]
async fn server_encoding_options_are_respected() {
    async fn start(rule: fn(KindsServer<ScriptedService>) -> KindsServer<ScriptedService>) -> Node {
        let server = move || std::future::ready(Ok::<_, BoxError>(rule(KindsServer::new(ScriptedService::default()))));
        App::new("kinds", "1").add(Module::new("kinds", server).public()).start(&sources(&[])).await.unwrap()
    }
    let client = |node: &Node| KindsClient::new(channel(node.ingress_address()));

    let node = start(|server| server.send_compressed(CompressionEncoding::Gzip)).await;
    let response = client(&node).accept_compressed(CompressionEncoding::Gzip).unary(sized(1000)).await.unwrap();
    assert_eq!(response.metadata().get("grpc-encoding").unwrap(), "gzip");
    assert!(!client(&node).unary(sized(1000)).await.unwrap().metadata().contains_key("grpc-encoding"));

    let node = start(|server| server.max_encoding_message_size(500)).await;
    client(&node).unary(sized(100)).await.unwrap();
    assert_eq!(client(&node).unary(sized(1000)).await.unwrap_err().code(), Code::OutOfRange);
}

// Invalid requests

async fn call(address: SocketAddr, path: &'static str) -> Status {
    let mut grpc = tonic::client::Grpc::new(channel(address));
    grpc.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<Ask, Answer>::default();
    grpc.unary(Request::new(ask(Deed::Unspecified)), PathAndQuery::from_static(path), codec).await.unwrap_err()
}

#[tokio::test]
async fn unknown_service_or_method_is_unimplemented() {
    let fixture = Fixture::new(&[]).await;
    for (path, named) in [
        ("/nowhere.v1.Nobody/Unary", "`nowhere.v1.Nobody`"),
        ("/kinds.v1.Kinds/Nothing", ""), // generated by tonic
        ("/kinds.v1.Kinds", "`/kinds.v1.Kinds`"),
        ("/kinds.v1.Kinds/", "`/kinds.v1.Kinds/`"),
        ("/kinds.v1.Kinds/Unary/more", "`/kinds.v1.Kinds/Unary/more`"),
        ("//Unary", ""),
        ("/", "`/`"),
    ] {
        let status = call(fixture.address(), path).await;
        assert_eq!(status.code(), Code::Unimplemented, "{path}: {status:?}");
        assert!(status.message().contains(named), "{path}: {status:?}");
    }
}

/// Sends a request with a plain HTTP client and collects the response.
pub(crate) async fn http(
    address: SocketAddr,
    version: http::Version,
    request: http::request::Builder,
    body: impl Into<Bytes>,
) -> (StatusCode, HeaderMap, Bytes) {
    let mut request = request.version(version).body(Full::new(body.into())).unwrap();
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let mut connection = JoinSet::new();
    let response = if version == http::Version::HTTP_2 {
        let path = format!("http://{address}{}", request.uri());
        *request.uri_mut() = path.parse().unwrap();
        let (mut send, driven) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        connection.spawn(driven);
        within("a response", send.send_request(request)).await.unwrap()
    } else {
        request.headers_mut().insert(header::HOST, address.to_string().parse().unwrap());
        let (mut send, driven) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        connection.spawn(driven);
        within("a response", send.send_request(request)).await.unwrap()
    };
    let (head, body) = response.into_parts();
    let body = within("the body", body.collect()).await.unwrap().to_bytes();
    (head.status, head.headers, body)
}

pub(crate) fn post(content_type: &str) -> http::request::Builder {
    http::Request::post("/kinds.v1.Kinds/Unary").header(header::CONTENT_TYPE, content_type)
}

#[tokio::test]
async fn non_grpc_request_gets_http_status_415() {
    use http::Version;

    let fixture = Fixture::new(&[("ingress.json", "false")]).await;
    for (version, request) in [
        (Version::HTTP_2, post("application/json")),
        (Version::HTTP_2, http::Request::post("/kinds.v1.Kinds/Unary")),
        (Version::HTTP_2, http::Request::get("/")),
        (Version::HTTP_11, http::Request::get("/")),
        (Version::HTTP_11, http::Request::options("/kinds.v1.Kinds/Unary")),
        (Version::HTTP_11, post("application/json")),
        (Version::HTTP_11, post("application/grpc")), // gRPC needs HTTP/2 trailers
        (Version::HTTP_11, post("application/grpc-web+json")),
        (Version::HTTP_2, post("application/grpc-web-text+json")),
    ] {
        let what = format!("{version:?}, {request:?}");
        let (status, headers, text) = http(fixture.address(), version, request, "{}").await;
        assert_eq!(status, StatusCode::UNSUPPORTED_MEDIA_TYPE, "{what}");
        assert!(!headers.contains_key("grpc-status"), "{what}: {headers:?}");
        assert!(text.starts_with(b"This is a gRPC server"), "{what}: {text:?}");
    }
    fixture.seen.running(0).await;
}

// gRPC-Web

const TRAILERS: u8 = 0x80;

/// A length-prefixed message.
pub(crate) fn framed(message: &impl Message) -> Vec<u8> {
    envelope(0, &message.encode_to_vec())
}

/// Splits a gRPC-Web body into the flags byte and payload of each frame.
pub(crate) fn frames(mut body: &[u8]) -> Vec<(u8, Vec<u8>)> {
    let mut frames = Vec::new();
    while let [first, a, b, c, d, rest @ ..] = body {
        let (payload, rest) = rest.split_at(u32::from_be_bytes([*a, *b, *c, *d]) as usize);
        frames.push((*first, payload.to_vec()));
        body = rest;
    }
    assert!(body.is_empty(), "incomplete frame: {body:?}");
    frames
}

/// Decodes the message of a successful gRPC-Web response.
fn web_response<T: Message + Default>(body: &[u8]) -> T {
    let frames = frames(body);
    let [(0, message), (TRAILERS, trailers)] = frames.as_slice() else { panic!("{frames:?}") };
    let trailers = String::from_utf8_lossy(trailers).to_lowercase().replace(": ", ":");
    assert!(trailers.contains("grpc-status:0"), "{trailers}");
    T::decode(message.as_slice()).unwrap()
}

/// Returns the status code of a gRPC-Web response, from either the headers or the trailers frame.
pub(crate) fn web_code(headers: &HeaderMap, body: &[u8]) -> Option<Code> {
    let trailers = frames(body).into_iter().find(|(first, _)| *first == TRAILERS).map(|(_, text)| text);
    let trailers = String::from_utf8_lossy(&trailers.unwrap_or_default()).to_lowercase();
    let in_body = trailers.lines().find_map(|line| Some(line.strip_prefix("grpc-status:")?.trim().to_owned()));
    let code = headers.get("grpc-status").map(|code| code.to_str().unwrap().to_owned()).or(in_body)?;
    Some(Code::from_bytes(code.as_bytes()))
}

pub(crate) fn assert_web_response(body: &[u8]) {
    assert_eq!(web_response::<Answer>(body).text, "hello");
}

// Built-in services

fn about(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

#[tokio::test]
async fn health_covers_every_service_and_reports_the_stop() {
    let fixture = Fixture::new(&[]).await;
    let mut health = HealthClient::new(channel(fixture.address()));
    let mut watches = Vec::new();
    for service in ["", "kinds.v1.Kinds", "kinds.v1.Relay", "grpc.health.v1.Health"] {
        let response = health.check(about(service)).await.unwrap_or_else(|status| panic!("`{service}`: {status:?}"));
        assert_eq!(response.get_ref().status(), ServingStatus::Serving, "{service}");
        let mut watch = health.watch(about(service)).await.unwrap().into_inner();
        assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::Serving, "{service}");
        watches.push((service, watch));
    }
    let status = health.check(about("nowhere.v1.Nobody")).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound, "{status:?}");
    let mut unknown = health.watch(about("nowhere.v1.Nobody")).await.unwrap().into_inner();
    assert_eq!(unknown.message().await.unwrap().unwrap().status(), ServingStatus::ServiceUnknown);
    assert!(unknown.message().now_or_never().is_none(), "the stream stays open");

    // An open call keeps the node running until the watchers have been notified.
    let (tx, _responses) = open_call(&mut fixture.client()).await;
    let mut stopping = JoinSet::new();
    stopping.spawn(fixture.node.stop());
    for (service, watch) in &mut watches {
        let reason = format!("a status update for `{service}`");
        let news = within(&reason, watch.message()).await.unwrap().expect("the watch should stay open");
        assert_eq!(news.status(), ServingStatus::NotServing, "{service}");
    }
    drop(tx);
    // The watches are still open, but they must not delay shutdown.
    let stopped = within("the stop", stopping.join_next()).await.unwrap().unwrap();
    assert_eq!(stopped, StopReport::default());
}

#[tokio::test]
async fn health_reports_the_stop_for_reflection_services() {
    for service in ["grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection"] {
        let fixture = Fixture::new(&[]).await;
        let mut health = HealthClient::new(channel(fixture.address()));
        let mut overall = health.watch(about("")).await.unwrap().into_inner();
        let mut watch = health.watch(about(service)).await.unwrap().into_inner();
        assert_eq!(overall.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
        assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::Serving, "{service}");
        let mut stopping = JoinSet::new();
        stopping.spawn(fixture.node.stop());
        assert_eq!(overall.message().await.unwrap().unwrap().status(), ServingStatus::NotServing);
        // Without a status update, the watch would only see the stream end at shutdown.
        let news =
            within("a status update", watch.message()).await.unwrap_or_else(|status| panic!("`{service}`: {status:?}"));
        assert_eq!(news.expect("the watch should stay open").status(), ServingStatus::NotServing, "{service}");
    }
}

/// Lists the services and their descriptor files using the given version of the reflection protocol.
macro_rules! reflect {
    ($module:ident, $address:expr) => {{
        use $module::{server_reflection_request::MessageRequest, server_reflection_response::MessageResponse};
        let mut client = $module::server_reflection_client::ServerReflectionClient::new(channel($address));
        let mut ask = async |request| {
            let request = $module::ServerReflectionRequest { host: String::new(), message_request: Some(request) };
            let mut responses = client.server_reflection_info(tokio_stream::once(request)).await?.into_inner();
            Ok::<_, Status>(responses.message().await?.expect("a message").message_response.expect("a response"))
        };
        match ask(MessageRequest::ListServices(String::new())).await {
            Err(status) => Err(status),
            Ok(MessageResponse::ListServicesResponse(list)) => {
                let mut described = Vec::new();
                for service in list.service {
                    let files = match ask(MessageRequest::FileContainingSymbol(service.name.clone())).await {
                        Ok(MessageResponse::FileDescriptorResponse(files)) => files.file_descriptor_proto,
                        other => panic!("{}: {other:?}", service.name),
                    };
                    described.push((service.name, files));
                }
                described.sort();
                Ok(described)
            }
            Ok(other) => panic!("{other:?}"),
        }
    }};
}

/// Service names with their encoded descriptor files.
type ServiceFiles = Vec<(String, Vec<Vec<u8>>)>;

fn assert_reflected(services: ServiceFiles, own: &str) {
    let names: Vec<&str> = services.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["grpc.health.v1.Health", own, "kinds.v1.Kinds", "kinds.v1.Relay"]);
    let (_, files) = services.iter().find(|(name, _)| name == "kinds.v1.Kinds").unwrap();
    let file = prost_types::FileDescriptorProto::decode(files[0].as_slice()).unwrap();
    let kinds = file.service.iter().find(|service| service.name() == "Kinds").unwrap();
    let methods: Vec<&str> = kinds.method.iter().map(|method| method.name()).collect();
    assert_eq!(methods, ["Unary", "ServerStream", "ClientStream", "Bidi"]);
}

#[tokio::test]
async fn reflection_lists_and_describes_every_service() {
    let fixture = Fixture::new(&[]).await;
    let services: Result<_, Status> = reflect!(reflection, fixture.address());
    assert_reflected(services.unwrap(), "grpc.reflection.v1.ServerReflection");
}

#[tokio::test]
async fn reflection_v1alpha_lists_and_describes_every_service() {
    let fixture = Fixture::new(&[]).await;
    let services: Result<_, Status> = reflect!(reflection_alpha, fixture.address());
    assert_reflected(services.unwrap(), "grpc.reflection.v1alpha.ServerReflection");
}

#[tokio::test]
async fn reflection_can_be_turned_off() {
    let fixture = Fixture::new(&[("ingress.reflection", "false")]).await;
    let services: Result<ServiceFiles, Status> = reflect!(reflection, fixture.address());
    assert_eq!(services.unwrap_err().code(), Code::Unimplemented);
    let services: Result<ServiceFiles, Status> = reflect!(reflection_alpha, fixture.address());
    assert_eq!(services.unwrap_err().code(), Code::Unimplemented);
    let mut health = HealthClient::new(channel(fixture.address()));
    let status = health.check(about("grpc.reflection.v1.ServerReflection")).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
}

// Caller information

#[tokio::test]
async fn module_sees_the_address_of_an_external_caller() {
    let certified = CertificateFiles::new("caller");
    for tls in [false, true] {
        let sources = if tls { certified.sources() } else { ConfigSources::on_free_ports() };
        let node = app(ScriptedService::default()).start(&sources).await.unwrap();
        let who = || Ask { deed: Deed::TellCaller.into(), ..Ask::default() };
        let outside = match tls {
            true => certified.channel(node.ingress_address()),
            false => channel(node.ingress_address()),
        };
        let heard = async |response: Result<Response<Answer>, Status>| response.unwrap().into_inner().text;
        assert_eq!(heard(KindsClient::new(outside.clone()).unary(who()).await).await, "127.0.0.1");
        let relayed = heard(RelayClient::new(outside).unary(who()).await).await;
        assert_eq!(relayed, "none", "the immediate caller is a module in this process");
        assert_eq!(heard(KindsClient::new(node.channel()).unary(who()).await).await, "none");
        let handle: KindsHandle = node.handle().unwrap();
        assert_eq!(heard(handle.unary(who()).await).await, "none");
    }
}
