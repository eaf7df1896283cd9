use std::time::Duration;

use outpost_proto::admin::v1::{
    Cluster, ClusterModule, MethodTraffic, ModuleHost, NodeTraffic, PlanResponse, PlannedChange, SupervisedModule,
    TrafficResponse,
};

use super::{advice, diagnosis, price::Price, rates::Rates};

/// Returns the counters of a cluster with steady calls: clients call `front` on `a`, which calls `back` on `b`.
fn counters(seconds: u64) -> TrafficResponse {
    let calls = |from: &str, module: &str, route: &str, rate: u64, us: u64| MethodTraffic {
        module: module.to_owned(),
        method: format!("{module}/Get"),
        from: from.to_owned(),
        route: route.to_owned(),
        codes: vec![(rate - 1) * seconds, seconds],
        durations: vec![0, rate * seconds, 0],
        sum_ns: rate * seconds * us * 1000,
        trace_id: String::new(),
    };
    let node = |name: &str| NodeTraffic {
        name: name.to_owned(),
        uptime_us: seconds * 1_000_000,
        bounds_us: vec![1000, 11_000],
        ..NodeTraffic::default()
    };
    let made = vec![calls("(clients)", "front", "local", 1000, 10_000), calls("front", "back", "remote", 4000, 2400)];
    let queue = SupervisedModule {
        name: "back".to_owned(),
        queued_us: seconds * 4000 * 1500,
        budget: vec!["concurrency = 1".to_owned()],
        ..SupervisedModule::default()
    };
    let b = NodeTraffic { served: vec![calls("", "back", "", 4000, 2000)], modules: vec![queue], ..node("b") };
    TrafficResponse { nodes: vec![NodeTraffic { calls: made, ..node("a") }, b], problems: Vec::new() }
}

fn rates() -> Rates {
    Rates::between(&counters(5), &counters(7))
}

fn cluster(kind: &str) -> Cluster {
    let module = |name: &str, kind: &str, node: &str| ClusterModule {
        name: name.to_owned(),
        kind: kind.to_owned(),
        hosts: vec![ModuleHost { node: node.to_owned(), ..ModuleHost::default() }],
        ..ClusterModule::default()
    };
    let shards = vec![module("back/0", "shard", "b"); if kind == "sharded" { 4 } else { 0 }];
    Cluster {
        modules: vec![module("front", "exclusive", "a"), ClusterModule { shards, ..module("back", kind, "b") }],
        ..Cluster::default()
    }
}

fn change(module: &str, from: &str, to: &str, count: u32) -> PlannedChange {
    let nodes = |letters: &str| letters.chars().map(String::from).collect();
    PlannedChange { module: module.to_owned(), from: nodes(from), to: nodes(to), count, reason: String::new() }
}

#[test]
fn rates_hold_for_a_running_a_new_and_a_restarted_node() {
    let mut old = counters(100);
    for node in old.nodes.iter_mut() {
        node.started_ms += 1;
    }
    for before in [counters(5), TrafficResponse::default(), old] {
        let it = Rates::between(&before, &counters(8)).edges()[&("front", "back")].measured();
        assert_eq!((it.calls_per_second, it.errors_per_second, it.remote_per_second), (4000.0, 1.0, 4000.0));
        assert_eq!((it.p50_seconds, it.p99_seconds), (Some(0.006), Some(0.0109)));
    }
    assert!(Rates::between(&counters(5), &counters(5)).flows.is_empty());
}

#[test]
fn price_counts_each_edge_that_a_move_changes() {
    let price = |kind, change| Price::of(&[change], &cluster(kind), &rates(), Duration::from_micros(100));
    assert_eq!(
        price("exclusive", change("front", "a", "b", 1)).to_string(),
        "3,000 fewer calls a second between nodes, which saves about 0.30 cores\n  \
         front -> back: 4,000 fewer; on average 400 us faster\n  (clients) -> front: 1,000 more; on average 400 us slower"
    );
    assert_eq!(price("exclusive", change("back", "b", "c", 1)).remote_per_second, 0.0);
    assert_eq!(price("replicated", change("back", "b", "ab", 1)).remote_per_second, -4000.0);
    assert_eq!(price("sharded", change("back/0-2", "b", "a", 3)).remote_per_second, -3000.0);
}

#[test]
fn advice_adds_one_rule_and_keeps_the_others() {
    for (kind, rule) in
        [("exclusive", Some("with = ['front']")), ("replicated", Some("replicas = 'every'")), ("sharded", None)]
    {
        let document = |rule: &str| format!("[module.back]\nthreads = 2\n{rule}").parse::<toml::Table>().unwrap();
        assert_eq!(advice::pairs(&cluster(kind), &rates(), 10.0)[0].joined_in(document("")), rule.map(document));
        assert!(advice::pairs(&cluster(kind), &rates(), 4001.0).is_empty());
    }
}

#[test]
fn advice_loses_no_state_and_spares_busy_nodes() {
    let mut cluster = cluster("exclusive");
    let mut rates = rates();
    let plan = PlanResponse { changes: vec![change("back", "b", "a", 1)], ..PlanResponse::default() };
    assert_eq!(advice::objection(&plan, &cluster, &rates), None);
    rates.cpu.insert("a".to_owned(), 0.9);
    assert_eq!(advice::objection(&plan, &cluster, &rates).unwrap(), "a is busy already");
    cluster.modules[1].state_class = "fixed".to_owned();
    assert_eq!(advice::objection(&plan, &cluster, &rates).unwrap(), "back would lose its state");
}

#[test]
fn diagnosis_blames_the_callee_and_not_its_caller() {
    let rates = rates();
    let profiles = diagnosis::profiles(&rates);
    let why = |module| diagnosis::explain(module, &profiles[module], &rates).join(" ");
    assert!(profiles["back"].own > profiles["front"].own);
    assert_eq!(
        why("front"),
        "A call takes 10 ms on average. The module waits 9.6 ms of that for other modules, most of all for back."
    );
    assert!(why("back").ends_with(
        "2.0 ms of that, most of all in back/Get. A call waits 1.5 ms for room in the module's budget (concurrency = 1)."
    ));
}
