//! Tests web modules (axum routers), both on their host and through a forwarding node.

use std::{convert::Infallible, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    body::Body,
    extract::{MatchedPath, Multipart, Path, Request, WebSocketUpgrade},
    response::{AppendHeaders, Redirect, Sse, sse::Event},
    routing::{any, get, post},
};
use futures_util::{SinkExt as _, StreamExt as _, future::join_all, stream};
use http::{HeaderValue, StatusCode, Version, header};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, client::conn, ext::Protocol};
use hyper_util::rt::{TokioExecutor, TokioIo};
use outpost::{App, BoxError, Budget, ConfigSources, Module, web::ConnectionInfo};
use outpost_testkit::{until, within};
use outpost_tests::{
    authority::{Authority, Kind},
    cluster::{Setup, TestCluster, nodes},
    scrape::scrape,
    stranger::H2Client,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    },
};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{Message, client::IntoClientRequest as _, protocol::Role},
};
use tower_http::{compression::CompressionLayer, cors::CorsLayer, set_header::SetResponseHeaderLayer};
use tower_sessions::{MemoryStore, Session, SessionManagerLayer};

use crate::event_streams;

pub(crate) fn router() -> Router {
    let show = async |request: Request| {
        let (head, body) = request.into_parts();
        let fields =
            ["host", "cookie", "origin", "content-type", "grpc-timeout", "outpost-hops", "web-head", "content-length"];
        let fields = fields.map(|name| head.headers.get_all(name).iter().cloned().collect::<Vec<_>>());
        format!("{} {} {fields:?} {}", head.method, head.uri, body.collect().await.unwrap().to_bytes().len())
    };
    let parts = async |mut form: Multipart| {
        let field = form.next_field().await.unwrap().unwrap();
        format!("{:?} {}", field.name().map(str::to_owned), field.bytes().await.unwrap().len())
    };
    let echo = async |upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(async |mut socket| {
            while let Some(Ok(message)) = socket.recv().await
                && socket.send(message).await.is_ok()
            {}
        })
    };
    let events =
        async || Sse::new(stream::iter([Ok::<_, Infallible>(Event::default().data("a"))]).chain(stream::pending()));
    let visits = async |session: Session| {
        let visits = session.get::<u32>("visits").await.unwrap().unwrap_or_default() + 1;
        session.insert("visits", visits).await.unwrap();
        visits.to_string()
    };
    let cookies = AppendHeaders([("set-cookie", "a=b"), ("set-cookie", "c=d"), ("grpc-status", "14")]);
    Router::new()
        .route("/show", any(show))
        .route("/parts", post(parts))
        .route("/orders/{id}", get(async |Path(id): Path<u32>| format!("order {id}")))
        .route("/café", any(show))
        .route("/login", post(async move || (cookies, Redirect::to("/show"))))
        .route("/nothing", get(async || StatusCode::NO_CONTENT))
        .route("/large", get(async || vec![b'x'; 3 << 20]))
        .route(
            "/who",
            get(async |Extension(remote): Extension<ConnectionInfo>| {
                format!("{} {}", remote.address, remote.is_secure)
            }),
        )
        .route("/panic", get(async || -> &str { panic!("panic injected by test") }))
        .route("/echo", get(echo))
        .route(
            "/failing-events",
            get(async || Sse::new(stream::iter([Ok(Event::default().data("a")), Err("no more")]))),
        )
        .route("/events", get(events).post(event_streams::finite))
        .route("/finite-events", any(event_streams::finite))
        .route("/flood", get(event_streams::flood))
        .route("/visits", get(visits))
        .layer(SessionManagerLayer::new(MemoryStore::default()))
        .layer(CompressionLayer::new())
        .layer(CorsLayer::new().allow_origin(http::HeaderValue::from_static("https://partner.example")))
        .layer(SetResponseHeaderLayer::overriding(header::CACHE_CONTROL, HeaderValue::from_static("no-store")))
        .layer(outpost::web::routes(MatchedPath::as_str))
}

pub(crate) fn site() -> Module {
    Module::web("site", async || Ok::<_, BoxError>(router()))
}

pub(crate) fn app(module: Module) -> App {
    App::new("web", "1.0.0").add(module)
}

