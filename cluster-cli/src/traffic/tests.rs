use outpost_proto::admin::v1::{MethodTraffic, NodeTraffic, SupervisedModule, TrafficResponse};

use super::{diagnosis, rates::TrafficRates};

/// Returns the counters after `seconds` of steady traffic, in which clients call `front` on node `a`, and `front` calls
/// `back` on node `b`.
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

fn rates() -> TrafficRates {
    TrafficRates::between(&counters(5), &counters(7))
}

#[test]
fn rates_are_correct_for_running_new_and_restarted_nodes() {
    let mut old = counters(100);
    for node in old.nodes.iter_mut() {
        node.started_ms += 1;
    }
    for before in [counters(5), TrafficResponse::default(), old] {
        let it = TrafficRates::between(&before, &counters(8)).edges()[&("front", "back")].measured();
        assert_eq!((it.calls_per_second, it.errors_per_second, it.remote_per_second), (4000.0, 1.0, 4000.0));
        assert_eq!((it.p50_seconds, it.p99_seconds), (Some(0.006), Some(0.0109)));
    }
    assert!(TrafficRates::between(&counters(5), &counters(5)).flows.is_empty());
}

#[test]
fn not_found_is_a_rejection_and_not_an_error() {
    let mut after = counters(1);
    after.nodes[0].calls[0].codes = vec![0, 0, 0, 0, 0, 7];
    let rates = TrafficRates::between(&TrafficResponse::default(), &after);
    let sum = &rates.edges()[&("(clients)", "front")];
    assert_eq!((sum.measured().errors_per_second, sum.rejections()), (0.0, [("NOT_FOUND", 7.0)].into()));
}

#[test]
fn diagnosis_blames_the_callee_and_not_its_caller() {
    let rates = rates();
    let profiles = diagnosis::profiles(&rates);
    let explain = |module| diagnosis::explain(module, &profiles[module], &rates).join(" ");
    assert!(profiles["back"].own > profiles["front"].own);
    assert_eq!(
        explain("front"),
        "Calls take 10 ms on average. Of that, 9.6 ms is spent calling other modules, mostly back."
    );
    assert!(explain("back").ends_with(
        "2.0 ms is spent in the module itself, mostly in back/Get. Calls spend 1.5 ms queued for the module's budget \
         (concurrency = 1)."
    ));
}
