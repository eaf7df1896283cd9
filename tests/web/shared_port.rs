//! INV-35: a router that shares its port with services still gets the requests that it would get from `axum::serve`.
//!
//! A difference that is not asserted here belongs in the list in `docs/adopting.md`.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use axum::{Router, body::Body, extract::Request, routing::post};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, StatusCode, Version, header};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use outpost::{App, BoxError, Module};
use outpost_testkit::within;
use outpost_tests::{
    ScriptedService,
    cluster::{Setup, TestCluster, connection, nodes},
    library,
    stranger::envelope,
    v1::{Ask, Deed, kinds_client::KindsClient, kinds_server::KindsServer},
};
use prost::Message as _;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tonic_web::GrpcWebLayer;
use tower::Layer as _;

use crate::routers::{ask, fetch_text, send};

struct Work;

#[outpost::service]
impl Work {
    pub async fn run(&self) -> u32 {
        1
    }
}

struct Reports;

#[outpost::service]
impl Reports {
    pub async fn count(&self) -> u32 {
        17
    }

    pub async fn purge(&self) -> u32 {
        0
    }
}

/// Returns the headers in a fixed order, without those that describe the connection or the time.
fn comparable(headers: &HeaderMap) -> BTreeSet<String> {
    let ignored = [header::DATE, header::CONNECTION, header::TRANSFER_ENCODING];
    let compared = headers.iter().filter(|(name, _)| !ignored.contains(name));
    compared.map(|(name, value)| format!("{name}: {value:?}")).collect()
}

/// Describes the request that the router has received.
async fn mirror(request: Request) -> String {
    let (mut head, body) = request.into_parts();
    // HTTP/2 has the host in the URI, from where a node moves it to this header.
    head.headers.remove(header::HOST);
    let size = body.collect().await.ok().map(|body| body.to_bytes().len());
    format!("{} {:?} {size:?} {:?}", head.method, head.uri.path_and_query(), comparable(&head.headers))
}

fn router() -> Router {
    let grpc = GrpcWebLayer::new().layer(KindsServer::new(ScriptedService::default()));
    let refuse = async || {
        tokio::task::yield_now().await;
        StatusCode::UNAUTHORIZED
    };
    Router::new().route_service("/kinds.v1.Kinds/{method}", grpc).route("/refuse", post(refuse)).fallback(mirror)
}

/// Serves one router both under `axum::serve` and in a cluster.
struct Servers {
    axum: SocketAddr,
    /// The node that hosts the router, and one that forwards to it.
    nodes: [SocketAddr; 2],
    _cluster: TestCluster,
    _tasks: JoinSet<std::io::Result<()>>,
}

impl Servers {
    async fn start(setup: Setup) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let axum = listener.local_addr().unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(axum::serve(listener, router()).into_future());
        let app = || {
            App::new("site", "1.0.0")
                .add(Module::web("site", async || Ok::<_, BoxError>(router())).on_one_node())
                .add(Module::service("work", || Work))
                .add(Module::service("reports", || Reports).public_methods(["count"]))
        };
        let mut cluster = setup.start(app).await;
        cluster.add("n2").await;
        cluster.move_module("site", "n2").await;
        let nodes = ["n2", "n1"].map(|node| cluster.node(node).ingress_address());
        Self { axum, nodes, _cluster: cluster, _tasks: tasks }
    }
}

fn requests(version: Version) -> Vec<Request> {
    let mut requests = Vec::new();
    for path in ["/", "/Work", "/Work/", "/Work/run", "/Reports/", "/Reports/2027", "/Reports/purge", "//a/../b?c=%zz"]
    {
        for verb in ["GET", "HEAD", "POST", "OPTIONS", "PROPFIND"] {
            requests.push(ask(verb, path).body(Body::empty()));
        }
    }
    for content_type in ["application/json", "application/proto", "application/connect+json", "application/grpc+json"] {
        requests.push(ask("POST", "/other.v1.Other/Get").header("content-type", content_type).body("{}".into()));
    }
    for (name, value) in [
        ("authorization", "Bearer sk_123"),
        ("idempotency-key", "1"),
        ("outpost-call-id", "not valid"),
        ("grpc-encoding", "brotli"),
        ("content-encoding", "gzip"),
        ("connect-protocol-version", "1"),
        ("x-http-method-override", "DELETE"),
        ("x-forwarded-proto", "https"),
    ] {
        requests.push(ask("POST", "/").header(name, value).body("text".into()));
    }
    requests.push(ask("GET", "/").body("a GET with a body".into()));
    requests.push(ask("PUT", "/").body(vec![0; 5 << 20].into()));
    let preflight = ask("OPTIONS", "/Work/run").header("origin", "https://other.example");
    requests.push(preflight.header("access-control-request-method", "POST").body(Body::empty()));

    let mut protocols = vec!["application/grpc-web+proto"];
    if version == Version::HTTP_2 {
        protocols.push("application/grpc");
    } else {
        // Over HTTP/2, `axum::serve` only accepts 16 KiB of headers.
        requests.push(ask("GET", "/").header("cookie", format!("a={}", "x".repeat(20_000))).body(Body::empty()));
        requests.push(ask("GET", &format!("/?{}", "x".repeat(60_000))).body(Body::empty()));
        requests.push(ask("OPTIONS", "*").body(Body::empty()));
    }
    for protocol in protocols {
        for method in ["Unary", "ServerStream", "Missing"] {
            for deed in [Deed::Unspecified, Deed::Refuse] {
                let message = Ask { text: "hello".to_owned(), deed: deed.into(), count: 2, ..Ask::default() };
                let call = ask("POST", &format!("/kinds.v1.Kinds/{method}")).header("content-type", protocol);
                requests.push(call.header("te", "trailers").body(envelope(0, &message.encode_to_vec()).into()));
            }
        }
    }
    let mut requests: Vec<Request> = requests.into_iter().map(Result::unwrap).collect();
    for request in &mut requests {
        *request.version_mut() = version;
    }
    requests
}

