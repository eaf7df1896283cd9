//! INV-14: requests are bounded in memory and time, and are either parsed completely or rejected.

use futures_util::FutureExt as _;
use outpost_testkit::{until, within};
use outpost_tests::{
    ScriptedService, app,
    cluster::nodes,
    scrape,
    stranger::{GRPC, H2Client, compressed, envelope},
    v1::{Ask, Deed, KindsHandle},
};
use prost::Message as _;
use tokio::task::JoinSet;
use tonic::Code;

use crate::ingress::{Fixture, JSON, UNARY, ask, framed, open_call, sized};

const MEMORY: [(&str, &str); 4] = [
    ("ingress.max_message_size", "256KiB"),
    ("ingress.max_request_bytes", "1MiB"),
    ("ingress.message_timeout", "1h"),
    ("metrics.listen", "127.0.0.1:0"),
];
/// Message size chosen so that four messages fit in the request buffer, with space left for a smaller fifth.
const LARGE: usize = 182 << 10;
const PROTO: (&str, &str) = ("content-type", "application/proto");
const WEB: (&str, &str) = ("content-type", "application/grpc-web");
const STREAM: (&str, &str) = ("content-type", "application/connect+json");
const UPLOAD: &str = "POST /kinds.v1.Kinds/ClientStream";

fn hanging(bytes: usize) -> Ask {
    Ask { payload: vec![0; bytes], ..ask(Deed::Hang) }
}