/// Starts two nodes with the site on `n2`, and returns their addresses.
pub(crate) async fn start(setup: Setup, register: fn(Module) -> Module) -> (TestCluster, [SocketAddr; 2]) {
    let mut cluster =
        setup.set("metrics.listen", "127.0.0.1:0").start(move || app(register(site().on_one_node()))).await;
    cluster.add("n2").await;
    cluster.move_module("site", "n2").await;
    let addresses = ["n1", "n2"].map(|node| cluster.node(node).ingress_address());
    (cluster, addresses)
}

/// Sends a request on a new connection, which is driven by a task in `tasks`.
pub(crate) async fn send(at: SocketAddr, request: Request, tasks: &mut JoinSet<()>) -> http::Response<Incoming> {
    try_send(at, request, tasks).await.unwrap()
}

async fn try_send(
    at: SocketAddr,
    mut request: Request,
    tasks: &mut JoinSet<()>,
) -> hyper::Result<http::Response<Incoming>> {
    let stream = TokioIo::new(TcpStream::connect(at).await.unwrap());
    if request.version() == Version::HTTP_2 {
        let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tasks.spawn(async { drop(connection.await) });
        *request.uri_mut() = format!("http://shop.example{}", request.uri()).parse().unwrap();
        // Make a round trip first, so that the client has received the server's settings.
        sender
            .send_request(http::Request::get("http://shop.example/nothing").body(Body::empty()).unwrap())
            .await
            .unwrap();
        return sender.send_request(request).await;
    }
    let (mut sender, connection) = conn::http1::handshake(stream).await.unwrap();
    tasks.spawn(async { drop(connection.await) });
    request.headers_mut().insert("host", "shop.example".parse().unwrap());
    sender.send_request(request).await
}

pub(crate) fn ask(verb: &str, path: &str) -> http::request::Builder {
    http::Request::builder().method(verb).uri(path)
}

pub(crate) fn plain(path: &str) -> Request {
    ask("GET", path).body(Body::empty()).unwrap()
}

/// Returns a summary of the response: the status, selected headers and the start of the body.
pub(crate) async fn fetch_text(at: SocketAddr, request: Request) -> String {
    let mut tasks = JoinSet::new();
    let (head, body) = within("a response", send(at, request, &mut tasks)).await.into_parts();
    let fields = [
        "content-type",
        "content-length",
        "content-encoding",
        "cache-control",
        "access-control-allow-origin",
        "vary",
        "set-cookie",
        "location",
        "allow",
        "grpc-status",
        "web-status",
    ];
    let fields = fields.map(|name| head.headers.get_all(name).iter().cloned().collect::<Vec<_>>());
    let body = within("a body", body.collect()).await.unwrap().to_bytes();
    format!("{} {fields:?} {} {:.300}", head.status.as_u16(), body.len(), String::from_utf8_lossy(&body))
}

#[tokio::test]
async fn panic_fails_one_request_and_routes_have_metrics() {
    let (cluster, [other, _]) = start(nodes(1), |it| it).await;
    assert!(fetch_text(other, plain("/panic")).await.starts_with("500"));
    for id in 0..3 {
        assert!(fetch_text(other, plain(&format!("/orders/{id}"))).await.starts_with("200"));
    }
    let metrics = scrape(cluster.node("n1")).await;
    assert!(metrics.labels("method").contains("GET /orders/{id}"), "{:?}", metrics.labels("method"));
}

/// curl sends such URLs without percent-encoding them.
#[tokio::test]
async fn non_ascii_urls_work_on_each_node() {
    let (cluster, addresses) = start(nodes(1), |it| it).await;
    for (node, at) in ["n1", "n2"].into_iter().zip(addresses) {
        for (verb, body) in [("GET", ""), ("POST", "text")] {
            let response = fetch_text(at, ask(verb, "/café?q=größe").body(Body::from(body)).unwrap()).await;
            assert!(response.starts_with("200") && response.contains("/café?q=größe"), "{verb} at {node}: {response}");
        }
        let metrics = scrape(cluster.node(node)).await;
        let routes = metrics.labels("method");
        assert!(routes.contains("GET /café") && routes.contains("POST /café"), "{node}: {routes:?}");
    }
}

#[tokio::test]
async fn failed_body_never_appears_complete() {
    let (_cluster, addresses) = start(nodes(1), |it| it).await;
    for at in addresses {
        let mut tasks = JoinSet::new();
        // Over HTTP/1.1, the response headers can be lost along with the body.
        let Ok(response) = try_send(at, plain("/failing-events"), &mut tasks).await else { continue };
        assert_eq!(response.status(), 200);
        assert!(within("a body", response.collect()).await.is_err());
    }
}

