//! Tests that a malformed header never grants a client additional trust.

use axum::body::Body;
use outpost_testkit::within;
use outpost_tests::cluster::nodes;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::routers::{ask, fetch_text, start};

#[tokio::test]
async fn only_the_last_entry_of_a_forwarded_header_counts() {
    let (_cluster, addresses) = start(nodes(1).set("ingress.client_address_header", "x-forwarded-for"), |it| it).await;
    let cases: [(&[u8], &[u8], &str); 9] = [
        (b"\xff, 192.0.2.1", b"https", "192.0.2.1 true"),
        ("é,192.0.2.1".as_bytes(), b"\xff, https", "192.0.2.1 true"),
        (b"127.0.0.1, 192.0.2.1:4000", b"https, http", "192.0.2.1 false"),
        (b"[2001:db8::1]", b"HTTPS", "2001:db8::1 true"),
        (b"::ffff:192.0.2.1", b"wss", "192.0.2.1 true"),
        (b"192.0.2.1", b"not-https", "192.0.2.1 false"),
        (b"127.0.0.1, unknown", b"http", "0.0.0.0 false"),
        (b"\xff", b"\xff", "0.0.0.0 false"),
        (b"", b"", "0.0.0.0 false"),
    ];
    for at in addresses {
        for (address, scheme, expected) in cases {
            let request = ask("GET", "/who").header("x-forwarded-for", address).header("x-forwarded-proto", scheme);
            let response = fetch_text(at, request.body(Body::empty()).unwrap()).await;
            assert!(response.ends_with(&format!(" {expected}")), "{}: {response}", address.escape_ascii());
        }
    }
}

#[tokio::test]
async fn host_that_is_not_ascii_does_not_reach_the_module_for_all_hosts() {
    let (_cluster, [at, _]) = start(nodes(1), |it| it).await;
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(b"GET /who HTTP/1.1\r\nhost: shop.example:\xff\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    within("the response", stream.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
}
