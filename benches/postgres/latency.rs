//! Measures write latency with a single caller.

use std::{ops::Range, time::Duration};

use outpost_tests::measure::median;

use crate::{Options, cli::print_header, client, deployment::Deployment, load::Workload, ratio};

const DELAYS_MS: [u64; 2] = [2, 10];
const WORKLOADS: [&str; 3] = ["loaded entity", "sleeping entity", "loaded entity, `Idempotency-Key`"];

struct Contender {
    deployment: Deployment,
    loaded: Range<usize>,
    /// Median latency of each round in milliseconds, indexed by workload and delay.
    rounds: [[Vec<f64>; DELAYS_MS.len()]; WORKLOADS.len()],
}

impl Contender {
    async fn run_round(&mut self, delay: usize, time: Duration) {
        // Every call takes more than a millisecond, so these wallets last for the whole round.
        let sleeping = self.deployment.store_wallets(time.as_millis() as usize).await;
        let workloads = [
            Workload::Deposits(self.loaded.clone()),
            Workload::first_deposits(sleeping),
            Workload::IdempotentDeposits(self.loaded.clone()),
        ];
        for (workload, rounds) in workloads.into_iter().zip(&mut self.rounds) {
            rounds[delay].push(client::run(self.deployment.address(), workload, 1, time).await.p50_ms);
        }
    }

    fn p50(&self, workload: usize) -> [f64; DELAYS_MS.len()] {
        self.rounds[workload].clone().map(median)
    }
}

pub(crate) async fn run(options: &Options) {
    let mut contenders = Vec::new();
    for build in &options.builds {
        let mut deployment = Deployment::start(build, 1).await;
        let loaded = deployment.load_wallets(1000).await;
        contenders.push(Contender { deployment, loaded, rounds: Default::default() });
    }
    let mut rtts = [0.0; DELAYS_MS.len()];
    for (delay, milliseconds) in DELAYS_MS.into_iter().enumerate() {
        for contender in &mut contenders {
            rtts[delay] = contender.deployment.database.set_delay(milliseconds).await;
        }
        for _ in 0..options.rounds {
            for contender in &mut contenders {
                contender.run_round(delay, options.time).await;
            }
        }
    }

    let columns = [
        "write to",
        "build",
        "p50 at 2 ms (ms)",
        "in RTTs",
        "p50 at 10 ms (ms)",
        "in RTTs",
        "round trips (slope)",
        "vs. baseline at 10 ms",
    ];
    print_header("`latency`: one caller", &columns);
    let [near_rtt, far_rtt] = rtts;
    for (workload, name) in WORKLOADS.into_iter().enumerate() {
        let baseline = contenders.get(1).map(|baseline| baseline.p50(workload)[1]);
        for (build, contender) in options.builds.iter().zip(&contenders) {
            let [near, far] = contender.p50(workload);
            println!(
                "| {name} | {} | {near:.2} | {:.2} | {far:.2} | {:.2} | {:.2} | {} |",
                build.name,
                near / near_rtt,
                far / far_rtt,
                (far - near) / (far_rtt - near_rtt),
                ratio(far, baseline),
            );
        }
    }
    println!(
        "\n`SELECT 1` took {near_rtt:.2} and {far_rtt:.2} ms. The slope is the increase in latency divided by the \
         increase in RTT, which excludes fixed costs such as fsync."
    );
}