#[tokio::test]
async fn get_whose_empty_body_ends_late_is_served() {
    let (_cluster, addresses) = start(nodes(1), |it| it).await;
    for at in addresses {
        let stranger = H2Client::connect(at).await;
        let mut exchange = stranger.begin("GET /orders/7", &[]).await;
        // After this round trip, the node has received the first request's headers but not the end of its body.
        stranger.call("GET /nothing", &[], "").await;
        exchange.finish("");
        assert_eq!(exchange.reply().await.text(), "order 7");
    }
}

#[tokio::test]
async fn client_cannot_call_internal_web_service() {
    let (_cluster, [_, host]) = start(nodes(1), |it| it).await;
    let call =
        ask("POST", "/outpost.web.site/Request").version(Version::HTTP_2).header("content-type", "application/grpc");
    let call = call.header("web-head", "GET 1 10.0.0.1 /who").body(Body::from(vec![0; 5])).unwrap();
    assert_eq!(send(host, call, &mut JoinSet::new()).await.headers()["grpc-status"], "12");
}

#[tokio::test]
async fn moves_fail_no_web_requests() {
    let cluster = nodes(2).start(|| app(site())).await;
    cluster.hosts_of("site", 2).await;
    let addresses = ["n1", "n2"].map(|node| cluster.node(node).ingress_address());
    let load = async |at| {
        loop {
            for request in [plain("/show"), ask("POST", "/show").body(Body::from("text")).unwrap()] {
                let response = fetch_text(at, request).await;
                assert!(response.starts_with("200"), "{response}");
            }
        }
    };
    let moves = async {
        for to in ["n1", "n2", "n1", "n2"] {
            cluster.move_module("site", to).await;
            assert_eq!(cluster.host_of("site").await, to);
        }
    };
    tokio::select! {
        _ = join_all(addresses.map(load)) => {}
        () = moves => {}
    }
}

#[tokio::test]
async fn move_from_every_node_keeps_the_instance_of_its_target() {
    let cluster = nodes(3).start(|| app(site())).await;
    for to in ["n1", "n2", "n3"] {
        cluster.apply("[module.site]\nkind = \"replicated\"\nreplicas = \"every\"").await;
        cluster.hosts_of("site", 3).await;
        let mut socket = socket(cluster.node(to).ingress_address()).await.unwrap();
        cluster.move_module("site", to).await;
        echoes(&mut socket).await;
    }
    let events = cluster.events("site").await;
    assert!(events.iter().all(|(kind, _)| kind != "move-started"), "{events:?}");
}

pub(crate) async fn socket(at: SocketAddr) -> Result<WebSocketStream<TcpStream>, String> {
    let stream = TcpStream::connect(at).await.unwrap();
    let opened = within("a socket", client_async("ws://shop.example/echo", stream)).await;
    opened.map(|(socket, _)| socket).map_err(|error| error.to_string())
}

pub(crate) async fn echoes(socket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>) {
    for size in [1, 200, 300_000] {
        let message = Message::binary(vec![7; size]);
        socket.send(message.clone()).await.unwrap();
        assert!(within("an echo", socket.next()).await.unwrap().unwrap() == message);
    }
}

