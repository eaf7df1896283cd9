//! Modules that hold shared threads: for a while, or for ever.

use std::collections::HashSet;

use outpost::{Budget, NodeFailure};
use outpost_proto::admin::v1::{CordonRequest, admin_client::AdminClient};
use outpost_tests::{cluster::connection, measure::runtime};
use tokio::task::JoinSet;

use super::*;

/// Both nodes share the test's only thread. An answer leaves only if the lease has held since the call began.
#[tokio::test]
async fn module_that_holds_all_workers_costs_no_lease_and_no_call_of_an_operator() {
    let ward = Ward::start(nodes(2).set("cluster.lease_duration", "2s"), |it| it, |_| {}).await;
    ward.move_module("patient", "n2").await;
    let address = ward.node("n2").admin_address().unwrap();
    let script = Arc::clone(&ward.script);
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
    ward.call("n1", "block").await.unwrap();
    let troubles = operator.join().unwrap();
    assert!(
        troubles.starts_with("on n2, /kinds.v1.Relay/Unary has held a shared thread once, for up to "),
        "{troubles}"
    );
    assert!(troubles.contains("set `threads = 1` in [module.patient]"), "{troubles}");
    ward.event("module-stalled", "/kinds.v1.Relay/Unary").await;
}

/// Lets two calls of a quick method block, and makes another call on their connection. Does all that twice.
async fn block_a_connection<F>(ward: &Ward, call: impl Fn(&'static str) -> F)
where
    F: Future<Output = Result<Answer, Status>> + Send + 'static,
{
    let mut tasks = HashSet::new();
    for held in [2, 4] {
        // Only the task of a connection runs several calls.
        let runs_inline = async || (!tasks.insert(call("task").await.unwrap().text)).then_some(()).ok_or(String::new());
        until("a quick call", runs_inline).await;
        let blocked = JoinSet::from_iter([call("block"), call("block")]);
        ward.script_shows(|script| script.held.load(SeqCst) == held).await;
        let first = within("a call on the same connection", call("task")).await.unwrap();
        assert_ne!(call("task").await.unwrap(), first, "no further call can hold up the connection");
        ward.release();
        for response in within("the answers of the calls that have blocked", blocked.join_all()).await {
            response.unwrap();
        }
        ward.script.released.send_replace(false);
    }
}

/// A proxy has the calls of many clients on one connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn quick_method_that_blocks_holds_up_no_other_call_of_its_client() {
    let ward = Ward::start(nodes(1).set("supervision.inline_threshold", "1h"), |it| it, |_| {}).await;
    let client = RelayClient::new(connection(ward.node("n1").ingress_address()));
    let call = |text| {
        let mut client = client.clone();
        async move { client.unary(ask(text)).await.map(Response::into_inner) }
    };
    block_a_connection(&ward, call).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn quick_method_that_blocks_holds_up_no_other_call_of_another_node() {
    let ward = Ward::start(nodes(2).set("supervision.inline_threshold", "1h"), |it| it, |_| {}).await;
    block_a_connection(&ward, |text| ward.call("n2", text)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn task_that_has_handed_its_worker_on_is_not_blamed() {
    let begin = |patient: &Patient| {
        patient.supervise("polite", RestartPolicy::Never, |it| async move {
            tokio::task::block_in_place(|| it.script.block());
            Ok(())
        });
        patient.ctx.every("rude", 1000 * MS, || async {
            // Samples can't tell two polls apart that begin within one interval.
            tokio::time::sleep(300 * MS).await;
            std::thread::sleep(400 * MS);
        });
    };
    let ward = Ward::start(nodes(1), |it| it, begin).await;
    let stalls = format!("{:?}", ward.tree_shows("n1", |it| !it.stalls.is_empty()).await.stalls);
    assert!(stalls.contains("rude") && !stalls.contains("polite"), "{stalls}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn noisy_module_is_ejected_with_its_state() {
    let setup = nodes(2).set("supervision.evict_on_stall", "true").set("supervision.stall_threshold", "100ms");
    let begin = |it: &Patient| it.ctx.every("crunch", 100 * MS, || async { std::thread::sleep(300 * MS) });
    let ward = Ward::start(setup, |it| it, begin).await;
    ward.call("n1", "").await.unwrap();
    ward.event("module-stalled", "task `crunch` has held").await;
    ward.event("move-started", "supervision.evict_on_stall").await;
    assert_eq!((ward.host_of("patient").await, ward.host_of("neighbour").await), ("n2".to_owned(), "n1".to_owned()));
    assert_eq!(ward.call("n1", "").await.unwrap().number, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_module_is_fenced_and_taken_over_and_its_node_ends_when_empty() {
    for register in [(|it| it) as fn(Module) -> Module, |it| it.budget(Budget::new().threads(1))] {
        let ward = Ward::start(nodes(2).set("supervision.stuck_threshold", "1s"), register, |_| {}).await;
        let stuck = JoinSet::from_iter([ward.call("n1", "block")]);
        let failure = within("the node's end", ward.node("n1").failed()).await;
        assert!(matches!(&failure, NodeFailure::Stuck(module) if module.as_str() == "patient"), "{failure}");
        ward.event("assigned", "what it had in memory on n1 is lost: it is stuck on n1").await;
        assert_eq!(
            (ward.host_of("patient").await, ward.host_of("neighbour").await),
            ("n2".to_owned(), "n2".to_owned())
        );
        assert!(ward.events("neighbour").await.iter().any(|event| event.0 == "moved"));
        ward.call("n1", "").await.unwrap();
        ward.release();
        assert_eq!(stuck.join_all().await.remove(0).unwrap_err().code(), Code::Unavailable, "a fenced answer");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_module_that_nobody_can_take_is_reported_and_may_recover() {
    let ward = Ward::start(nodes(2).set("supervision.stuck_threshold", "1s"), |it| it, |_| {}).await;
    ward.try_apply("[module.patient]\npin = { node = \"n1\", reason = \"test\" }").await.unwrap();
    let stuck = JoinSet::from_iter([ward.call("n1", "block")]);
    ward.why_says("the node stays up, since no other node could take over").await;
    ward.neighbor_responds().await;
    ward.release();
    stuck.join_all().await.remove(0).unwrap();
}
