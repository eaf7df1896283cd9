//! Tests calls and connections during graceful shutdown.

use std::{net::SocketAddr, sync::Arc};

use http::StatusCode;
use outpost::{App, BoxError, Module, StopReport};
use outpost_testkit::{until, within};
use outpost_tests::{
    ScriptedService, app,
    clients::was_not_read,
    cluster::nodes,
    frames::{END_HEADERS, END_STREAM, Frame, PREFACE, RawConnection, frame, grpc_headers, kind},
    proxy::Proxy,
    stranger::{GRPC, H2Client},
    v1::{Answer, Ask, Deed, kinds_client::KindsClient, kinds_server::KindsServer},
};
use prost::Message as _;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::Barrier, task::JoinSet};
use tonic::{Code, Request, Status};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::ingress::{Fixture, ask, channel, framed, open_call, sized, sources};

#[tokio::test]
async fn shutdown_drains_calls_and_refuses_connections() {
    let fixture = Fixture::new(&[]).await;
    let address = fixture.address();
    let mut client = fixture.client();
    let (tx, mut responses) = open_call(&mut client).await;
    let mut stopping = JoinSet::new();
    stopping.spawn(fixture.node.stop());
    until("connections to be refused", async || match TcpStream::connect(address).await {
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    for _ in 0..3 {
        tx.send(ask(Deed::Unspecified)).await.unwrap();
        assert_eq!(responses.message().await.expect("the call should continue").unwrap().text, "hello");
    }
    assert!(stopping.try_join_next().is_none(), "shutdown should wait for the call");
    drop(tx);
    assert_eq!(responses.message().await.expect("the call should succeed"), None);
    let stopped = within("the stop", stopping.join_next()).await.unwrap().unwrap();
    assert_eq!(stopped, StopReport::default());
}

/// A call may already be in transit. If the connection were simply closed, the client could not tell whether the call
/// had run.
#[tokio::test]
async fn client_connected_before_stop_is_served_then_sent_goaway() {
    let fixture = Fixture::new(&[]).await;
    let address = fixture.address();
    let silent = TcpStream::connect(address).await.unwrap();
    let (tx, mut responses) = open_call(&mut fixture.client()).await;
    let (mut told, _) = RawConnection::connect(address).await.unwrap();
    let mut stopping = JoinSet::new();
    stopping.spawn(fixture.node.stop());
    let goes = |frame: &Frame| frame.kind == kind::GOAWAY;
    within("a GOAWAY frame", told.find(goes)).await.unwrap();
    let refused = TcpStream::connect(address).await.expect_err("the listener should close before GOAWAY is sent");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);

    let (mut late, _) =
        within("the settings", RawConnection::begin(silent)).await.expect("the connection should be served");
    late.send(&frame(kind::HEADERS, END_HEADERS, 1, &grpc_headers("/kinds.v1.Kinds/Unary"))).await.unwrap();
    late.send(&frame(kind::DATA, END_STREAM, 1, &framed(&ask(Deed::Unspecified)))).await.unwrap();
    let response = within("the response", late.find(|frame| frame.kind == kind::DATA)).await.unwrap();
    assert_eq!(Answer::decode(&response.payload[5..]).unwrap().text, "hello");

    drop(tx);
    assert_eq!(responses.message().await.expect("the call should succeed"), None);
    drop((told, late));
    let stopped = within("the stop", stopping.join_next()).await.unwrap().unwrap();
    assert_eq!(stopped, StopReport::default());
}

/// Clients reconnect as soon as they receive GOAWAY, which races with closing the listener. A reset at that point would
/// leave the call's outcome unknown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_during_a_stop_is_served_or_known_to_be_unread() {
    for round in 0..10 {
        let fixture = Fixture::new(&[]).await;
        let connected = Arc::new(Barrier::new(50 + 1));
        let clients = tokio::task::spawn_blocking({
            let address = fixture.address();
            let connected = Arc::clone(&connected);
            move || call_until_refused(address, 50, &connected)
        });
        within("every client to make a call", connected.wait()).await;
        let stopped = within("the stop", fixture.node.stop()).await;
        assert_eq!(stopped, StopReport::default());
        for status in within("the clients", clients).await.unwrap() {
            assert!(was_not_read(&status), "round {round}: {status:?}");
        }
    }
}

