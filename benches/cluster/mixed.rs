//! Measures head-of-line blocking of small calls by large calls between the same two processes.

use std::time::Duration;

use futures_util::future::join;
use outpost_tests::measure::{LoadStats, runtime};

use crate::{
    plan::{Plan, Workload},
    remote::{Testbed, Transport},
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{median_of, progress, rotation},
    targets::Target,
};

/// Workload of the small calls, as payload size and number of calls in flight.
const SMALL: Workload = Workload::new(100, 16);
const LARGE: Workload = Workload::new(1 << 20, 2);

const LINK: &str = "Outpost";

struct MixedResults {
    name: &'static str,
    small: Transport,
    large: Transport,
    rounds: Vec<MixedSample>,
}

#[derive(Debug, Clone, Copy)]
struct MixedSample {
    /// Results for small calls on their own.
    alone: LoadStats,
    /// Results for small calls while large calls are in flight.
    mixed: LoadStats,
    large: LoadStats,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("mixed", "small calls competing with large calls");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let testbed = Testbed::start(None).await;
    let tonic = Transport::Tonic(testbed.tonic.clone());
    let another = Transport::Tonic(testbed.new_tonic_channel().await);
    let tarpc = Transport::Tarpc(testbed.tarpc.clone());
    let new_tarpc_client = Transport::Tarpc(testbed.new_tarpc_client().await);
    let handle = Transport::Link(testbed.handle.clone());
    let mut all = [
        ("tonic, shared connection", tonic.clone(), tonic.clone()),
        ("tonic, separate connections", tonic, another),
        (LINK, handle.clone(), handle),
        ("tarpc, shared connection", tarpc.clone(), tarpc.clone()),
        ("tarpc, separate connections", tarpc, new_tarpc_client),
    ]
    .map(|(name, small, large)| MixedResults { name, small, large, rounds: Vec::new() });
    for measured in &all {
        measured.sample(Duration::from_millis(250)).await;
    }
    for round in 0..plan.rounds {
        progress("mixed", round, plan.rounds);
        for index in rotation(all.len(), round) {
            let sample = all[index].sample(plan.time).await;
            all[index].rounds.push(sample);
        }
    }
    let rows = all.iter().map(|MixedResults { name, rounds, .. }| {
        let longer = |metric: fn(&LoadStats) -> f64| {
            hundredths(median_of(rounds, |round| metric(&round.mixed) / metric(&round.alone)))
        };
        vec![
            Cell::from(*name),
            whole(median_of(rounds, |round| round.alone.rate)),
            whole(median_of(rounds, |round| round.mixed.rate)),
            whole(median_of(rounds, |round| round.alone.p50)),
            whole(median_of(rounds, |round| round.mixed.p50)),
            longer(|loaded| loaded.p50),
            whole(median_of(rounds, |round| round.mixed.p99)),
            longer(|loaded| loaded.p99),
            tenths(median_of(rounds, |round| round.large.rate) * LARGE.bytes as f64 / f64::from(1 << 20)),
        ]
    });
    let columns = [
        "transport",
        "small req/s, alone",
        "small req/s, mixed",
        "p50 alone (µs)",
        "p50 mixed (µs)",
        "p50 vs. alone",
        "p99 mixed (µs)",
        "p99 vs. alone",
        "large calls, each direction (MiB/s)",
    ];
    let Workload { bytes, in_flight: small } = SMALL;
    let Workload { bytes: large_bytes, in_flight: large } = LARGE;
    let title = format!("{small} x {bytes} B and {large} x {} MiB in flight", large_bytes >> 20);
    report.table(&title, &columns, rows.collect());
    let link = all.iter().find(|measured| measured.name == LINK).expect("the Outpost transport is always measured");
    let longer = median_of(&link.rounds, |round| round.mixed.p50 / round.alone.p50);
    report.target(Target::at_most("small calls mixed with large calls", "p50 latency vs. alone", longer, 1.5));
    testbed.stop().await;
}

impl MixedResults {
    async fn sample(&self, time: Duration) -> MixedSample {
        let alone = self.small.load(SMALL, time).await;
        let (mixed, large) = join(self.small.load(SMALL, time), self.large.load(LARGE, time)).await;
        MixedSample { alone, mixed, large }
    }
}
