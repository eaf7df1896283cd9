//! Deletes the answers that are older than `store.dedupe_ttl`.
//!
//! An answer that goes too early lets its call run twice. So a node deletes only those of its own cluster, and does not
//! follow a clock that jumps ahead.

use std::time::Duration;

use outpost_proto::id::Timestamp;
use tokio::time::{Instant, sleep};

use super::database::Database;
use crate::machine::ClusterClock;

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(10);
/// The most answers that one statement deletes. Other writes wait for it on SQLite.
const PAGE: i64 = 1000;

/// Deletes old answers, by a clock that most nodes agree with. Never returns.
pub(super) async fn run(database: &Database, cluster: &str, keep: Duration, clock: &ClusterClock) {
    let mut cutoff = clock.until_trusted().await.saturating_sub(keep);
    loop {
        let began = Instant::now();
        sleep(INTERVAL).await;
        let wanted = clock.until_trusted().await.saturating_sub(keep);
        cutoff = next_cutoff(cutoff, wanted, began.elapsed());
        delete(database, cluster, cutoff).await;
    }
}

/// Returns the time before which answers may go. It catches up with a jump at twice the speed of real time.
fn next_cutoff(last: Timestamp, wanted: Timestamp, passed: Duration) -> Timestamp {
    wanted.min(last.saturating_add(passed).saturating_add(passed))
}

/// Deletes the cluster's answers from before a time. After a failure, the next round does the rest.
pub(super) async fn delete(database: &Database, cluster: &str, before: Timestamp) {
    const DELETE: &str = "DELETE FROM outpost_answers WHERE (module, key, call) IN \
                          (SELECT module, key, call FROM outpost_answers \
                          WHERE at_ms < $1 AND module || '' IN (SELECT module FROM outpost_fence WHERE owner = $2) \
                          ORDER BY at_ms LIMIT $3)";
    // `|| ''` keeps the planners to the index of ages. By the primary key they would read all answers of a module.
    let values = vec![before.into(), cluster.into(), PAGE.into()];
    while database.update(DELETE, values.clone()).await == Ok(PAGE as u64) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutoff_follows_a_clock_back_at_once_and_ahead_only_slowly() {
        let wanted = [1_000, 60_000, 9_000_000].map(Timestamp);
        let cutoffs = wanted.map(|wanted| next_cutoff(Timestamp(50_000), wanted, INTERVAL));
        assert_eq!(cutoffs, [1_000, 60_000, 70_000].map(Timestamp));
    }
}
