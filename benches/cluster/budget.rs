//! Measures the overhead that a budget adds to remote calls.

use std::time::Duration;

use outpost_tests::measure::runtime;

use crate::{
    plan::{Plan, Workload},
    remote::{Testbed, Transport},
    report::{Report, hundredths, tenths, whole},
    rounds::{Metric, Sample, median_of, progress, ratio, rotation},
};

/// Budget of each host. The limit is never reached, so the results show only the cost of enforcing it.
const BUDGETS: [&str; 2] = ["", "concurrency = 256"];
const LOADS: [Workload; 2] = [Workload::new(100, 1), Workload::new(100, 64)];

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("budget", "remote calls to a module with a budget");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let testbeds = [Testbed::start(None).await, Testbed::start(None).await];
    testbeds[1].nodes.set_budget(BUDGETS[1]).await;
    let transports = testbeds.each_ref().map(|testbed| Transport::Link(testbed.handle.clone()));
    for transport in &transports {
        transport.load(LOADS[1], Duration::from_millis(500)).await;
    }
    let mut rows = Vec::new();
    for load in LOADS {
        let mut rounds = [const { Vec::new() }; BUDGETS.len()];
        for round in 0..plan.rounds {
            progress("budget", round, plan.rounds);
            for turn in rotation(BUDGETS.len(), round) {
                let host = testbeds[turn].nodes.node("node-1").pid();
                rounds[turn].push(Sample::of(host, transports[turn].load(load, plan.time)).await);
            }
        }
        let rate: Metric = |sample| sample.loaded.rate;
        for (budget, own) in BUDGETS.iter().zip(&rounds) {
            rows.push(vec![
                whole(load.in_flight as f64),
                if budget.is_empty() { "none" } else { budget }.into(),
                whole(median_of(own, rate)),
                hundredths(ratio(own, &rounds[0], rate)),
                tenths(median_of(own, |sample| sample.server)),
            ]);
        }
    }
    report.table(
        "100 B payload",
        &["in flight", "budget", "req/s", "vs. no budget", "server CPU per request (µs)"],
        rows,
    );
    for testbed in testbeds {
        testbed.stop().await;
    }
}
