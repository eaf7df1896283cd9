//! Web modules: a router of axum at the ingress, on its host and by way of another node.

use std::{convert::Infallible, net::SocketAddr};

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{MatchedPath, Multipart, Path, Request, WebSocketUpgrade},
    response::{AppendHeaders, Redirect, Sse, sse::Event},
    routing::{any, get, post},
};
use futures_util::{SinkExt as _, StreamExt as _, future::join_all, stream};
use http::{StatusCode, Version};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, client::conn, ext::Protocol};
use hyper_util::rt::{TokioExecutor, TokioIo};
use outpost::{App, BoxError, Budget, Module, Sources, web::Remote};
use outpost_testkit::within;
use outpost_tests::{
    cluster::{Setup, TestCluster, nodes},
    scrape::scrape,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{Message, protocol::Role},
};

fn router() -> Router {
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
    let cookies = AppendHeaders([("set-cookie", "a=b"), ("set-cookie", "c=d"), ("grpc-status", "14")]);
    Router::new()
        .route("/show", any(show))
        .route("/parts", post(parts))
        .route("/orders/{id}", get(async |Path(id): Path<u32>| format!("order {id}")))
        .route("/login", post(async move || (cookies, Redirect::to("/show"))))
        .route("/nothing", get(async || StatusCode::NO_CONTENT))
        .route("/large", get(async || vec![b'x'; 3 << 20]))
        .route("/who", get(async |Extension(remote): Extension<Remote>| remote.address.to_string()))
        .route("/panic", get(async || -> &str { panic!("as the test has asked") }))
        .route("/echo", get(echo))
        .route("/events", get(events))
        .layer(outpost::web::routes(MatchedPath::as_str))
}

fn site() -> Module {
    Module::web("site", async || Ok::<_, BoxError>(router()))
}

fn app(module: Module) -> App {
    App::new("web", "1.0.0").add(module)
}

/// Starts two nodes, of which n2 hosts the site. Returns their addresses.
async fn start(setup: Setup, register: fn(Module) -> Module) -> (TestCluster, [SocketAddr; 2]) {
    let mut cluster =
        setup.set("metrics.listen", "127.0.0.1:0").start(move || app(register(site().on_one_node()))).await;
    cluster.add("n2").await;
    cluster.move_module("site", "n2").await;
    let addresses = ["n1", "n2"].map(|node| cluster.node(node).ingress_address());
    (cluster, addresses)
}

/// Sends a request on a new connection, which lives in `tasks`.
async fn send(at: SocketAddr, mut request: Request, tasks: &mut JoinSet<()>) -> http::Response<Incoming> {
    let stream = TokioIo::new(TcpStream::connect(at).await.unwrap());
    if request.version() == Version::HTTP_2 {
        let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tasks.spawn(async { drop(connection.await) });
        *request.uri_mut() = format!("http://shop.example{}", request.uri()).parse().unwrap();
        // By its answer, the client knows the server's settings.
        sender
            .send_request(http::Request::get("http://shop.example/nothing").body(Body::empty()).unwrap())
            .await
            .unwrap();
        return sender.send_request(request).await.unwrap();
    }
    let (mut sender, connection) = conn::http1::handshake(stream).await.unwrap();
    tasks.spawn(async { drop(connection.await) });
    request.headers_mut().insert("host", "shop.example".parse().unwrap());
    sender.send_request(request).await.unwrap()
}

fn ask(verb: &str, path: &str) -> http::request::Builder {
    http::Request::builder().method(verb).uri(path)
}

fn plain(path: &str) -> Request {
    ask("GET", path).body(Body::empty()).unwrap()
}

/// Returns all that a client sees of an answer, and the beginning of its body.
async fn answer(at: SocketAddr, request: Request) -> String {
    let mut tasks = JoinSet::new();
    let (head, body) = within("an answer", send(at, request, &mut tasks)).await.into_parts();
    let fields = ["content-type", "content-length", "set-cookie", "location", "allow", "grpc-status", "web-status"];
    let fields = fields.map(|name| head.headers.get_all(name).iter().cloned().collect::<Vec<_>>());
    let body = within("a body", body.collect()).await.unwrap().to_bytes();
    format!("{} {fields:?} {} {:.300}", head.status.as_u16(), body.len(), String::from_utf8_lossy(&body))
}

fn requests() -> Vec<Request> {
    let form =
        format!("--b\r\ncontent-disposition: form-data; name=\"file\"\r\n\r\n{}\r\n--b--\r\n", "x".repeat(1 << 20));
    let chunks = stream::repeat(Ok::<_, Infallible>(Bytes::from(vec![0; 50_000]))).take(200);
    let forged = ask("PUT", "/show").header("grpc-timeout", "1n").header("outpost-hops", "9").header("web-head", "x");
    let requests = [
        ask("GET", "/show?a=%20b")
            .header("cookie", "a=b")
            .header("origin", "https://other.example")
            .body(Body::empty()),
        forged.header("content-type", "text/plain").body(Body::from("text")),
        ask("POST", "/show").body(Body::from_stream(chunks)),
        ask("POST", "/parts").header("content-type", "multipart/form-data; boundary=b").body(Body::from(form)),
        ask("POST", "/login").body(Body::empty()),
        ask("HEAD", "/orders/7").body(Body::empty()),
        ask("DELETE", "/orders/7").body(Body::empty()),
    ];
    let paths = ["/orders/7", "/orders/x", "/nothing", "/large", "/missing", "/echo"];
    requests.into_iter().map(Result::unwrap).chain(paths.map(plain)).collect()
}

