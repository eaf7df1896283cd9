//! Measures the load on local shards, which the leader uses for rebalancing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use indexmap::IndexMap;
use outpost_cluster::Membership;
use outpost_proto::id::ModuleName;
use outpost_server::NodeInfo;
use tokio::time::{Instant, sleep};

/// Interval between samples.
const INTERVAL: Duration = Duration::from_secs(2);
/// Weight of the latest sample in the moving average. This is kept low so that a short burst of calls does not cause a
/// shard to be moved.
const SMOOTHING_FACTOR: f64 = 0.25;

#[derive(Default)]
struct ShardLoadAverage {
    /// Cumulative call count as of the previous sample.
    counted: u64,
    calls: f64,
    kibibytes: f64,
}

/// Publishes each shard's average call rate and memory usage over gossip. Never returns.
pub(super) async fn report(info: Arc<NodeInfo>, membership: Membership) {
    let mut averages: IndexMap<ModuleName, ShardLoadAverage> = IndexMap::new();
    loop {
        let started = Instant::now();
        sleep(INTERVAL).await;
        let mut loads = BTreeMap::new();
        for shard in info.modules().flat_map(|module| module.whole.leaves()).filter(|shard| shard.name.is_shard()) {
            let usage = shard.usage();
            let average = averages.entry(shard.name.clone()).or_default();
            let calls = usage.calls().saturating_sub(average.counted);
            average.counted += calls;
            average.calls += SMOOTHING_FACTOR * (calls as f64 / started.elapsed().as_secs_f64() - average.calls);
            average.kibibytes += SMOOTHING_FACTOR * ((usage.bytes >> 10) as f64 - average.kibibytes);
            let load = (average.calls.round() as u32, average.kibibytes.round() as u32);
            if load != (0, 0) {
                loads.insert(shard.name.clone(), load);
            }
        }
        membership.set_shard_loads(loads);
    }
}
