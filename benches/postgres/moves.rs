//! Measures how long a caller has to wait while its shard moves to another node.

use std::pin::pin;

use outpost_proto::{admin::v1::Cluster, shard::AsKey as _};
use outpost_tests::{measure::quantile, processes::module};
use tokio::time::Instant;

use crate::{
    Build, Options,
    cli::print_header,
    client::{Caller as _, Connection, TIMEOUT},
    deployment::Deployment,
    load::Workload,
    ratio,
};

const MOVES: usize = 100;
const DELAY_MS: u64 = 2;

pub(crate) async fn run(options: &Options) {
    let mut results = Vec::new();
    for build in &options.builds {
        results.push(measure(build).await);
    }
    let columns = ["build", "slowest write of a move, p50 (ms)", "vs. baseline", "max (ms)"];
    print_header(&format!("`move`: {MOVES} moves of a shard, with the database {DELAY_MS} ms away"), &columns);
    let median = |pauses: &[f64]| quantile(pauses.iter().copied(), 0.5);
    let baseline = results.get(1).map(|pauses| median(pauses));
    for (build, pauses) in options.builds.iter().zip(&results) {
        let ratio = ratio(median(pauses), baseline);
        let max = quantile(pauses.iter().copied(), 1.0);
        println!("| {} | {:.1} | {ratio} | {max:.1} |", build.name, median(pauses));
    }
}

/// Returns the latency of the slowest write during each move, in milliseconds.
async fn measure(build: &Build) -> Vec<f64> {
    let mut deployment = Deployment::start(build, 2).await;
    deployment.database.set_delay(DELAY_MS).await;
    // With 256 shards, the upper byte of the hash is the shard index.
    let index = usize::from("0".key_hash() >> 8);
    let shard = format!("wallets/{index}");
    let fleet = &deployment.fleet;
    let mut connection = Connection::open(deployment.address()).await;
    let mut pauses = Vec::new();
    // The shard may already be on the target of the first move, so that one is discarded.
    for number in 0..=MOVES {
        let target = number % 2;
        let moving = async {
            fleet.start_move(0, &shard, target).await.expect("failed to move shard");
            fleet.until(0, "the move", TIMEOUT, |view| is_served_by(view, &shard, &fleet.node(target).name)).await;
        };
        let mut moving = pin!(moving);
        let mut has_moved = false;
        let mut slowest_ms: f64 = 0.0;
        while !has_moved {
            let started_at = Instant::now();
            let mut workload = Workload::Deposits(0..1);
            let mut call = pin!(workload.call(&mut connection));
            let result = tokio::select! {
                result = &mut call => result,
                () = &mut moving => {
                    has_moved = true;
                    call.await
                }
            };
            result.expect("call failed");
            slowest_ms = slowest_ms.max(started_at.elapsed().as_secs_f64() * 1000.0);
        }
        pauses.push(slowest_ms);
    }
    pauses.split_off(1)
}

fn is_served_by(view: &Cluster, shard: &str, node: &str) -> bool {
    let shards = &module(view, "wallets").expect("module `wallets` not found").shards;
    let shard = shards.iter().find(|it| it.name == shard).expect("shard not found");
    shard.moving_to.is_empty() && shard.hosts.iter().any(|host| host.node == node && host.state == "serving")
}
