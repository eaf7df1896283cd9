//! Methods for advancing a test cluster's clock and waiting for pending deliveries.

use std::time::{Duration, SystemTime};

use crate::{
    TestCluster,
    admin::{Backlog, DescribeRequest, SupervisedModule, TreeRequest},
    wait::until,
};

/// Maximum time to wait for a pending retry, in milliseconds. Retries that are due later require
/// [`TestCluster::advance`].
const IDLE_HORIZON_MS: u64 = 1000;

/// Methods for controlling time.
impl TestCluster {
    /// Returns the cluster's current time, as seen by modules through `Context::now`.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        #[expect(clippy::disallowed_methods, reason = "the cluster clock is an offset from the system clock")]
        let real = SystemTime::now();
        real + Duration::from_millis(*self.clock_offset_ms.borrow())
    }

    /// Advances the clock on all nodes, then waits until the cluster is [idle](TestCluster::wait_idle).
    ///
    /// This affects reminders, entity expiry, jobs and `Context::now`, as well as the delays, deadlines, backoff and
    /// rate limits of stored calls. It doesn't affect timeouts, leases or `SystemTime::now`.
    ///
    /// If the clock skips several occurrences of a recurring reminder or job, they are coalesced into a single run, as
    /// they would be after an outage. A rate limit releases at most one burst.
    ///
    /// Similarly, advancing the clock past the backoff of a failing delivery triggers only one retry, no matter how far
    /// the clock moves. For example, the following simulates a provider that is down for a day:
    ///
    /// ```ignore
    /// provider.fail();
    /// orders.place(order()).await?;
    /// cluster.advance(DAY).await;
    /// assert_eq!(provider.mails(), 0);
    /// provider.heal();
    /// cluster.advance(HOUR).await;
    /// assert_eq!(provider.mails(), 1);
    /// ```
    ///
    /// To test dead-letter handling, set `delivery.max_attempts` to 5 or less.
    ///
    /// # Panics
    /// Panics under the same conditions as [`TestCluster::wait_idle`].
    pub async fn advance(&self, time: Duration) {
        // Wait first, so that a newly registered job observes the time before the jump and doesn't miss its run.
        self.wait_idle().await;
        self.clock_offset_ms.send_modify(|clock_offset_ms| *clock_offset_ms += time.as_millis() as u64);
        self.wait_idle().await;
    }

    /// Waits until no event, one-way call, reply, reminder or job is running or due within the next second.
    ///
    /// The first five attempts of a failing delivery happen in real time. After that, its backoff exceeds one second,
    /// so the cluster is considered idle until [`TestCluster::advance`] is called. Dead letters and
    /// [paused](TestCluster::pause) calls are ignored, and so are calls that a rate limit holds back for longer.
    ///
    /// # Panics
    /// Panics if the cluster is not idle within 30 seconds. The panic message describes the pending work and its last
    /// error. This typically happens when a receiver hangs or is missing, because its call then stays running or due
    /// indefinitely.
    pub async fn wait_idle(&self) {
        // Polling the nodes doesn't give an atomic snapshot, so work could move from a node we haven't polled yet to
        // one we already have. Seeing the same delivery count in two consecutive rounds rules this out (F. Mattern,
        // "Algorithms for distributed termination detection", 1987).
        until("the cluster to become idle", async || {
            let delivered = self.delivered_if_idle().await?;
            (self.delivered_if_idle().await? == delivered)
                .then_some(())
                .ok_or("deliveries are still running".to_owned())
        })
        .await;
    }

    /// Returns the number of successful deliveries if the cluster is idle, or an error describing the pending work.
    async fn delivered_if_idle(&self) -> Result<u64, String> {
        let mut admin = self.any_admin();
        let view = self.view_at(self.observer()).await;
        let program = admin.describe(DescribeRequest {}).await.map_err(|status| status.to_string())?.into_inner();
        // The view may also contain modules from earlier versions of the application, which we ignore.
        for module in view.modules.iter().filter(|module| program.modules.iter().any(|it| it.name == module.name)) {
            if !matches!(&*module.state, "serving" | "impaired" | "external" | "idle") {
                return Err(format!("`{}` is {}", module.name, module.state));
            }
        }
        for running in self.nodes.values() {
            outpost::testing::settle_jobs(&running.node).await;
        }
        let tree = admin.tree(TreeRequest::default()).await.map_err(|status| status.to_string())?.into_inner();
        // It takes a while for a crash to show up in the view, so also check that every host responded.
        let is_host = |node: &str| view.modules.iter().flat_map(|module| &module.hosts).any(|host| host.node == node);
        if let Some(unresponsive) = tree.nodes.iter().find(|node| !node.error.is_empty() && is_host(&node.name)) {
            return Err(format!("node `{}` is not responding: {}", unresponsive.name, unresponsive.error));
        }
        tree.nodes.iter().flat_map(|node| &node.modules).map(delivered_if_idle).sum()
    }
}

fn delivered_if_idle(module: &SupervisedModule) -> Result<u64, String> {
    for Backlog { kind, target, error, next_attempt_ms, .. } in &module.backlogs {
        if next_attempt_ms.is_some_and(|wait_ms| wait_ms < IDLE_HORIZON_MS) {
            return Err(format!(
                "module `{}` has a pending {kind} (target: {target:?}, last error: {error:?})",
                module.name
            ));
        }
    }
    Ok(module.backlogs.iter().map(|backlog| backlog.delivered).sum())
}
