//! Deletes cached responses that are older than `store.dedupe_ttl`.
//!
//! Deleting a response too early would allow its call to execute twice. To prevent this, a node only deletes responses
//! that belong to its own cluster, and it guards against forward jumps of the clock.

use std::time::Duration;

use outpost_proto::id::Timestamp;
use tokio::time::{Instant, sleep};

use super::database::StoreDatabase;
use crate::machine::ClusterClock;

/// Interval between cleanup passes.
const INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of responses deleted per statement. On SQLite, the statement blocks all other writes.
const PAGE: i64 = 1000;

/// Periodically deletes expired responses, based on a time that a majority of nodes agree on. Never returns.
pub(super) async fn run(database: &StoreDatabase, cluster: &str, ttl: Duration, clock: &ClusterClock) {
    let mut cutoff = clock.until_trusted().await.saturating_sub(ttl);
    loop {
        let started_at = Instant::now();
        sleep(INTERVAL).await;
        let target = clock.until_trusted().await.saturating_sub(ttl);
        cutoff = next_cutoff(cutoff, target, started_at.elapsed());
        delete(database, cluster, cutoff).await;
    }
}

/// Computes the next expiry cutoff.
///
/// If the clock jumps forward, the cutoff advances at no more than twice the rate of real time until it catches up.
fn next_cutoff(last: Timestamp, target: Timestamp, elapsed: Duration) -> Timestamp {
    target.min(last.saturating_add(elapsed).saturating_add(elapsed))
}

/// Deletes the cluster's responses that are older than `before`. Errors are ignored because the next pass will retry.
pub(super) async fn delete(database: &StoreDatabase, cluster: &str, before: Timestamp) {
    const DELETE: &str = "DELETE FROM outpost_answers WHERE (module, key, call) IN \
                          (SELECT module, key, call FROM outpost_answers \
                          WHERE at_ms < $1 AND module || '' IN (SELECT module FROM outpost_fence WHERE owner = $2) \
                          ORDER BY at_ms LIMIT $3)";
    // `|| ''` forces the planner to use the age index. With the primary key, it would scan all of a module's responses.
    let values = vec![before.into(), cluster.into(), PAGE.into()];
    while database.update(DELETE, values.clone()).await == Ok(PAGE as u64) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutoff_moves_back_immediately_but_forward_gradually() {
        let target = [1_000, 60_000, 9_000_000].map(Timestamp);
        let cutoffs = target.map(|target| next_cutoff(Timestamp(50_000), target, INTERVAL));
        assert_eq!(cutoffs, [1_000, 60_000, 70_000].map(Timestamp));
    }
}
