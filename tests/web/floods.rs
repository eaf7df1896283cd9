//! Tests HTTP/2 frame floods.

use outpost_testkit::{until, within};
use outpost_tests::{
    frames::{END_HEADERS, RawConnection, frame, grpc_headers, kind},
    v1::{Answer, Ask, Deed, kinds_client::KindsClient},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
};
use tonic::{Streaming, transport::Channel};

use crate::ingress::{Fixture, ask, open_call};

/// A well-behaved client that must be unaffected by a flood.
struct GoodClient {
    client: KindsClient<Channel>,
    sender: mpsc::Sender<Ask>,
    responses: Streaming<Answer>,
}

impl GoodClient {
    async fn new(fixture: &Fixture) -> Self {
        let mut client = fixture.client();
        let (sender, responses) = open_call(&mut client).await;
        Self { client, sender, responses }
    }

    async fn assert_unharmed(&mut self, by: &str) {
        self.sender.send(ask(Deed::Unspecified)).await.unwrap();
        let response = self.responses.message().await.unwrap_or_else(|status| panic!("after {by}: {status:?}"));
        assert_eq!(response.unwrap().text, "hello", "after {by}");
        self.client.unary(ask(Deed::Unspecified)).await.unwrap_or_else(|status| panic!("after {by}: {status:?}"));
    }
}

/// Sends frames in a loop, and checks that the node closes this connection and no other. If `deaf` is set, responses
/// are never read.
async fn flood(fixture: &Fixture, name: &str, deaf: bool, begin: &[u8], next: impl Fn(u32) -> Vec<u8>) {
    let mut good_client = GoodClient::new(fixture).await;
    let (mut raw, _) = RawConnection::connect(fixture.address()).await.unwrap();
    raw.send(begin).await.unwrap();
    let (mut read, mut write) = raw.into_inner().into_split();
    let sending = async {
        for turn in 0.. {
            // Batch the frames to send them as fast as possible.
            let frames: Vec<u8> = (turn * 64..(turn + 1) * 64).flat_map(&next).collect();
            if write.write_all(&frames).await.is_err() {
                return;
            }
        }
    };
    let reading = async {
        let mut bytes = vec![0; 64 << 10];
        while !deaf && read.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
        if deaf {
            std::future::pending::<()>().await;
        }
    };
    let ended = async {
        tokio::select! {
            () = sending => {}
            () = reading => {}
        }
    };
    within(&format!("the node to stop a flood of {name}"), ended).await;
    drop((read, write));
    good_client.assert_unharmed(name).await;
    until("the connection to close", async || match fixture.node.describe().node.unwrap() {
        node if (node.calls_in_flight, node.connections) == (1, 1) => Ok(()),
        node => Err(format!("after {name}: {node:?}")),
    })
    .await;
    drop(good_client);
    fixture.seen.running(0).await;
}

#[tokio::test]
async fn http2_flood_ends_only_its_own_connection() {
    const CANCEL: u32 = 8;
    // The timeout is long enough for a well-behaved client to respond on a loaded machine.
    let settings = [("ingress.keepalive_interval", "200ms"), ("ingress.keepalive_timeout", "1s")];
    let fixture = Fixture::new(&settings).await;
    let call = grpc_headers("/kinds.v1.Kinds/Unary");

    let calls_that_are_reset = |turn: u32| {
        let stream = turn * 2 + 1;
        let mut frames = frame(kind::HEADERS, END_HEADERS, stream, &call);
        frames.extend(frame(kind::RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
        frames
    };
    flood(&fixture, "calls that are reset", false, &[], calls_that_are_reset).await;

    let started = frame(kind::HEADERS, 0, 1, &call);
    let field = [&[0, 1, b'a', 100][..], &[b'x'; 100]].concat();
    flood(&fixture, "CONTINUATION", false, &started, |_| frame(kind::CONTINUATION, 0, 1, &field)).await;
    flood(&fixture, "empty CONTINUATION", false, &started, |_| frame(kind::CONTINUATION, 0, 1, &[])).await;

    let open = frame(kind::HEADERS, END_HEADERS, 1, &grpc_headers("/kinds.v1.Kinds/ClientStream"));
    flood(&fixture, "empty DATA", false, &open, |_| frame(kind::DATA, 0, 1, &[])).await;

    // A client that reads the responses does as much work as the node. One that does not read fills its socket buffer
    // and misses the keepalive pings.
    flood(&fixture, "SETTINGS", true, &[], |_| frame(kind::SETTINGS, 0, 0, &[])).await;
    flood(&fixture, "PING", true, &[], |_| frame(kind::PING, 0, 0, b"are you?")).await;
}
