//! Runs the store's periodic background work: expiring cached responses, removing the collection rows of deleted
//! entities, and checking for unlimited growth.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use outpost_core::machine::ClusterClock;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use crate::{
    condition::StoreCondition,
    database::StoreDatabase,
    engine::StoreError,
    expiry::{ExpiryStatus, ResponseExpiry},
    growth::{self, Finding, GrowthDetector},
};

/// Interval between expiry passes.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// Number of nodes that make a pass in each interval. Every pass covers the whole cluster.
const PASSES_PER_INTERVAL: u32 = 10;
/// Minimum interval between growth checks. A check follows an expiry pass, so it sees a current expiry status.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The dependencies of the maintenance loop.
#[derive(Debug)]
pub(crate) struct Maintenance<'a> {
    pub(crate) database: &'a StoreDatabase,
    pub(crate) cluster: &'a str,
    pub(crate) cluster_size: &'a AtomicU32,
    pub(crate) dedupe_ttl: Duration,
    pub(crate) clock: &'a ClusterClock,
    /// Modules whose outbox entries some node may deliver.
    pub(crate) senders: &'a Mutex<BTreeSet<String>>,
    pub(crate) condition: &'a watch::Sender<StoreCondition>,
}

impl Maintenance<'_> {
    /// Runs the maintenance loop. Never returns.
    pub(crate) async fn run(self) {
        let now = self.clock.until_trusted().await;
        let mut expiry = ResponseExpiry::new(self.database, self.cluster, self.dedupe_ttl, now);
        let mut status = ExpiryStatus::UpToDate;
        let mut detector = GrowthDetector::default();
        let mut findings = Vec::new();
        let started_at = Instant::now();
        let mut checked_at = Duration::ZERO;
        loop {
            if status != ExpiryStatus::Behind {
                wait_for_turn(self.clock, self.cluster_size.load(Relaxed)).await;
            }
            status = match self.clock.trusted() {
                Some(now) => expiry.run_pass(now).await,
                // The wrong clock is reported separately, and the other nodes take care of expiry.
                None => ExpiryStatus::UpToDate,
            };
            // The health probe reports store failures, and the next pass tries again.
            let _ = self.remove_detached_rows().await;
            let uptime = started_at.elapsed() + self.clock.advanced();
            if uptime < checked_at + CHECK_INTERVAL {
                continue;
            }
            checked_at = uptime;
            let senders = self.senders.lock().clone();
            // If the store is unreachable, the earlier findings remain in place. The health probe reports the outage.
            if let Ok(observations) = growth::observe(self.database, self.cluster, &senders, status.clone()).await {
                let current = detector.update(uptime, &observations);
                if current != findings {
                    self.publish(&current);
                    findings = current;
                }
            }
        }
    }

    /// Removes the collection rows of deleted entities, for at most one interval.
    async fn remove_detached_rows(&self) -> Result<(), StoreError> {
        let started_at = Instant::now();
        while started_at.elapsed() < EXPIRY_INTERVAL
            && let Some(module) = self.database.module_with_detached_rows().await?
        {
            self.database.remove_detached_rows(&module).await?;
        }
        Ok(())
    }

    fn publish(&self, findings: &[Finding]) {
        // The supervisor only logs the summary, which quotes a single finding.
        if findings.len() > 1 {
            for finding in findings {
                tracing::warn!("{finding}");
            }
        }
        self.condition.send_modify(|condition| condition.growth = growth::summarize(findings));
    }
}

/// Waits for as many intervals as it takes the other nodes to make their passes.
async fn wait_for_turn(clock: &ClusterClock, cluster_size: u32) {
    // The clock caps the duration of each sleep, so one long sleep would end early.
    for _ in 0..cluster_size.div_ceil(PASSES_PER_INTERVAL).max(1) {
        clock.sleep(EXPIRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nodes_of_a_large_cluster_take_turns() {
        for (cluster_size, seconds) in [(0, 10), (1, 10), (10, 10), (11, 20), (100, 100)] {
            let started_at = Instant::now();
            wait_for_turn(&ClusterClock::default(), cluster_size).await;
            assert_eq!(started_at.elapsed().as_secs(), seconds, "{cluster_size} nodes");
        }
    }
}
