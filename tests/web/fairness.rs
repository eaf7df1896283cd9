//! INV-14: a single client cannot monopolize a module's budget or pool.

use std::net::SocketAddr;

use outpost::{App, BoxError, Budget, Module};
use outpost_testkit::{TestCluster, within};
use outpost_tests::{
    ScriptedService,
    cluster::nodes,
    scrape,
    stranger::{GRPC, H2Client},
    v1::{Deed, kinds_client::KindsClient, kinds_server::KindsServer},
};
use tokio::task::JoinSet;

use crate::ingress::{Fixture, UNARY, ask, channel, framed, sized};

/// Starts two nodes, one of which hosts `kinds` with a budget. Returns the addresses of the host and the other node.
async fn budgeted(budget: Budget, settings: &[(&str, &str)]) -> (TestCluster, ScriptedService, [SocketAddr; 2]) {
    let kinds = ScriptedService::default();
    let service = kinds.clone();
    let program = move || {
        let service = service.clone();
        let new = move || std::future::ready(Ok::<_, BoxError>(KindsServer::new(service.clone())));
        App::new("kinds", "1").add(Module::new("kinds", new).public().stateless().budget(budget.clone()))
    };
    let setup = nodes(2).set("metrics.listen", "127.0.0.1:0");
    let cluster = settings.iter().fold(setup, |setup, (key, value)| setup.set(key, value)).start(program).await;
    let names = [cluster.host_of("kinds").await, cluster.node_without("kinds").await];
    let addresses = names.map(|name| cluster.node(&name).ingress_address());
    (cluster, kinds, addresses)
}

async fn assert_served(address: SocketAddr) {
    KindsClient::new(channel(address)).unary(ask(Deed::Unspecified)).await.unwrap();
}

#[tokio::test]
async fn incomplete_request_holds_no_permit() {
    let (cluster, _, addresses) = budgeted(Budget::new().concurrency(1).queue(0), &[]).await;
    for placement in ["", "kind = 'pool'\nmin = 1\nmax = 1"] {
        if !placement.is_empty() {
            cluster.apply(&format!("[module.kinds]\n{placement}")).await;
            cluster.hosts_of("kinds", 1).await;
        }
        for address in addresses {
            let stranger = H2Client::connect(address).await;
            let mut started = Vec::new();
            for line in [UNARY, "POST /kinds.v1.Kinds/ServerStream"] {
                for content_type in ["application/grpc", "application/grpc-web"] {
                    for sent in [Vec::new(), vec![0, 0], framed(&sized(100_000))] {
                        let mut exchange = stranger.begin(line, &[("content-type", content_type)]).await;
                        exchange.write(sent);
                        started.push(exchange);
                    }
                }
            }
            // This call shares the connection, so it arrives after the incomplete ones.
            assert_eq!(stranger.call(UNARY, &[GRPC], framed(&sized(100_000))).await.verdict(), "0", "{placement}");
            assert_served(address).await;
        }
    }
}

#[tokio::test]
async fn unread_unary_response_holds_no_permit() {
    let (_cluster, _, addresses) = budgeted(Budget::new().concurrency(1).queue(0), &[]).await;
    for address in addresses {
        let stranger = H2Client::deaf(address).await;
        let mut unread = stranger.send(UNARY, &[GRPC], framed(&sized(2 << 20))).await;
        let head = within("the response headers", &mut unread.response).await.unwrap();
        assert!(!head.headers().contains_key("grpc-status"), "{head:?}");
        assert_served(address).await;
    }
}

#[tokio::test]
async fn flooding_client_is_displaced_from_queue() {
    let budget = Budget::new().concurrency(1).queue(3).queue_timeout(std::time::Duration::from_secs(60));
    let (_cluster, kinds, addresses) = budgeted(budget, &[]).await;
    for address in addresses {
        let stranger = H2Client::connect(address).await;
        let running = stranger.send(UNARY, &[GRPC], framed(&ask(Deed::Hang))).await;
        kinds.seen.running(1).await;
        let mut flood = JoinSet::new();
        for _ in 0..4 {
            flood.spawn(stranger.send(UNARY, &[GRPC], framed(&ask(Deed::Unspecified))).await.reply());
        }
        assert_eq!(flood.join_next().await.unwrap().unwrap().verdict(), "8 over-budget", "the queue is full");
        let displacement = async {
            let displaced = flood.join_next().await.unwrap().unwrap();
            assert!(displaced.field("grpc-message").contains("fair%20share"), "{displaced:?}");
            drop(running);
        };
        tokio::join!(assert_served(address), displacement);
        assert!(flood.join_all().await.iter().all(|reply| reply.verdict() == "0"));
    }
}

#[tokio::test]
async fn one_client_cannot_hold_all_permits() {
    const BIDI: &str = "POST /kinds.v1.Kinds/Bidi";
    let settings = [("ingress.client_address_header", "x-forwarded-for")];
    let (_cluster, kinds, addresses) = budgeted(Budget::new().concurrency(3).queue(0), &settings).await;
    let [host, other] = [H2Client::connect(addresses[0]).await, H2Client::connect(addresses[1]).await];
    let _open = [host.begin(BIDI, &[GRPC]).await, other.begin(BIDI, &[GRPC]).await];
    kinds.seen.running(2).await;
    for address in addresses {
        let stranger = H2Client::connect(address).await;
        // Only the last entry, which the proxy appended, is trusted.
        let refused = stranger.call(BIDI, &[GRPC, ("x-forwarded-for", "192.0.2.1, 127.0.0.1")], "").await;
        assert_eq!(refused.verdict(), "8 over-budget");
        assert!(refused.field("grpc-message").contains("2%20open%20streams"), "{refused:?}");
        assert_eq!(stranger.call(BIDI, &[GRPC, ("x-forwarded-for", "192.0.2.1")], "").await.verdict(), "0");
        kinds.seen.running(2).await;
        assert_served(address).await;
    }
}

#[tokio::test]
async fn disconnect_cancels_backpressured_call() {
    let (cluster, kinds, [_, other]) = budgeted(Budget::new().concurrency(1), &[]).await;
    let stranger = H2Client::connect(other).await;
    let mut exchange = stranger.begin("POST /kinds.v1.Kinds/Bidi", &[GRPC]).await;
    let _head = within("the response headers", &mut exchange.response).await.unwrap();
    exchange.write(framed(&ask(Deed::Hang)));
    // The first message exceeds the host's flow-control window, so the forwarding node buffers the second.
    for bytes in [2 << 20, 3 << 20] {
        exchange.write(framed(&sized(bytes)));
    }
    let forwarder = cluster.node(&cluster.node_without("kinds").await);
    scrape::until(forwarder, "outpost_request_bytes", &[], |bytes| bytes > f64::from(3 << 20)).await;
    drop((exchange, stranger));
    kinds.seen.running(0).await;
    scrape::until(forwarder, "outpost_request_bytes", &[], |bytes| bytes == 0.0).await;
}

#[tokio::test]
async fn unread_stream_does_not_stall_connection() {
    let fixture = Fixture::new(&[]).await;
    let stranger = H2Client::connect(fixture.address()).await;
    let mut stalled = Vec::new();
    for _ in 0..8 {
        let mut exchange = stranger.begin("POST /kinds.v1.Kinds/ClientStream", &[GRPC]).await;
        exchange.write([framed(&ask(Deed::Hang)), framed(&sized(1 << 20))].concat());
        stalled.push(exchange);
    }
    fixture.seen.requests(8).await;
    assert_eq!(stranger.call(UNARY, &[GRPC], framed(&sized(3 << 20))).await.verdict(), "0");
}