/// Returns everything that a client can tell about the response.
async fn observe(at: SocketAddr, request: Request) -> String {
    let mut tasks = JoinSet::new();
    let (head, body) = within("a response", send(at, request, &mut tasks)).await.into_parts();
    // gRPC clients only accept a status in the headers if these end the stream.
    let is_trailers_only = head.headers.contains_key("grpc-status") && body.is_end_stream();
    let body = within("a body", body.collect()).await.unwrap();
    let trailers = body.trailers().map(comparable);
    format!("{} {:?} {is_trailers_only} {trailers:?} {:?}", head.status, comparable(&head.headers), body.to_bytes())
}

#[tokio::test]
async fn requests_that_no_public_method_takes_get_the_same_response_as_from_axum_serve() {
    let servers = Servers::start(nodes(1)).await;
    let mut differences = Vec::new();
    for version in [Version::HTTP_11, Version::HTTP_2] {
        for at in servers.nodes {
            for (request, same) in requests(version).into_iter().zip(requests(version)) {
                let line = format!("{} {:.40} {version:?}", request.method(), request.uri().to_string());
                let found = observe(at, request).await;
                let expected = observe(servers.axum, same).await;
                if found != expected {
                    differences.push(format!("{line}\n  axum:    {expected:.300}\n  outpost: {found:.300}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));

    let public = ask("POST", "/Reports/count").body(Body::empty()).unwrap();
    assert!(fetch_text(servers.nodes[0], public).await.ends_with(" 17"));
}

#[tokio::test]
async fn http_rule_only_takes_its_own_verb() {
    let site = || Module::web("site", async || Ok::<_, BoxError>(Router::new().fallback(async || "router")));
    let cluster = nodes(1).start(move || library::app(ScriptedService::default()).add(site())).await;
    for (verb, preflight_for, reaches_router) in [
        ("GET", "", false),
        ("HEAD", "", false),
        ("DELETE", "", true),
        ("OPTIONS", "GET", false),
        ("OPTIONS", "DELETE", true),
    ] {
        let request = ask(verb, "/v1/books/17").header("access-control-request-method", preflight_for);
        let response = cluster.http("n1", request.body("").unwrap()).await;
        let is_text = response.headers().get("content-type").is_some_and(|it| it == "text/plain; charset=utf-8");
        assert_eq!(is_text, reaches_router, "{verb} {preflight_for}: {response:?}");
    }
}

#[tokio::test]
async fn grpc_stream_of_a_router_may_pause_for_longer_than_an_upload() {
    let servers = Servers::start(nodes(1).set("ingress.message_timeout", "200ms")).await;
    for at in [servers.axum, servers.nodes[0], servers.nodes[1]] {
        let after_a_pause = stream::once(tokio::time::sleep(Duration::from_millis(600))).map(|()| Ask::default());
        let requests = stream::iter([Ask::default()]).chain(after_a_pause);
        let mut responses = KindsClient::new(connection(at)).bidi(requests).await.unwrap().into_inner();
        for expected in [true, true, false] {
            assert_eq!(within("a response", responses.message()).await.unwrap().is_some(), expected);
        }
    }
}

#[tokio::test]
async fn router_decides_whether_a_client_may_continue() {
    let servers = Servers::start(nodes(1)).await;
    for at in [servers.axum, servers.nodes[0]] {
        for (path, expected) in [("/refuse", "HTTP/1.1 401 Unauthorized"), ("/", "HTTP/1.1 100 Continue")] {
            for size in [4, 1 << 20] {
                let mut stream = BufReader::new(TcpStream::connect(at).await.unwrap());
                let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: {size}");
                stream.write_all(format!("{head}\r\n\r\n").as_bytes()).await.unwrap();
                let mut line = String::new();
                within("a status line", stream.read_line(&mut line)).await.unwrap();
                assert_eq!(line.trim_end(), expected, "{size} bytes to {path}");
            }
        }
    }
}
