//! Turns the clock of a test cluster, and waits for the work that is due.

use std::time::{Duration, SystemTime};

use crate::{
    TestCluster,
    admin::{Backlog, DescribeRequest, SupervisedModule, TreeRequest},
    wait::until,
};

/// A retry that is due within this time happens in real time. A later one waits for [`TestCluster::advance`].
const SOON_MS: u64 = 1000;

/// Time.
impl TestCluster {
    /// Returns the cluster's time, as modules get it from `Context::now`.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        #[expect(clippy::disallowed_methods, reason = "the nodes of a test have the real clock")]
        let real = SystemTime::now();
        real + Duration::from_millis(*self.turned.borrow())
    }

    /// Turns the clock of all nodes ahead, and waits until the cluster is [idle](TestCluster::wait_idle). The times of a periodic
    /// reminder or of a job that it passes lead to one run, as after an outage.
    ///
    /// Reminders, jobs, the backoff of deliveries and `Context::now` follow this clock. Timeouts, leases and
    /// `SystemTime::now` do not.
    ///
    /// A delivery that keeps failing gets one more attempt from each call that passes its backoff, however far the clock
    /// moves. This tests a provider that is down for a day:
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
    /// To test a dead letter, lower `delivery.max_attempts` to 5 or less.
    ///
    /// # Panics
    /// It panics as [`TestCluster::wait_idle`] does.
    pub async fn advance(&self, time: Duration) {
        // A new job must know the time before the turn.
        self.wait_idle().await;
        self.turned.send_modify(|turned| *turned += time.as_millis() as u64);
        self.wait_idle().await;
    }

    /// Waits until no event, one-way call, reminder or job is running or due within a second.
    ///
    /// A delivery that keeps failing makes its first five attempts in real time. After that its backoff exceeds a second, so
    /// the cluster is idle until [`TestCluster::advance`] moves the clock. Dead letters do not count.
    ///
    /// # Panics
    /// After 30 seconds, with the work that is left and its last error. A receiver that hangs or is missing ends like that,
    /// since its call is always running or due.
    pub async fn wait_idle(&self) {
        // One look is not of one moment, so work may pass from a node that is asked later to one that was asked before. Two
        // looks with the same count of deliveries rule that out (F. Mattern: Algorithms for distributed termination
        // detection, 1987).
        until("the end of all work that is due", async || {
            let delivered = self.delivered_if_idle().await?;
            (self.delivered_if_idle().await? == delivered)
                .then_some(())
                .ok_or("deliveries are still running".to_owned())
        })
        .await;
    }

    /// Returns the number of successful deliveries, or the work that is left.
    async fn delivered_if_idle(&self) -> Result<u64, String> {
        let mut admin = self.any_admin();
        let view = self.view_at(self.observer()).await;
        let program = admin.describe(DescribeRequest {}).await.map_err(|status| status.to_string())?.into_inner();
        // The view also has the modules of earlier versions.
        for module in view.modules.iter().filter(|module| program.modules.iter().any(|it| it.name == module.name)) {
            if !matches!(&*module.state, "serving" | "impaired" | "external" | "idle") {
                return Err(format!("{} is {}", module.name, module.state));
            }
        }
        let tree = admin.tree(TreeRequest::default()).await.map_err(|status| status.to_string())?.into_inner();
        // A crash shows in the view only after a while.
        let is_host = |node: &str| view.modules.iter().flat_map(|module| &module.hosts).any(|host| host.node == node);
        if let Some(silent) = tree.nodes.iter().find(|node| !node.error.is_empty() && is_host(&node.name)) {
            return Err(format!("{} does not answer: {}", silent.name, silent.error));
        }
        tree.nodes.iter().flat_map(|node| &node.modules).map(delivered_if_idle).sum()
    }
}

fn delivered_if_idle(module: &SupervisedModule) -> Result<u64, String> {
    for Backlog { kind, target, error, next_attempt_ms, .. } in &module.backlogs {
        if next_attempt_ms.is_some_and(|wait_ms| wait_ms < SOON_MS) {
            return Err(format!("a {kind} of {} is due (target {target:?}, last error {error:?})", module.name));
        }
    }
    Ok(module.backlogs.iter().map(|backlog| backlog.delivered).sum())
}