#[tokio::test]
async fn router_answers_as_it_does_behind_axum_serve_by_each_protocol_and_node() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bare = listener.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(axum::serve(listener, router()).into_future());
    let (_cluster, addresses) = start(nodes(1), |it| it).await;
    for at in addresses {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            for (mut request, mut same) in requests().into_iter().zip(requests()) {
                *request.version_mut() = version;
                *same.version_mut() = version;
                let asked = format!("{} {} by {version:?}", request.method(), request.uri());
                // By HTTP/2, only a node gives the router the form of HTTP/1.1.
                if ["/show", "/echo"].contains(&request.uri().path()) {
                    *same.version_mut() = Version::HTTP_11;
                }
                assert_eq!(answer(at, request).await, answer(bare, same).await, "{asked}");
            }
        }
        let cookies = ask("GET", "/show").version(Version::HTTP_2).header("cookie", "a=b").header("cookie", "c=d");
        assert!(answer(at, cookies.body(Body::empty()).unwrap()).await.contains(r#"["a=b; c=d"]"#));
        assert!(answer(at, plain("/who")).await.ends_with("127.0.0.1"));
    }
}

#[tokio::test]
async fn panic_ends_one_request_and_routes_have_their_figures() {
    let (cluster, [other, _]) = start(nodes(1), |it| it).await;
    assert!(answer(other, plain("/panic")).await.starts_with("500"));
    for id in 0..3 {
        assert!(answer(other, plain(&format!("/orders/{id}"))).await.starts_with("200"));
    }
    let metrics = scrape(cluster.node("n1")).await;
    assert!(metrics.labels("method").contains("GET /orders/{id}"), "{:?}", metrics.labels("method"));
}

#[tokio::test]
async fn client_can_not_call_a_web_module_s_service_itself() {
    let (_cluster, [_, host]) = start(nodes(1), |it| it).await;
    let call =
        ask("POST", "/outpost.web.site/Request").version(Version::HTTP_2).header("content-type", "application/grpc");
    let call = call.header("web-head", "GET 1 10.0.0.1 /who").body(Body::from(vec![0; 5])).unwrap();
    assert_eq!(send(host, call, &mut JoinSet::new()).await.headers()["grpc-status"], "12");
}

#[tokio::test]
async fn moves_fail_no_request() {
    let (cluster, addresses) = start(nodes(1), |it| it).await;
    let load = async |at| {
        loop {
            let answer = answer(at, ask("POST", "/show").body(Body::from("text")).unwrap()).await;
            assert!(answer.starts_with("200"), "{answer}");
        }
    };
    let moves = async {
        for to in ["n1", "n2", "n1", "n2"] {
            cluster.move_module("site", to).await;
        }
    };
    tokio::select! {
        _ = join_all(addresses.map(load)) => {}
        () = moves => {}
    }
}

async fn socket(at: SocketAddr) -> Result<WebSocketStream<TcpStream>, String> {
    let stream = TcpStream::connect(at).await.unwrap();
    let opened = within("a socket", client_async("ws://shop.example/echo", stream)).await;
    opened.map(|(socket, _)| socket).map_err(|error| error.to_string())
}

async fn echoes(socket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>) {
    for size in [1, 200, 300_000] {
        let message = Message::binary(vec![7; size]);
        socket.send(message.clone()).await.unwrap();
        assert!(within("an echo", socket.next()).await.unwrap().unwrap() == message);
    }
}

async fn close_code(socket: &mut WebSocketStream<TcpStream>) -> u16 {
    match within("the end", socket.next()).await {
        Some(Ok(Message::Close(Some(frame)))) => frame.code.into(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn sockets_echo_by_each_protocol_and_node_and_hold_no_permit() {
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
async fn move_closes_sockets_with_1012_and_ends_event_streams_in_order() {
    let (cluster, addresses) = start(nodes(1).set("cluster.stream_grace", "50ms"), |it| it).await;
    let mut tasks = JoinSet::new();
    let mut open = Vec::new();
    for at in addresses {
        open.push((socket(at).await.unwrap(), send(at, plain("/events"), &mut tasks).await));
    }
    cluster.move_module("site", "n1").await;
    for (mut socket, events) in open {
        assert_eq!(close_code(&mut socket).await, 1012);
        assert_eq!(within("the end", events.collect()).await.unwrap().to_bytes(), "data: a\n\n");
    }
}

#[tokio::test]
async fn sockets_have_a_limit_of_their_own_and_a_stop_closes_them_with_1012() {
    let setup = nodes(1).set("ingress.max_sockets", "20").set("ingress.max_connections", "5");
    let mut cluster = setup.start(|| app(site())).await;
    let at = cluster.node("n1").ingress_address();
    let mut open = Vec::new();
    for _ in 0..20 {
        open.push(socket(at).await.unwrap());
    }
    assert!(socket(at).await.unwrap_err().contains("503"));
    assert!(answer(at, plain("/orders/1")).await.starts_with("200"));
    let (report, codes) = tokio::join!(cluster.stop("n1"), join_all(open.iter_mut().map(close_code)));
    assert_eq!((report.calls_cut, codes), (0, vec![1012; 20]));
}

#[tokio::test]
async fn web_module_whose_requests_would_go_elsewhere_fails_the_start() {
    let other = || Module::web("other", async || Ok::<_, BoxError>(router()));
    for (module, part) in [
        (other(), "module `other` is there too"),
        (other().at("/grpc.health.v1.Health"), "a gRPC service or a `google.api.http` rule has that path"),
        (other().at("admin"), "is no prefix of paths"),
        (other().host("shop.example:443"), "without a port"),
        (Module::worker("other", async || Ok::<_, BoxError>(())).at("/a"), "only a module of `Module::web`"),
    ] {
        let error = app(site()).add(module).start(&Sources::on_free_ports()).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}
