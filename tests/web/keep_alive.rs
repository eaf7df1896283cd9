//! Tests that HTTP/1.1 connections have separate idle and header read timeouts.

use outpost::{ConfigSources, Node};
use outpost_testkit::within;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::routers::{app, site};

const PARTIAL_HEAD: &[u8] = b"GET /nothing HTTP/1.1\r\nhost: shop.example\r\n";

async fn node_with(key: &str) -> Node {
    app(site()).start(&ConfigSources::on_free_ports().set(key, "300ms")).await.unwrap()
}

async fn request(stream: &mut TcpStream) {
    stream.write_all(&[PARTIAL_HEAD, b"\r\n"].concat()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(within("the response", stream.read_u8()).await.expect("the connection is open"));
    }
    assert!(head.starts_with(b"HTTP/1.1 204"));
}

async fn closed(mut stream: TcpStream) {
    // A reset also counts as a close.
    let _ = within("the close", stream.read_to_end(&mut Vec::new())).await;
}

#[tokio::test]
async fn idle_connection_outlasts_the_timeout_that_ends_a_slow_head() {
    let node = node_with("ingress.preface_timeout").await;
    let mut idle = TcpStream::connect(node.ingress_address()).await.unwrap();
    request(&mut idle).await;
    for earlier_requests in 0..2 {
        let mut slow = TcpStream::connect(node.ingress_address()).await.unwrap();
        for _ in 0..earlier_requests {
            request(&mut slow).await;
        }
        slow.write_all(PARTIAL_HEAD).await.unwrap();
        closed(slow).await;
        // By now, the other connection has been idle for longer than the header timeout.
        request(&mut idle).await;
    }
}

#[tokio::test]
async fn idle_connection_is_closed_after_the_idle_timeout() {
    let node = node_with("ingress.idle_timeout").await;
    let mut idle = TcpStream::connect(node.ingress_address()).await.unwrap();
    request(&mut idle).await;
    closed(idle).await;
}
