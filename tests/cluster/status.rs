//! Tests that `outpost status` reports the root cause of failing calls in a single line (INV-17).

use std::{sync::Arc, time::Duration};

use outpost::{App, BoxError, Budget, Context, Module, Shards, StateClass, testing::NoServices};
use outpost_proto::admin::v1::Cluster;
use outpost_testkit::nodes;
use outpost_tests::{
    closures::ClosureEntities,
    cluster::TestCluster,
    keyed::{
        CounterControls, Unserved, counter,
        v1::{CounterHandle, Step, counter_server::CounterServer},
    },
    processes::{Fleet, START},
};

pub(crate) const UNREACHABLE_STORE: &str = "postgres://shop@127.0.0.1:1/shop?sslmode=disable";

fn counters(rig: &Arc<CounterControls>) -> Module {
    counter(rig, |it| it).sharded(Shards::new(6))
}

pub(crate) fn idle() -> App {
    App::new("shop", "1").add(Module::new("idle", || async { Ok::<_, BoxError>(NoServices) }).stateless())
}

/// Returns a program with two durable modules.
pub(crate) fn durable() -> App {
    let limits = ClosureEntities::<u64>::default().module("limits");
    App::new("shop", "1").add(counters(&Arc::default()).state(StateClass::Durable)).add(limits)
}

/// Waits until `node` reports exactly one problem and that problem contains `part`, then returns it.
pub(crate) async fn only_problem(cluster: &TestCluster, node: &str, part: &str) -> String {
    let look = |view: &Cluster| match view.problems.as_slice() {
        [problem] if problem.contains(part) => Ok(problem.clone()),
        problems => Err(format!("{problems:#?}")),
    };
    cluster.wait_until_at(node, part, look).await
}

pub(crate) async fn no_problem(cluster: &TestCluster) {
    let look = |view: &Cluster| {
        let all_serve = view.modules.iter().all(|module| module.state == "serving");
        if all_serve && view.problems.is_empty() { Ok(()) } else { Err(format!("{:#?}", view.problems)) }
    };
    cluster.wait_until("no problem", look).await;
}

/// A node holds a forwarded call for two seconds and then returns it to the sender to be retried.
#[tokio::test]
async fn call_that_waits_for_a_slow_start_and_succeeds_is_no_problem() {
    let (slow, is_slow) = tokio::sync::watch::channel(false);
    let program = move || {
        let is_slow = is_slow.clone();
        let factory = move |ctx: Context| {
            let delay = Duration::from_millis(if *is_slow.borrow() { 3000 } else { 0 });
            ctx.on_activate(move |_| async move {
                tokio::time::sleep(delay).await;
                Ok::<_, BoxError>(())
            });
            async { Ok::<_, BoxError>(CounterServer::new(Unserved)) }
        };
        App::new("shop", "1").add(Module::new("counter", factory).stateless())
    };
    let mut cluster = nodes(3).initial_nodes(1).set("cluster.lease_duration", "2s").start(program).await;
    cluster.move_module("counter", "n3").await;
    cluster.apply("[module.counter]\npin = { node = \"n3\", reason = \"a test\" }").await;
    slow.send_replace(true);
    cluster.kill("n3");
    cluster.restart("n3").await;
    let counters: CounterHandle = cluster.handle("n1");
    let status = counters.get(Step::default()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unimplemented, "the call should reach the module: {status}");
    assert_eq!(cluster.view_at("n3").await.problems.iter().find(|it| it.contains("calls are failing")), None);
}

#[tokio::test]
async fn store_outage_is_one_line() {
    let cluster = nodes(3).set("store.timeout", "300ms").start(durable).await;
    no_problem(&cluster).await;
    cluster.store().fail();
    // Don't match the node list, because the shards may not have spread to all nodes yet.
    let problem = only_problem(&cluster, "n1", "counter, limits: on ").await;
    assert!(problem.contains("store.db is unreachable"), "{problem}");
    cluster.store().heal();
    no_problem(&cluster).await;
}

#[tokio::test]
async fn factory_that_fails_everywhere_is_one_line() {
    let rig = Arc::new(CounterControls::default());
    rig.refuses_to_start.store(true, std::sync::atomic::Ordering::SeqCst);
    // A single node fails to start if a factory fails, so leave the module out on the first node.
    let program = move |node: &str| if node == "n1" { idle() } else { idle().add(counters(&rig)) };
    let cluster = nodes(3).initial_nodes(1).start_each(program).await;
    only_problem(&cluster, "n1", "no licence").await;
}

