//! Measures small calls while large calls are in flight between the same two processes.

use std::time::Duration;

use futures_util::future::join;
use outpost_tests::measure::{Loaded, runtime};

use crate::{
    plan::{Plan, Workload},
    remote::{Sides, Way},
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{middle, progress, turns},
    targets::Target,
};

/// The payload in bytes and the number of calls in flight.
const SMALL: Workload = Workload::new(100, 16);
const LARGE: Workload = Workload::new(1 << 20, 2);

const LINK: &str = "a handle, over a link";

struct Measured {
    name: &'static str,
    small: Way,
    large: Way,
    rounds: Vec<Sample>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    /// Small calls without large ones.
    alone: Loaded,
    /// Small calls beside large ones.
    beside: Loaded,
    large: Loaded,
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("mixed", "small calls while large ones are under way");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let sides = Sides::start(None).await;
    let tonic = Way::Tonic(sides.tonic.clone());
    let another = Way::Tonic(sides.tonic_again().await);
    let tarpc = Way::Tarpc(sides.tarpc.clone());
    let tarpc_again = Way::Tarpc(sides.tarpc_again().await);
    let handle = Way::Link(sides.handle.clone());
    let mut all = [
        ("stock tonic, one connection", tonic.clone(), tonic.clone()),
        ("stock tonic, one connection for each size", tonic, another),
        (LINK, handle.clone(), handle),
        ("tarpc, one connection", tarpc.clone(), tarpc.clone()),
        ("tarpc, one connection for each size", tarpc, tarpc_again),
    ]
    .map(|(name, small, large)| Measured { name, small, large, rounds: Vec::new() });
    for measured in &all {
        measured.sample(Duration::from_millis(250)).await;
    }
    for round in 0..plan.rounds {
        progress("mixed", round, plan.rounds);
        for index in turns(all.len(), round) {
            let sample = all[index].sample(plan.time).await;
            all[index].rounds.push(sample);
        }
    }
    let rows = all.iter().map(|Measured { name, rounds, .. }| {
        let longer =
            |part: fn(&Loaded) -> f64| hundredths(middle(rounds, |round| part(&round.beside) / part(&round.alone)));
        vec![
            Cell::from(*name),
            whole(middle(rounds, |round| round.alone.rate)),
            whole(middle(rounds, |round| round.beside.rate)),
            whole(middle(rounds, |round| round.alone.p50)),
            whole(middle(rounds, |round| round.beside.p50)),
            longer(|loaded| loaded.p50),
            whole(middle(rounds, |round| round.beside.p99)),
            longer(|loaded| loaded.p99),
            tenths(middle(rounds, |round| round.large.rate) * LARGE.bytes as f64 / f64::from(1 << 20)),
        ]
    });
    let columns = [
        "way",
        "small calls/s alone",
        "beside large ones",
        "p50 us alone",
        "beside",
        "times as long",
        "p99 us beside",
        "times as long as alone",
        "MiB/s of large ones, each way",
    ];
    let Workload { bytes, in_flight: small } = SMALL;
    let Workload { bytes: large_bytes, in_flight: large } = LARGE;
    let title = format!("{small} calls of {bytes} bytes in flight, beside {large} of {} MiB", large_bytes >> 20);
    report.table(&title, &columns, rows.collect());
    let link = all.iter().find(|measured| measured.name == LINK).expect("it was measured");
    let longer = middle(&link.rounds, |round| round.beside.p50 / round.alone.p50);
    report.target(Target::at_most("small calls beside large ones", "p50, beside that alone", longer, 1.5));
    sides.stop().await;
}

impl Measured {
    async fn sample(&self, time: Duration) -> Sample {
        let alone = self.small.load(SMALL, time).await;
        let (beside, large) = join(self.small.load(SMALL, time), self.large.load(LARGE, time)).await;
        Sample { alone, beside, large }
    }
}
