//! Tests that an axum router behaves the same in a web module as it does with `axum::serve`, on every request path.

use std::{convert::Infallible, net::SocketAddr};

use axum::{
    body::{Body, Bytes},
    extract::Request,
};
use futures_util::{StreamExt as _, stream};
use http::Version;
use http_body_util::BodyExt as _;
use outpost::{Budget, Module};
use outpost_testkit::within;
use outpost_tests::cluster::nodes;
use tokio::{net::TcpListener, task::JoinSet};

use crate::routers::{ask, echoes, fetch_text, plain, router, send, socket, start};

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
        ask("GET", "/large").header("accept-encoding", "gzip").body(Body::empty()),
        ask("OPTIONS", "/orders/7")
            .header("origin", "https://other.example")
            .header("access-control-request-method", "PUT")
            .body(Body::empty()),
        ask("POST", "/login").body(Body::empty()),
        ask("HEAD", "/orders/7").body(Body::empty()),
        ask("DELETE", "/orders/7").body(Body::empty()),
    ];
    let paths = ["/orders/7", "/orders/x", "/nothing", "/large", "/missing", "/echo"];
    requests.into_iter().map(Result::unwrap).chain(paths.map(plain)).collect()
}

fn by(version: Version, mut request: Request) -> Request {
    *request.version_mut() = version;
    request
}

/// Exercises sessions, server-sent events and WebSockets, which cannot be checked by comparing a single response.
async fn converse(at: SocketAddr, version: Version) {
    let mut tasks = JoinSet::new();
    let first = send(at, by(version, plain("/visits")), &mut tasks).await;
    let cookie = first.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    let second = ask("GET", "/visits").header("cookie", cookie).body(Body::empty()).unwrap();
    assert!(fetch_text(at, by(version, second)).await.ends_with(" 2"));

    let mut events = send(at, by(version, plain("/events")), &mut tasks).await;
    let event = within("an event", events.frame()).await.unwrap().unwrap();
    assert_eq!(event.into_data().unwrap(), "data: a\n\n");

    echoes(&mut socket(at).await.unwrap()).await;
}

async fn compare(register: fn(Module) -> Module) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bare = listener.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(axum::serve(listener, router()).into_future());
    let (_cluster, addresses) = start(nodes(1), register).await;
    for version in [Version::HTTP_11, Version::HTTP_2] {
        converse(bare, version).await;
        for at in addresses {
            converse(at, version).await;
            for (request, same) in requests().into_iter().zip(requests()) {
                let asked = format!("{} {} by {version:?}", request.method(), request.uri());
                // A node normalizes HTTP/2 requests to their HTTP/1.1 form, whereas `axum::serve` does not.
                let sees_form = ["/show", "/echo"].contains(&request.uri().path());
                let same = by(if sees_form { Version::HTTP_11 } else { version }, same);
                assert_eq!(fetch_text(at, by(version, request)).await, fetch_text(bare, same).await, "{asked}");
            }
        }
    }
    for at in addresses {
        let cookies = ask("GET", "/show").version(Version::HTTP_2).header("cookie", "a=b").header("cookie", "c=d");
        assert!(fetch_text(at, cookies.body(Body::empty()).unwrap()).await.contains(r#"["a=b; c=d"]"#));
        assert!(fetch_text(at, plain("/who")).await.ends_with("127.0.0.1 false"));
    }
}

#[tokio::test]
async fn router_matches_axum_serve_on_every_protocol_and_node() {
    compare(|site| site).await;
}

#[tokio::test]
async fn router_on_dedicated_threads_matches_axum_serve() {
    compare(|site| site.budget(Budget::new().concurrency(4).threads(1))).await;
}