#[tokio::test]
async fn all_protocols_share_one_request_buffer() {
    let fixture = Fixture::new(&MEMORY).await;
    let stranger = H2Client::connect(fixture.address()).await;
    let binary = compressed(&hanging(LARGE).encode_to_vec());
    let json = compressed(format!(r#"{{"deed":"DEED_HANG","text":"{}"}}"#, "a".repeat(LARGE)).as_bytes());
    let protocols = [
        ([GRPC, ("grpc-encoding", "zstd")], envelope(1, &binary), "8 request-buffer-full"),
        ([WEB, ("grpc-encoding", "zstd")], envelope(1, &binary), "8 request-buffer-full"),
        ([PROTO, ("content-encoding", "zstd")], binary, "429 request-buffer-full"),
        ([JSON, ("content-encoding", "zstd")], json, "429 request-buffer-full"),
    ];
    let mut running = Vec::new();
    for (headers, body, _) in &protocols {
        running.push(stranger.send(UNARY, headers, body.clone()).await);
    }
    fixture.seen.running(4).await;
    for (headers, body, verdict) in protocols {
        assert_eq!(stranger.call(UNARY, &headers, body).await.verdict(), verdict, "{headers:?}");
    }
    fixture.client().unary(ask(Deed::Unspecified)).await.expect("a small call should still fit");
    drop(running);
    scrape::until(&fixture.node, "outpost_request_bytes", &[], |bytes| bytes == 0.0).await;
}

#[tokio::test]
async fn forwarded_calls_use_host_request_buffer() {
    let kinds = ScriptedService::default();
    let service = kinds.clone();
    let setup = MEMORY.iter().fold(nodes(2), |setup, (key, value)| setup.set(key, value));
    let cluster = setup.start(move || app(service.clone())).await;
    let handle: KindsHandle = cluster.handle(&cluster.node_without("kinds").await);
    // Small calls use the multiplexed stream, while large calls each open their own.
    for (bytes, calls) in [(30 << 10, 40), (LARGE, 6)] {
        let hanging = (0..calls).map(|_| handle.unary(hanging(bytes)).boxed());
        let (first, ..) = within("a rejection", futures_util::future::select_all(hanging)).await;
        assert_eq!(
            outpost_tests::verdict(&first.unwrap_err()),
            (Code::ResourceExhausted, "request-buffer-full", "not-executed")
        );
    }
    kinds.seen.running(0).await;
}

#[tokio::test]
async fn unfinished_requests_yield_their_memory() {
    let fixture = Fixture::new(&MEMORY).await;
    let stranger = H2Client::connect(fixture.address()).await;
    let mut unfinished = JoinSet::new();
    for _ in 0..4 {
        let mut exchange = stranger.begin(UNARY, &[GRPC]).await;
        exchange.write(framed(&sized(LARGE))[..LARGE].to_vec());
        unfinished.spawn(exchange.reply());
    }
    scrape::until(&fixture.node, "outpost_request_bytes", &[], |bytes| bytes >= 4.0 * LARGE as f64).await;
    let call = async || fixture.client().unary(sized(LARGE)).await.map_err(|status| status.to_string());
    until("a large call to be admitted", call).await;
    assert_eq!(unfinished.join_next().await.unwrap().unwrap().verdict(), "8 request-buffer-full");
}

#[tokio::test]
async fn client_that_never_reads_is_disconnected() {
    let fixture = Fixture::new(&[("ingress.max_response_bytes", "1MiB")]).await;
    let stranger = H2Client::deaf(fixture.address()).await;
    let mut unread = stranger.send(UNARY, &[GRPC], framed(&sized(1 << 20))).await;
    let _head = within("the response headers", &mut unread.response).await.unwrap();
    let mut client = fixture.client();
    until("the node to close the connection", async || {
        client.unary(sized(10_000)).await.expect("other clients should still be served");
        if stranger.connection.is_finished() { Ok(()) } else { Err("still open".to_owned()) }
    })
    .await;
}

#[tokio::test]
async fn timeouts_apply_while_receiving_a_message() {
    let patient = Fixture::new(&MEMORY).await;
    let stranger = H2Client::connect(patient.address()).await;
    for (headers, verdict) in [
        ([GRPC, ("grpc-timeout", "50m")], "4 deadline-exceeded"),
        ([JSON, ("connect-timeout-ms", "50")], "504 deadline-exceeded"),
    ] {
        assert_eq!(stranger.begin(UNARY, &headers).await.reply().await.verdict(), verdict);
    }

    let fixture = Fixture::new(&[("ingress.message_timeout", "500ms")]).await;
    let (sender, mut responses) = open_call(&mut fixture.client()).await;
    let stranger = H2Client::connect(fixture.address()).await;
    let slow = async |line, header| {
        let mut exchange = stranger.begin(line, &[header]).await;
        exchange.write(vec![0]);
        exchange.reply().await.verdict()
    };
    let verdicts = tokio::join!(slow(UNARY, GRPC), slow(UNARY, JSON), slow(UPLOAD, GRPC));
    assert_eq!(<[String; 3]>::from(verdicts), ["4 request-timeout", "504 request-timeout", "4 request-timeout"]);
    sender.send(ask(Deed::Unspecified)).await.unwrap();
    responses.message().await.expect("a stream may pause between its messages");
}

#[tokio::test]
async fn invalid_request_fails_identically_on_each_node() {
    let cluster = nodes(2).set("ingress.max_message_size", "64KiB").start(|| app(ScriptedService::default())).await;
    let good = framed(&ask(Deed::Unspecified));
    let too_large = framed(&sized(64 << 10));
    let zstd = ("grpc-encoding", "zstd");
    for node in cluster.node_names() {
        let stranger = H2Client::connect(cluster.node(&node).ingress_address()).await;
        for line in [UNARY, UPLOAD, "POST /kinds.v1.Kinds/Bidi"] {
            for (headers, body, verdict) in [
                (&[GRPC][..], too_large.clone(), "8 request-too-large"),
                (&[GRPC, zstd], envelope(1, &compressed(&too_large)), "8 request-too-large"),
                (&[GRPC, zstd], envelope(1, b"no zstd"), "3 invalid-request"),
                (&[GRPC], envelope(1, b"x"), "13 missing-encoding"),
                (&[GRPC, ("grpc-encoding", "br")], good.clone(), "12 unknown-encoding"),
                (&[GRPC], good[..good.len() - 1].to_vec(), "3 invalid-request"),
                (&[GRPC], b"{}".to_vec(), "3 invalid-request"),
            ] {
                let before = if line == UNARY { &[][..] } else { &good };
                let reply = stranger.call(line, headers, [before, &body].concat()).await;
                assert_eq!(reply.verdict(), verdict, "{line} at {node}: {reply:?}");
            }
        }
        let late = stranger.call(UPLOAD, &[GRPC], [&good[..], b"x"].concat()).await;
        assert_eq!(late.field("outpost-outcome"), "unknown", "the module may have received the first message");
        for body in [Vec::new(), good.repeat(2)] {
            assert_eq!(stranger.call(UNARY, &[GRPC], body).await.verdict(), "12 invalid-message-count");
        }
        for (body, text) in
            [(envelope(0, b"x"), "expected value"), (b"{\"text\":1}".to_vec(), "must be length-prefixed")]
        {
            let end = stranger.call(UPLOAD, &[STREAM], body).await.text();
            assert!(end.contains("invalid_argument") && end.contains(text), "at {node}: {end}");
        }
    }
}

#[tokio::test]
async fn grpc_requires_protobuf_post_without_query() {
    let fixture = Fixture::new(&[]).await;
    let stranger = H2Client::connect(fixture.address()).await;
    for (line, content_type, verdict) in [
        (UNARY, "application/grpc+proto", "0"),
        ("GET /kinds.v1.Kinds/Unary", "application/grpc", "405"),
        ("PUT /kinds.v1.Kinds/Unary", "application/grpc", "405"),
        ("GET /kinds.v1.Kinds/Unary", "application/grpc-web", "405"),
        (UNARY, "application/grpc+json", "415"),
        (UNARY, "application/grpcx", "415"),
        ("POST /kinds.v1.Kinds/Unary?text=a", "application/grpc", "12 invalid-path"),
    ] {
        let reply = stranger.call(line, &[("content-type", content_type)], framed(&ask(Deed::Unspecified))).await;
        assert_eq!(reply.verdict(), verdict, "{line} as {content_type}");
    }
}

#[tokio::test]
async fn idle_stream_releases_its_buffer() {
    let fixture = Fixture::new(&MEMORY).await;
    let stranger = H2Client::connect(fixture.address()).await;
    // The module keeps reading the first stream, but stops reading the second.
    let mut idle = Vec::new();
    for (count, message) in [(1, sized(LARGE)), (2, hanging(LARGE))] {
        let mut exchange = stranger.begin(UPLOAD, &[GRPC]).await;
        exchange.write(framed(&message));
        fixture.seen.requests(count).await;
        idle.push(exchange);
    }
    let mut open = Vec::new();
    for _ in 0..2 {
        let call = async || {
            let asks = futures_util::StreamExt::chain(tokio_stream::iter([sized(LARGE)]), tokio_stream::pending());
            let mut responses = fixture.client().bidi(asks).await.map_err(|status| status.to_string())?.into_inner();
            responses.message().await.map(|_| responses).map_err(|status| status.to_string())
        };
        open.push(until("another stream to be admitted", call).await);
    }
    within("the reset", idle.remove(1).response).await.expect_err("a stream without a reader is reset");
    assert_eq!(idle.remove(0).reply().await.verdict(), "8 request-buffer-full");
}

#[tokio::test]
async fn unread_forwarded_streams_close_connection() {
    let cluster = nodes(2).set("ingress.max_response_bytes", "2MiB").start(|| app(ScriptedService::default())).await;
    let stranger = H2Client::deaf(cluster.node(&cluster.node_without("kinds").await).ingress_address()).await;
    let mut unread = Vec::new();
    for _ in 0..3 {
        let ask = Ask { count: 1000, ..sized(1000) };
        unread.push(stranger.send("POST /kinds.v1.Kinds/ServerStream", &[GRPC], framed(&ask)).await);
    }
    within("the node to close the connection", stranger.connection).await.unwrap();
}
