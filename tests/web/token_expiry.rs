//! Tests that a stream lasts no longer than the token that opened it.

use std::net::SocketAddr;

use axum::{
    body::Body,
    response::{Html, Sse, sse::Event},
    routing::{get, post},
};
use futures_util::{SinkExt as _, StreamExt as _, future::join_all, stream};
use http::Version;
use http_body_util::BodyExt as _;
use outpost::{BoxError, Module, web::Live};
use outpost_testkit::within;
use outpost_tests::{
    ScriptedService, app, cluster,
    v1::{Ask, kinds_client::KindsClient},
};
use tokio::{net::TcpStream, task::JoinSet};
use tokio_tungstenite::{
    client_async,
    tungstenite::{Message, client::IntoClientRequest as _},
};
use tonic::Code;

use crate::{
    auth::{AuthFiles, ask, code_and_reason, rejection, with_token},
    routers,
};

async fn event_stream_breaks(at: SocketAddr, token: &str, route: &str, version: Version) {
    let mut tasks = JoinSet::new();
    let (verb, path) = route.split_once(' ').unwrap();
    let request = routers::ask(verb, path).version(version).header("authorization", format!("Bearer {token}"));
    let mut response = routers::send(at, request.body(Body::empty()).unwrap(), &mut tasks).await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    response.frame().await.unwrap().unwrap();
    assert!(within("the end of the event stream", response.collect()).await.is_err(), "{route} looks complete");
}

async fn socket_closes(at: SocketAddr, token: &str) {
    let mut request = "ws://shop.example/echo".into_client_request().unwrap();
    request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    let (mut socket, _) = client_async(request, TcpStream::connect(at).await.unwrap()).await.unwrap();
    socket.send(Message::text("a")).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("a"));
    assert!(within("a close frame", socket.next()).await.unwrap().unwrap().is_close());
}

async fn grpc_stream_fails(at: SocketAddr, token: &str) {
    let mut client = KindsClient::new(with_token(cluster::connection(at), token));
    let mut responses = client.bidi(stream::iter([ask()]).chain(stream::pending())).await.unwrap().into_inner();
    responses.message().await.unwrap().unwrap();
    let status = within("the end of the gRPC stream", responses.message()).await.unwrap_err();
    assert_eq!(code_and_reason(&status), (Code::Unauthenticated, "invalid-token".to_owned()));
    assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "unknown");
}

async fn endless_upload_fails(at: SocketAddr, token: &str) {
    let requests = stream::repeat(()).then(async |()| {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        Ask::default()
    });
    let mut client = KindsClient::new(with_token(cluster::connection(at), token));
    let response = within("the end of the upload", client.client_stream(requests)).await;
    assert_eq!(rejection(response), (Code::Unauthenticated, "invalid-token".to_owned()));
}

#[tokio::test]
async fn streams_end_when_their_token_expires() {
    let files = AuthFiles::new("[site]\nclients = [\"token\"]\n[kinds]\nclients = [\"token\"]");
    let site = async || {
        let page = async |_: Live| Html("<!doctype html><p>Hello");
        let answer =
            async || Sse::new(stream::iter([Ok::<_, BoxError>(Event::default().data("a"))]).chain(stream::pending()));
        Ok::<_, BoxError>(routers::router().route("/page", get(page)).route("/answer", post(answer)))
    };
    // The expiry must not depend on which claims the modules get to see.
    let setup = files.cluster(2).set("auth.jwt.shop.leeway", "0s").set("auth.jwt.shop.claims", "[]");
    let cluster = setup.start(move || app(ScriptedService::default()).add(Module::web("site", site))).await;
    for module in ["site", "kinds"] {
        cluster.move_module(module, "n2").await;
    }
    let token = files.issuer.token("alice", "", 5);
    join_all(["n1", "n2"].map(async |node| {
        let at = cluster.node(node).ingress_address();
        tokio::join!(
            event_stream_breaks(at, &token, "GET /events", Version::HTTP_11),
            event_stream_breaks(at, &token, "GET /events", Version::HTTP_2),
            event_stream_breaks(at, &token, "GET /page?outpost-live=open", Version::HTTP_11),
            event_stream_breaks(at, &token, "POST /answer", Version::HTTP_11),
            socket_closes(at, &token),
            grpc_stream_fails(at, &token),
            endless_upload_fails(at, &token),
        );
    }))
    .await;
}
