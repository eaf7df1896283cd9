//! Measures how long it takes to activate the shards of a crashed node when each shard has an outbox backlog.

use futures_util::future::join_all;
use outpost_proto::admin::v1::Cluster;
use outpost_tests::processes::module;
use tokio::time::Instant;

use crate::{
    Build, Options,
    cli::print_header,
    client::TIMEOUT,
    deployment::{Deployment, SHARDS, key_per_shard},
    load, ratio,
};

const ENTRIES_PER_SHARD: usize = 400;

/// The results of a failover. Durations are measured from the first shard reassignment.
struct Failover {
    rtt_ms: f64,
    /// Time until the cluster reports that every shard is serving.
    serving_ms: f64,
    /// Time until every shard has also committed a write.
    written_ms: f64,
}

pub(crate) async fn run(options: &Options) {
    let mut results = Vec::new();
    for build in &options.builds {
        results.push(measure(build).await);
    }
    let columns = ["build", "measured RTT (ms)", "all serving (ms)", "vs. baseline", "one write to each shard (ms)"];
    print_header("`failover`: 256 shards with 400 outbox entries each, from the first reassignment", &columns);
    let baseline = results.get(1).map(|baseline| baseline.serving_ms);
    for (build, Failover { rtt_ms, serving_ms, written_ms }) in options.builds.iter().zip(&results) {
        let ratio = ratio(*serving_ms, baseline);
        println!("| {} | {rtt_ms:.2} | {serving_ms:.0} | {ratio} | {written_ms:.0} |", build.name);
    }
}

async fn measure(build: &Build) -> Failover {
    let mut deployment = Deployment::start(build, 2).await;
    deployment.fleet.start_move(0, "wallets", 1).await.expect("failed to move module");
    deployment.fleet.until(0, "all shards on node-2", TIMEOUT, |view| serves_all(view, "node-2")).await;
    let entries = deployment.insert_backlog(SHARDS * ENTRIES_PER_SHARD).await;
    deployment.database.server.sql("ANALYZE outpost_outbox").await;
    let rtt_ms = deployment.database.set_delay(10).await;
    let keys = key_per_shard("probe");

    deployment.fleet.kill(1).await;
    let mut reassigned_at = None;
    let recovered = deployment.fleet.until(0, "all shards on node-1", TIMEOUT, |view| {
        if !shard_states(view, "node-1").is_empty() {
            reassigned_at.get_or_insert_with(Instant::now);
        }
        serves_all(view, "node-1")
    });
    recovered.await;
    let reassigned_at = reassigned_at.expect("shards are assigned before they are served");
    let serving_ms = reassigned_at.elapsed().as_secs_f64() * 1000.0;
    join_all(keys.iter().map(|key| load::create_wallet(deployment.address(), key))).await;
    let written_ms = reassigned_at.elapsed().as_secs_f64() * 1000.0;
    assert_eq!(deployment.outbox_entries().await, entries, "expected the backlog to remain in the outbox");
    Failover { rtt_ms, serving_ms, written_ms }
}

/// Returns the states of the shards that are assigned to `node`.
fn shard_states<'a>(view: &'a Cluster, node: &str) -> Vec<&'a str> {
    let shards = &module(view, "wallets").expect("module `wallets` not found").shards;
    let hosts = shards.iter().flat_map(|shard| &shard.hosts);
    hosts.filter(|host| host.node == node).map(|host| host.state.as_str()).collect()
}

fn serves_all(view: &Cluster, node: &str) -> bool {
    shard_states(view, node) == ["serving"; SHARDS]
}