/// Runs `clients` concurrent clients until each one fails, and returns their errors.
///
/// All clients share one thread. Otherwise hyper can lose a call that is sent on one thread while another closes the
/// connection, and the call would hang forever (hyperium/hyper#4122).
fn call_until_refused(address: SocketAddr, clients: usize, connected: &Arc<Barrier>) -> Vec<Status> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let calls = (0..clients).map(|_| async {
            let mut client = KindsClient::new(channel(address));
            client.unary(ask(Deed::Unspecified)).await.unwrap();
            connected.wait().await;
            loop {
                if let Err(status) = client.unary(ask(Deed::Unspecified)).await {
                    return status;
                }
            }
        });
        futures_util::future::join_all(calls).await
    })
}

/// A slow reader keeps sending window updates, which trigger a TCP reset if they arrive after the socket is closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_completes_response_to_slow_reader() {
    let fixture = Fixture::new(&[]).await;
    let proxy = Proxy::before(fixture.address()).await;
    let mut client = KindsClient::new(channel(proxy.address));
    let stop = async {
        proxy.slow_responses(32 << 10).await;
        fixture.node.stop().await
    };
    let (response, stopped) = within("the response", async { tokio::join!(client.unary(sized(3 << 20)), stop) }).await;
    assert_eq!(response.map(|response| response.into_inner().payload.len()).unwrap(), 3 << 20);
    assert_eq!(stopped, StopReport::default());
}

#[tokio::test]
async fn shutdown_waits_for_call_deadline() {
    let fixture = Fixture::new(&[]).await;
    let mut client = fixture.client();
    let mut calls = JoinSet::new();
    calls.spawn(async move {
        let mut request = Request::new(ask(Deed::Hang));
        request.set_timeout(std::time::Duration::from_secs(1));
        client.unary(request).await
    });
    fixture.seen.running(1).await;
    let stopped = within("the stop", fixture.node.stop()).await;
    assert_eq!(stopped, StopReport::default());
    let status = calls.join_next().await.unwrap().unwrap().unwrap_err();
    assert!(matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled), "{status:?}");
}

#[tokio::test]
async fn stop_timeout_cancels_and_counts_calls() {
    let fixture = Fixture::new(&[("node.stop_timeout", "300ms"), ("ingress.preface_timeout", "60s")]).await;
    let _silent = TcpStream::connect(fixture.address()).await.unwrap();
    let (_deaf, _) = RawConnection::connect(fixture.address()).await.unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..2 {
        let mut client = fixture.client();
        calls.spawn(async move { client.unary(ask(Deed::Hang)).await });
    }
    let mut client = fixture.client();
    let (tx, mut responses) = open_call(&mut client).await;
    fixture.seen.running(3).await;
    let stopped = within("the stop", fixture.node.stop()).await;
    assert_eq!(stopped, StopReport { calls_cancelled: 3, ..StopReport::default() });
    let assert_cancelled = |status: &Status| {
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert_eq!(status.metadata().get("outpost-outcome").unwrap(), "unknown");
        assert_eq!(status.metadata().get("outpost-reason").unwrap(), "node-stopping");
    };
    while let Some(call) = calls.join_next().await {
        assert_cancelled(&call.unwrap().unwrap_err());
    }
    let end = within("the stream's end", responses.message()).await;
    assert_cancelled(&end.expect_err("a cancelled call should fail"));
    fixture.seen.running(0).await;
    drop(tx);
}