#[tokio::test]
async fn entity_near_its_size_limit_is_a_problem_until_it_shrinks() {
    let notes = ClosureEntities::<String>::default();
    let shared = notes.clone();
    let mut cluster = nodes(1).start(move || App::new("shop", "1").add(shared.module("notes"))).await;
    no_problem(&cluster).await;
    notes.update("ada", |note| *note = "x".repeat(1800 << 10)).await.unwrap();
    let large = r#"notes: on n1, entity "ada" is 1800 KiB (limit: 2048 KiB)"#;
    only_problem(&cluster, "n1", large).await;

    cluster.stop("n1").await;
    cluster.restart("n1").await;
    no_problem(&cluster).await;
    notes.get("ada").await.unwrap();
    only_problem(&cluster, "n1", large).await;
    notes.update("ada", String::clear).await.unwrap();
    no_problem(&cluster).await;

    notes.update("bob", |note| *note = "x".repeat(3 << 20)).await.unwrap_err();
    only_problem(&cluster, "n1", r#"rejected a write that would grow entity "bob" to 3072 KiB"#).await;
}

#[tokio::test]
async fn isolated_node_without_a_lease_is_a_problem() {
    let setup = nodes(3).initial_nodes(1).set("cluster.lease_duration", "2s");
    let cluster = setup.start(|| App::new("shop", "1").add(counters(&Arc::default()))).await;
    cluster.isolate("n2");
    let look = |view: &Cluster| {
        let is_listed = view.problems.iter().any(|it| it.contains("has no lease because it cannot reach the leader"));
        (is_listed && view.nodes[1].state == "no-lease").then_some(()).ok_or_else(String::new)
    };
    cluster.wait_until_at("n2", "the missing lease", look).await;
    cluster.heal();
    let is_resolved = |view: &Cluster| {
        (view.problems.is_empty() && view.nodes[1].state == "ready").then_some(()).ok_or_else(String::new)
    };
    cluster.wait_until_at("n2", "a new lease", is_resolved).await;
}

/// The test queries the leader, because only the leader knows that the dead node's lease has not expired yet.
#[tokio::test]
async fn dead_node_is_one_line_for_modules_of_all_kinds() {
    let program = || {
        let site = Module::new("site", || async { Ok::<_, BoxError>(NoServices) }).stateless().on_every_node();
        idle().add(site).add(counters(&Arc::default()))
    };
    let mut cluster = nodes(3).initial_nodes(1).set("cluster.lease_duration", "60s").start(program).await;
    cluster.move_module("counter", "n2").await;
    cluster.move_module("idle", "n2").await;
    no_problem(&cluster).await;
    cluster.kill("n2");
    only_problem(&cluster, "n1", "counter/0-5, idle, site: n2 is not responding").await;
}

#[tokio::test]
async fn restarted_node_blames_no_peer() {
    let setup = nodes(3).set("cluster.gossip_interval", "500ms");
    let mut cluster = setup.start(|| App::new("shop", "1").add(counters(&Arc::default()))).await;
    cluster.move_module("counter", "n2").await;
    cluster.stop("n3").await;
    cluster.restart("n3").await;
    let has_found_all = |view: &Cluster| {
        assert!(view.problems.iter().all(|it| it.starts_with("n3 is starting up")), "{:#?}", view.problems);
        if view.nodes.iter().all(|node| node.state == "ready") { Ok(()) } else { Err(format!("{:?}", view.nodes)) }
    };
    cluster.wait_until_at("n3", "all nodes", has_found_all).await;
}

#[tokio::test]
async fn dead_leader_is_not_reported_as_leader() {
    let setup = nodes(3).set("cluster.gossip_interval", "50ms").set("cluster.phi_threshold", "4");
    let mut cluster = setup.set("cluster.lease_duration", "2s").start(|| App::new("shop", "1")).await;
    let leader = cluster.view_at("n1").await.leader;
    cluster.kill(&leader);
    let has_new_leader = |view: &Cluster| {
        if view.leader.is_empty() || view.leader == leader { Err(view.leader.clone()) } else { Ok(()) }
    };
    cluster.wait_until("a new leader", has_new_leader).await;
}

#[tokio::test]
async fn broken_link_between_healthy_nodes_is_a_problem() {
    let setup = nodes(3).initial_nodes(1).set("cluster.max_call_wait", "500ms");
    let cluster = setup.start(|| App::new("shop", "1").add(counters(&Arc::default()))).await;
    cluster.move_module("counter", "n2").await;
    cluster.partition("n2", "n3");
    let counters: CounterHandle = cluster.handle("n3");
    let step = Step { key: "ada".to_owned(), ..Step::default() };
    let calls = async {
        // Until n3 has learned of the move, its calls can still reach the module through the previous host.
        while counters.get(step.clone()).await.is_ok() {
            tokio::task::yield_now().await;
        }
        loop {
            counters.get(step.clone()).await.unwrap_err();
        }
    };
    tokio::select! {
        () = calls => {}
        _ = only_problem(&cluster, "n1", "counter: on n3, calls are failing before they reach the module: node `n2`") => {}
    }
}

#[tokio::test]
async fn budget_that_keeps_refusing_calls_is_a_problem_until_it_stops() {
    let rig = Arc::new(CounterControls::default());
    let shared = Arc::clone(&rig);
    let program = move || App::new("shop", "1").add(counters(&shared).budget(Budget::new().concurrency(1).queue(0)));
    let cluster = nodes(1).start(program).await;
    no_problem(&cluster).await;
    let counters: CounterHandle = cluster.handle("n1");
    let step = Step { key: "ada".to_owned(), ..Step::default() };
    rig.calls.shut(true);
    let refused = async {
        rig.calls.reached(1).await;
        loop {
            counters.get(step.clone()).await.unwrap_err();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        held = counters.get(Step { waits: true, ..step.clone() }) => panic!("the call should block: {held:?}"),
        () = refused => {}
        _ = only_problem(&cluster, "n1", "counter: on n1, calls are being rejected because the module is over its budget") => {}
    }
    rig.calls.shut(false);
    no_problem(&cluster).await;
}

/// Simulates a very tight CPU quota by repeatedly freezing a node for longer than the usable part of its lease.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn node_that_is_starved_of_cpu_does_not_look_healthy() {
    let fleet = Fleet::started(env!("CARGO_BIN_EXE_node"), 2, &["cluster.lease_duration=4s"]).await;
    let leader = fleet.index(&fleet.settled(0, 2, START).await.leader);
    let starve = async {
        loop {
            fleet.freeze(1 - leader);
            tokio::time::sleep(Duration::from_millis(2800)).await;
            fleet.thaw(1 - leader);
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
    };
    let is_listed = |view: &Cluster| view.problems.iter().any(|it| it.contains("CPU starvation"));
    tokio::select! {
        () = starve => {}
        _ = fleet.until(leader, "the unstable lease", Duration::from_secs(60), is_listed) => {}
    }
}
