//! Tests for the test kit itself. See the shop example's tests for typical usage.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt as _;
use outpost_testkit::{Port, nodes};
use outpost_tests::{
    ScriptedService, app,
    v1::{Ask, KindsHandle, everywhere_server::EverywhereServer},
};
use tonic::{Code, Request};

async fn panic_of<T>(future: impl Future<Output = T>) -> String {
    *AssertUnwindSafe(future).catch_unwind().await.err().expect("the future should panic").downcast().unwrap()
}

#[tokio::test]
#[expect(clippy::print_stdout, reason = "docs/benchmarks.md reports this timing")]
async fn three_nodes_start_as_one_cluster() {
    for (name, program) in [("two modules", (|| app(ScriptedService::default())) as fn() -> _), ("the shop", shop::app)]
    {
        let began = tokio::time::Instant::now();
        let cluster = nodes(3).start(program).await;
        println!("three nodes with {name} started in {:?}", began.elapsed());
        let view = cluster.view_at("n3").await;
        assert_eq!((view.nodes.len(), view.id), (3, cluster.view_at("n1").await.id));
    }
}

#[tokio::test]
async fn first_placement_uses_only_the_initial_nodes() {
    for (initial_nodes, expected) in [(1, ["n1", "n1"]), (2, ["n1", "n2"])] {
        let cluster = nodes(3).initial_nodes(initial_nodes).start(|| app(ScriptedService::default())).await;
        let mut hosts = [cluster.host_of("kinds").await, cluster.host_of("relay").await];
        hosts.sort();
        assert_eq!(hosts, expected);
    }
}

#[tokio::test]
async fn partition_stalls_calls_until_healed() {
    let cluster = nodes(2).set("cluster.lease_duration", "8s").start(|| app(ScriptedService::default())).await;
    assert_eq!(cluster.host_of("kinds").await, "n1");
    let call = async |node, limit| {
        let mut request = Request::new(Ask::default());
        request.set_timeout(Duration::from_millis(limit));
        cluster.handle::<KindsHandle>(node).unary(request).await.map(drop).map_err(|status| status.code())
    };
    assert_eq!(call("n2", 20_000).await, Ok(()));
    cluster.partition("n1", "n2");
    assert_eq!((call("n2", 200).await, call("n1", 20_000).await), (Err(Code::DeadlineExceeded), Ok(())));
    cluster.heal();
    assert_eq!(call("n2", 20_000).await, Ok(()));
}

#[tokio::test]
async fn encoded_calls_enforce_message_size_limit() {
    for (setup, code) in [(nodes(1), None), (nodes(1).encode_all_calls(), Some(Code::ResourceExhausted))] {
        let cluster = setup.start(|| app(ScriptedService::default())).await;
        let response =
            cluster.handle::<KindsHandle>("n1").unary(Ask { payload: vec![0; 5 << 20], ..Ask::default() }).await;
        assert_eq!(response.err().map(|status| status.code()), code);
    }
}

#[tokio::test]
async fn misuse_panics_with_clear_message() {
    let wrong = nodes(1).fake(EverywhereServer::new(ScriptedService::default()));
    assert_eq!(
        panic_of(wrong.start(|| app(ScriptedService::default()))).await,
        "no module in this program provides kinds.v1.Everywhere"
    );
    let cluster = nodes(1).start(|| app(ScriptedService::default())).await;
    assert_eq!(
        panic_of(cluster.move_module("kinds", "n2")).await,
        r#"node `n2` is not running (running nodes: ["n1"])"#
    );
}

#[tokio::test(start_paused = true)]
async fn wait_timeout_reports_reason_and_last_state() {
    let never = outpost_testkit::until("the parcel", async || Err::<(), _>("packed".to_owned()));
    assert_eq!(panic_of(never).await, "timed out waiting for the parcel; last state: packed");
}

#[test]
fn reserved_ports_are_free_and_distinct() {
    let ports: Vec<Port> = (0..300).map(|_| Port::reserve()).collect();
    assert_eq!(ports.iter().map(|port| port.address).collect::<std::collections::BTreeSet<_>>().len(), 300);
    std::net::TcpListener::bind(ports[0].address).unwrap();
}
