//! Measures the load of this node's shards, for the leader's balance.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_proto::id::ModuleName;
use tokio::time::{Instant, sleep};

use crate::{membership::Membership, server::Facts};

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_secs(2);
/// The weight of the newest measurement in the moving average. A short burst should move no shard.
const NEWEST: f64 = 0.25;

#[derive(Default)]
struct Average {
    counted: u64,
    calls: f64,
    kibibytes: f64,
}

/// Gossips moving averages until the future is dropped.
pub(super) async fn report(facts: Arc<Facts>, membership: Membership) {
    let mut averages: BTreeMap<ModuleName, Average> = BTreeMap::new();
    loop {
        let began = Instant::now();
        sleep(INTERVAL).await;
        let mut loads = BTreeMap::new();
        for shard in facts.modules().flat_map(|module| module.whole.leaves()).filter(|shard| shard.name.is_shard()) {
            let usage = shard.usage();
            let average = averages.entry(shard.name.clone()).or_default();
            let calls = usage.calls().saturating_sub(average.counted);
            average.counted += calls;
            average.calls += NEWEST * (calls as f64 / began.elapsed().as_secs_f64() - average.calls);
            average.kibibytes += NEWEST * ((usage.bytes >> 10) as f64 - average.kibibytes);
            let load = (average.calls.round() as u32, average.kibibytes.round() as u32);
            if load != (0, 0) {
                loads.insert(shard.name.clone(), load);
            }
        }
        membership.set_shard_loads(loads);
    }
}
