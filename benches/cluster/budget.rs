//! Compares remote calls of a module that has a budget with those of one that has none.

use std::time::Duration;

use outpost_tests::measure::runtime;

use crate::{
    plan::{Plan, Workload},
    remote::{Sides, Way},
    report::{Report, hundredths, tenths, whole},
    rounds::{Part, Sample, middle, progress, ratio, turns},
};

/// The budget of each host. No call has to wait for this one, so the figures show what the budget itself costs.
const BUDGETS: [&str; 2] = ["", "concurrency = 256"];
const LOADS: [Workload; 2] = [Workload::new(100, 1), Workload::new(100, 64)];

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("budget", "remote calls of a module with a budget");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let sides = [Sides::start(None).await, Sides::start(None).await];
    sides[1].nodes.give_budget(BUDGETS[1]).await;
    let ways = sides.each_ref().map(|side| Way::Link(side.handle.clone()));
    for way in &ways {
        way.load(LOADS[1], Duration::from_millis(500)).await;
    }
    let mut rows = Vec::new();
    for load in LOADS {
        let mut rounds = [const { Vec::new() }; BUDGETS.len()];
        for round in 0..plan.rounds {
            progress("budget", round, plan.rounds);
            for turn in turns(BUDGETS.len(), round) {
                let host = sides[turn].nodes.node("node-1").pid();
                rounds[turn].push(Sample::of(host, ways[turn].load(load, plan.time)).await);
            }
        }
        let rate: Part = |sample| sample.loaded.rate;
        for (budget, own) in BUDGETS.iter().zip(&rounds) {
            rows.push(vec![
                whole(load.in_flight as f64),
                if budget.is_empty() { "none" } else { budget }.into(),
                whole(middle(own, rate)),
                hundredths(ratio(own, &rounds[0], rate)),
                tenths(middle(own, |sample| sample.server)),
            ]);
        }
    }
    report.table("100 bytes", &["in flight", "budget", "calls/s", "ratio", "the host's CPU us a call"], rows);
    for side in sides {
        side.stop().await;
    }
}