async fn close_code(socket: &mut WebSocketStream<TcpStream>) -> u16 {
    match within("a close frame", socket.next()).await {
        Some(Ok(Message::Close(Some(frame)))) => frame.code.into(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn websockets_work_everywhere_and_hold_no_permit() {
    let (_cluster, addresses) = start(nodes(1), |it| it.budget(Budget::new().concurrency(1).threads(1))).await;
    let mut tasks = JoinSet::new();
    let mut open = Vec::new();
    for at in addresses {
        let mut socket = socket(at).await.unwrap();
        echoes(&mut socket).await;
        open.push(socket);

        let connect = ask("CONNECT", "/echo").version(Version::HTTP_2).extension(Protocol::from_static("websocket"));
        let connect = connect.header("sec-websocket-version", "13").body(Body::empty()).unwrap();
        let stream = hyper::upgrade::on(send(at, connect, &mut tasks).await).await.unwrap();
        echoes(&mut WebSocketStream::from_raw_socket(TokioIo::new(stream), Role::Client, None).await).await;
    }
}

#[tokio::test]
async fn move_closes_sockets_with_1012() {
    let (cluster, addresses) = start(nodes(1).set("cluster.stream_grace_period", "50ms"), |it| it).await;
    let mut open = Vec::new();
    for at in addresses {
        open.push(socket(at).await.unwrap());
    }
    cluster.move_module("site", "n1").await;
    for mut socket in open {
        assert_eq!(close_code(&mut socket).await, 1012);
    }
}

#[tokio::test]
async fn sockets_have_a_limit_of_their_own_and_a_stop_closes_them_with_1012() {
    let setup = nodes(1).set("ingress.max_sockets", "20").set("ingress.max_connections", "5");
    let mut cluster = setup.set("ingress.client_address_header", "x-forwarded-for").start(|| app(site())).await;
    let at = cluster.node("n1").ingress_address();
    let mut open = Vec::new();
    for (client, seats) in [("10.0.0.1", 18), ("10.0.0.2", 2)] {
        let mut request = "ws://shop.example/echo".into_client_request().unwrap();
        request.headers_mut().insert("x-forwarded-for", HeaderValue::from_static(client));
        let connect = async || client_async(request.clone(), TcpStream::connect(at).await.unwrap()).await;
        for _ in 0..seats {
            open.push(connect().await.unwrap().0);
        }
        assert!(connect().await.unwrap_err().to_string().contains("503"));
    }
    assert!(fetch_text(at, plain("/orders/1")).await.starts_with("200"));
    let (report, codes) = tokio::join!(cluster.stop("n1"), join_all(open.iter_mut().map(close_code)));
    assert_eq!((report.calls_cancelled, codes), (0, vec![1012; 20]));
}

#[tokio::test]
async fn removing_a_client_ca_closes_tls_pages_and_sockets() {
    let removed = Authority::new();
    let authority = Authority::new();
    let server = authority.server_files();
    let files = [
        ("certificate", server.certificate),
        ("key", server.key),
        ("client_ca", authority.write("clients.pem", removed.pem())),
    ];
    let set = |sources: ConfigSources, (key, path): &(_, PathBuf)| {
        sources.set(&format!("ingress.tls.{key}"), path.to_str().unwrap())
    };
    let node = app(site()).start(&files.iter().fold(ConfigSources::on_free_ports(), set)).await.unwrap();
    let (certificate, key) = removed.issue("spiffe://example.org/web", Kind::Good);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let client = ClientConfig::builder_with_provider(outpost_credentials::crypto::provider());
    let client = client.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let client = client.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
    let connector = TlsConnector::from(Arc::new(client));
    let connect = async || {
        let stream = TcpStream::connect(node.ingress_address()).await.unwrap();
        connector.connect("localhost".try_into().unwrap(), stream).await.unwrap()
    };

    let who = async || {
        let mut stream = connect().await;
        stream.write_all(b"GET /who HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await.map(|_| page)
    };
    assert!(within("a page", who()).await.unwrap().ends_with("127.0.0.1 true"));

    let (mut socket, _) = client_async("wss://localhost/echo", connect().await).await.unwrap();
    echoes(&mut socket).await;
    authority.write("clients.pem", authority.pem());
    until("the client to be rejected", async || who().await.map_or(Ok(()), Err)).await;
    // Open calls have a 30-second grace period.
    tokio::time::pause();
    let end = tokio::time::timeout(Duration::from_secs(120), socket.next()).await;
    assert!(matches!(end, Ok(None | Some(Err(_)))), "{end:?}");
}

#[tokio::test]
async fn web_module_whose_requests_would_go_elsewhere_fails_the_start() {
    let other = || Module::web("other", async || Ok::<_, BoxError>(router()));
    for (module, part) in [
        (other(), "module `other` is already mounted there"),
        (other().at("/grpc.health.v1.Health/Check"), "already used by a gRPC service or a `google.api.http` rule"),
        (other().at("admin"), "expected a path prefix"),
        (other().at("/a").cross_origin_routes("callback"), "expected a path prefix"),
        (other().host("shop.example:443"), "without a port"),
        (
            Module::worker("other", async || Ok::<_, BoxError>(())).at("/a"),
            "only be set on a module created with `Module::web`",
        ),
    ] {
        let error = app(site()).add(module).start(&ConfigSources::on_free_ports()).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}