#[tokio::test]
async fn silent_clients_do_not_hold_up_a_stop() {
    // The shutdown timeout is longer than the test's own timeout.
    let fixture = Fixture::new(&[("ingress.preface_timeout", "60s"), ("node.stop_timeout", "60s")]).await;
    let _silent = TcpStream::connect(fixture.address()).await.unwrap();
    let mut half = TcpStream::connect(fixture.address()).await.unwrap();
    half.write_all(&PREFACE[..12]).await.unwrap();
    let (_deaf, _) = RawConnection::connect(fixture.address()).await.unwrap();
    let admin = TcpStream::connect(fixture.node.admin_address().unwrap()).await.unwrap();
    until("all connections to be accepted", async || match fixture.node.describe().node.unwrap().connections {
        3 => Ok(()),
        count => Err(format!("{count}")),
    })
    .await;
    let stopped = within("the stop", fixture.node.stop()).await;
    assert_eq!(stopped, StopReport::default());
    drop(admin);
}

#[tokio::test]
async fn dropping_a_node_ends_its_calls() {
    let fixture = Fixture::new(&[]).await;
    let mut client = fixture.client();
    let mut calls = JoinSet::new();
    calls.spawn(async move { client.unary(ask(Deed::Hang)).await });
    fixture.seen.running(1).await;
    drop(fixture.node);
    fixture.seen.running(0).await;
    within("the call's end", calls.join_next()).await.unwrap().unwrap().unwrap_err();
}

/// A module's name must not affect how shutdown treats its calls.
#[tokio::test]
async fn stop_waits_for_calls_of_a_module_named_outpost() {
    let node = App::new("kinds", "1")
        .add(
            Module::new("outpost", || async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) })
                .public(),
        )
        .start(&sources(&[("node.stop_timeout", "300ms")]))
        .await
        .unwrap();
    let mut client = KindsClient::new(channel(node.ingress_address()));
    let _open = open_call(&mut client).await;
    assert_eq!(node.describe().node.unwrap().calls_in_flight, 1);
    let stopped = within("the stop", node.stop()).await;
    assert_eq!(stopped, StopReport { calls_cancelled: 1, ..StopReport::default() });
}

#[tokio::test]
async fn health_checks_fail_during_stop_delay() {
    let settings = [("ingress.stop_delay", "10m"), ("node.stop_timeout", "1h"), ("health.listen", "127.0.0.1:0")];
    let fixture = Fixture::new(&settings).await;
    let address = fixture.address();
    let probes = fixture.node.health_address().unwrap();
    let by_h2c = async || H2Client::connect(probes).await.call("GET /readyz", &[], "").await.status;
    assert_eq!(by_h2c().await, StatusCode::OK);
    let mut health =
        HealthClient::new(channel(address)).watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(health.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    let mut stopping = JoinSet::new();
    stopping.spawn(fixture.node.stop());
    assert_eq!(
        within("the status change", health.message()).await.unwrap().unwrap().status(),
        ServingStatus::NotServing
    );
    assert_eq!(by_h2c().await, StatusCode::SERVICE_UNAVAILABLE);
    KindsClient::new(channel(address)).unary(ask(Deed::Unspecified)).await.expect("a new connection is served");
}

#[tokio::test]
async fn forwarded_stream_does_not_block_shutdown() {
    let setup = nodes(2).set("node.stop_timeout", "1h").set("cluster.stream_grace_period", "50ms");
    let mut cluster = setup.start(|| app(ScriptedService::default())).await;
    if cluster.host_of("kinds").await != "n1" {
        cluster.move_module("kinds", "n1").await;
    }
    let (_sender, mut responses) = open_call(&mut KindsClient::new(cluster.client("n2"))).await;
    let deaf = H2Client::deaf(cluster.node("n2").ingress_address()).await;
    let endless = framed(&Ask { count: 1, ..ask(Deed::Hang) });
    let mut unread = deaf.send("POST /kinds.v1.Kinds/ServerStream", &[GRPC], endless).await;
    let _head = within("the response headers", &mut unread.response).await.unwrap();
    assert_eq!(within("the stop", cluster.stop("n2")).await, StopReport::default());
    let status = responses.message().await.unwrap_err();
    assert_eq!(outpost_tests::verdict(&status), (Code::Unavailable, "node-stopping", "unknown"));
}
