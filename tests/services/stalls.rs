//! Tests modules that block shared worker threads, either temporarily or forever.

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use outpost::{Budget, Module, NodeFailure, RestartPolicy};
use outpost_proto::admin::v1::{CordonRequest, ExplainRequest, TreeRequest, admin_client::AdminClient};
use outpost_testkit::{until, within};
use outpost_tests::{
    cluster::{connection, nodes},
    measure::runtime,
    v1::{Answer, relay_client::RelayClient},
};
use tokio::task::JoinSet;
use tonic::{Code, Response, Status};

use crate::supervision_fixture::{FaultyModule, MS, SupervisionFixture, ask};

/// Both nodes share the test's only thread. A response is only sent if the lease was held for the whole call.
#[tokio::test]
async fn blocked_workers_do_not_affect_lease_or_admin_api() {
    let fixture = SupervisionFixture::start(nodes(2).set("cluster.lease_duration", "2s"), |it| it, |_| {}).await;
    fixture.move_module("patient", "n2").await;
    let address = fixture.node("n2").admin_address().unwrap();
    let script = Arc::clone(&fixture.script);
    let operator = move || async move {
        let mut admin = AdminClient::new(connection(address));
        until("a stall that outlasts the lease", async || {
            let tree = admin.tree(TreeRequest {}).await.unwrap().into_inner();
            let is_long = tree.nodes[1].modules[0].stalls.iter().any(|stall| stall.longest_ms > 2500);
            (is_long && tree.nodes[0].error.is_empty()).then_some(()).ok_or(format!("{tree:?}"))
        })
        .await;
        admin.cordon(CordonRequest { node: "n1".to_owned(), cordoned: true, author: String::new() }).await.unwrap();
        admin
            .explain(ExplainRequest { module: "patient".to_owned() })
            .await
            .unwrap()
            .into_inner()
            .module
            .unwrap()
            .runtime_problems
    };
    let operator = std::thread::spawn(move || {
        let troubles = std::thread::spawn(move || runtime(1).block_on(operator())).join();
        script.released.send_replace(true);
        troubles.unwrap().concat()
    });
    fixture.call("n1", "block").await.unwrap();
    let troubles = operator.join().unwrap();
    assert!(
        troubles.starts_with("on n2, /kinds.v1.Relay/Unary blocked a shared worker thread once, for up to "),
        "{troubles}"
    );
    assert!(troubles.contains("set `threads = 1` under [module.patient]"), "{troubles}");
    fixture.event("module-stalled", "/kinds.v1.Relay/Unary").await;
}

/// Blocks two calls to an inline method, then makes another call on the same connection. Runs this twice.
async fn block_a_connection<F>(fixture: &SupervisionFixture, call: impl Fn(&'static str) -> F)
where
    F: Future<Output = Result<Answer, Status>> + Send + 'static,
{
    let mut tasks = HashSet::new();
    for held in [2, 4] {
        // A task ID only repeats if calls run inline on the connection's task.
        let runs_inline = async || (!tasks.insert(call("task").await.unwrap().text)).then_some(()).ok_or(String::new());
        until("an inline call", runs_inline).await;
        let blocked = JoinSet::from_iter([call("block"), call("block")]);
        fixture.wait_for_script(|script| script.held.load(SeqCst) == held).await;
        let first = within("a call on the same connection", call("task")).await.unwrap();
        assert_ne!(call("task").await.unwrap(), first, "later calls should no longer run inline");
        fixture.release();
        for response in within("the blocked calls", blocked.join_all()).await {
            response.unwrap();
        }
        fixture.script.released.send_replace(false);
    }
}

/// A proxy multiplexes calls from many clients over one connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn blocking_inline_call_does_not_stall_client_connection() {
    let fixture = SupervisionFixture::start(nodes(1).set("supervision.inline_threshold", "1h"), |it| it, |_| {}).await;
    let client = RelayClient::new(connection(fixture.node("n1").ingress_address()));
    let call = |text| {
        let mut client = client.clone();
        async move { client.unary(ask(text)).await.map(Response::into_inner) }
    };
    block_a_connection(&fixture, call).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn blocking_inline_call_does_not_stall_peer_connection() {
    let fixture = SupervisionFixture::start(nodes(2).set("supervision.inline_threshold", "1h"), |it| it, |_| {}).await;
    block_a_connection(&fixture, |text| fixture.call("n2", text)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn block_in_place_is_not_reported_as_stall() {
    let begin = |patient: &FaultyModule| {
        patient.supervise("polite", RestartPolicy::Never, |it| async move {
            tokio::task::block_in_place(|| it.script.block());
            Ok(())
        });
        patient.ctx.every("rude", 1000 * MS, || async {
            // The sampler cannot distinguish two polls that start within the same interval.
            tokio::time::sleep(300 * MS).await;
            std::thread::sleep(400 * MS);
        });
    };
    let fixture = SupervisionFixture::start(nodes(1), |it| it, begin).await;
    let stalls = format!("{:?}", fixture.wait_for_tree("n1", |it| !it.stalls.is_empty()).await.stalls);
    assert!(stalls.contains("rude") && !stalls.contains("polite"), "{stalls}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalling_module_is_evicted_with_its_state() {
    let setup = nodes(2).set("supervision.evict_on_stall", "true").set("supervision.stall_threshold", "100ms");
    let begin = |it: &FaultyModule| it.ctx.every("crunch", 100 * MS, || async { std::thread::sleep(300 * MS) });
    let fixture = SupervisionFixture::start(setup, |it| it, begin).await;
    fixture.call("n1", "").await.unwrap();
    fixture.event("module-stalled", "task `crunch` blocked a shared worker thread").await;
    fixture.event("move-started", "supervision.evict_on_stall").await;
    assert_eq!(
        (fixture.host_of("patient").await, fixture.host_of("neighbour").await),
        ("n2".to_owned(), "n1".to_owned())
    );
    assert_eq!(fixture.call("n1", "").await.unwrap().number, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_module_fails_over_and_node_exits() {
    for register in [(|it| it) as fn(Module) -> Module, |it| it.budget(Budget::new().threads(1))] {
        let fixture =
            SupervisionFixture::start(nodes(2).set("supervision.stuck_threshold", "1s"), register, |_| {}).await;
        let stuck = JoinSet::from_iter([fixture.call("n1", "block")]);
        let failure = within("the node to fail", fixture.node("n1").failed()).await;
        assert!(matches!(&failure, NodeFailure::Stuck(module) if module.as_str() == "patient"), "{failure}");
        fixture.event("assigned", "in-memory state on n1 was lost: the module is stuck on n1").await;
        assert_eq!(
            (fixture.host_of("patient").await, fixture.host_of("neighbour").await),
            ("n2".to_owned(), "n2".to_owned())
        );
        assert!(fixture.events("neighbour").await.iter().any(|event| event.0 == "moved"));
        fixture.call("n1", "").await.unwrap();
        fixture.release();
        assert_eq!(
            stuck.join_all().await.remove(0).unwrap_err().code(),
            Code::Unavailable,
            "the call should be fenced"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pinned_stuck_module_is_reported_and_can_recover() {
    let fixture = SupervisionFixture::start(nodes(2).set("supervision.stuck_threshold", "1s"), |it| it, |_| {}).await;
    fixture.try_apply("[module.patient]\npin = { node = \"n1\", reason = \"test\" }").await.unwrap();
    let stuck = JoinSet::from_iter([fixture.call("n1", "block")]);
    fixture.wait_for_problem("the node will keep running because no other node can take over").await;
    fixture.neighbor_responds().await;
    fixture.release();
    stuck.join_all().await.remove(0).unwrap();
}
