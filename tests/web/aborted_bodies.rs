//! Tests that an aborted body is never mistaken for a complete one.

use std::sync::Arc;

use bytes::Bytes;
use http::header;
use outpost::{App, Module};
use outpost_testkit::TestCluster;
use outpost_tests::{
    CallCounters, ScriptedService, app,
    cluster::nodes,
    frames::{END_HEADERS, END_STREAM, RawConnection, frame, headers_of, kind},
    v1::{Ask, KindsHandle},
    verdict,
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, task::JoinSet};
use tonic::Code;

const UPLOAD: &str = "/kinds.v1.Kinds/ClientStream";
const NO_ERROR: [u8; 4] = [0; 4];
const CANCEL: [u8; 4] = [0, 0, 0, 8];
/// An empty length-prefixed message, which is the same in gRPC, gRPC-Web and Connect.
const MESSAGE: [u8; 5] = [0; 5];
const PROTOCOLS: [&str; 3] = ["application/grpc", "application/grpc-web", "application/connect+proto"];

/// Starts two nodes, one of which hosts the module.
async fn two_nodes() -> (TestCluster, Arc<CallCounters>) {
    let kinds = ScriptedService::default();
    let seen = Arc::clone(&kinds.seen);
    let cluster = nodes(2).set("ingress.grpc_web", "true").start(move || app(kinds.clone())).await;
    cluster.host_of("kinds").await;
    (cluster, seen)
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_upload_is_incomplete() {
    let (cluster, seen) = two_nodes().await;
    let mut sent = 0;
    let mut whole = 0;
    for node in cluster.node_names() {
        for content_type in PROTOCOLS {
            let (mut raw, _) = RawConnection::connect(cluster.node(&node).ingress_address()).await.unwrap();
            // The reset races with call completion, so each error code is tried several times. The last upload is
            // complete.
            let resets = [NO_ERROR, CANCEL].repeat(5).into_iter().map(Some).chain([None]);
            for (stream, reset) in (1..).step_by(2).zip(resets) {
                raw.send(&frame(kind::HEADERS, END_HEADERS, stream, &headers_of(UPLOAD, content_type))).await.unwrap();
                raw.send(&frame(kind::DATA, 0, stream, &MESSAGE)).await.unwrap();
                sent += 1;
                seen.requests(sent).await;
                let end = match reset {
                    Some(reason) => frame(kind::RST_STREAM, 0, stream, &reason),
                    None => frame(kind::DATA, END_STREAM, stream, &[]),
                };
                raw.send(&end).await.unwrap();
                seen.running(0).await;
                whole += usize::from(reset.is_none());
                assert_eq!(seen.uploads(), whole, "{content_type} at {node}, reset with {reset:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_http1_upload_is_incomplete() {
    let (cluster, seen) = two_nodes().await;
    let mut sent = 0;
    for node in cluster.node_names() {
        for content_type in &PROTOCOLS[1..] {
            for framing in
                ["content-length: 10\r\n\r\n\0\0\0\0\0", "transfer-encoding: chunked\r\n\r\n5\r\n\0\0\0\0\0\r\n"]
            {
                let mut socket = TcpStream::connect(cluster.node(&node).ingress_address()).await.unwrap();
                let request =
                    format!("POST {UPLOAD} HTTP/1.1\r\nhost: test\r\ncontent-type: {content_type}\r\n{framing}");
                socket.write_all(request.as_bytes()).await.unwrap();
                sent += 1;
                seen.requests(sent).await;
                socket.shutdown().await.unwrap();
                seen.running(0).await;
                assert_eq!(seen.uploads(), 0, "{content_type} at {node}: {framing:?}");
            }
        }
    }
}

/// Responds to each `ServerStream` call with one message, then resets the stream with `NO_ERROR`. All other methods are
/// unimplemented.
async fn serve_halves(socket: TcpStream) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(socket).await?;
    let mut open = None;
    while let Some((request, mut respond)) = connection.accept().await.transpose()? {
        let head = http::Response::builder().header(header::CONTENT_TYPE, "application/grpc");
        if request.uri().path() == "/kinds.v1.Kinds/ServerStream" {
            let stream = open.insert(respond.send_response(head.body(()).unwrap(), false)?);
            stream.send_data(Bytes::from_static(&MESSAGE), false)?;
            continue;
        }
        // A reset discards unsent data, so the test triggers it with a second call after the message has arrived.
        if let Some(mut stream) = open.take_if(|_| request.uri().path() == "/kinds.v1.Kinds/Unary") {
            stream.send_reset(h2::Reason::NO_ERROR);
        }
        respond.send_response(head.header("grpc-status", "12").body(()).unwrap(), true)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn external_server_reset_fails_response() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((socket, _)) = listener.accept().await {
            connections.spawn(serve_halves(socket));
        }
    });
    let program = || App::new("kinds", "1.0.0").add(Module::external::<KindsHandle>("kinds").public());
    let cluster = nodes(1).set("external.kinds.address", &address).start(program).await;
    let kinds: KindsHandle = cluster.handle("n1");
    let mut responses = kinds.server_stream(Ask::default()).await.unwrap().into_inner();
    responses.message().await.unwrap().unwrap();
    kinds.unary(Ask::default()).await.unwrap_err();
    let status = responses.message().await.unwrap_err();
    assert_eq!(verdict(&status), (Code::Unavailable, "connection-lost", "unknown"), "{status}");
}
