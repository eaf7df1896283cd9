//! Turns the clock of a test cluster, and waits for the work that is due.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::{
    TestCluster,
    admin::{DescribeRequest, RemindersRequest, SupervisedModule, TreeRequest},
    wait::until,
};

/// Time.
impl TestCluster {
    /// Returns the cluster's time, as modules get it from `Context::now`.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        #[expect(clippy::disallowed_methods, reason = "the nodes of a test have the real clock")]
        let real = SystemTime::now();
        real + Duration::from_millis(*self.turned.borrow())
    }

    /// Turns the clock of all nodes ahead, and waits until the cluster is [idle](TestCluster::idle). The times of a periodic
    /// reminder or of a job that it passes lead to one run, as after an outage.
    ///
    /// Reminders, jobs and `Context::now` follow this clock. Timeouts, leases and `SystemTime::now` do not.
    ///
    /// # Panics
    /// It panics as [`TestCluster::idle`] does.
    pub async fn advance(&self, time: Duration) {
        // A new job must know the time before the turn.
        self.idle().await;
        self.turned.send_modify(|turned| *turned += time.as_millis() as u64);
        self.idle().await;
    }

    /// Waits until each event and one-way call is delivered or parked, and no reminder or job is due.
    ///
    /// # Panics
    /// After 30 seconds, with the work that is left and its last error.
    pub async fn idle(&self) {
        // One look is not of one moment, so work may pass from a node that is asked later to one that was asked before. Two
        // looks with the same count of deliveries rule that out (F. Mattern: Algorithms for distributed termination
        // detection, 1987).
        until("the end of all work that is due", async || {
            let delivered = self.delivered_if_idle().await?;
            (self.delivered_if_idle().await? == delivered).then_some(()).ok_or("calls are still delivered".to_owned())
        })
        .await;
    }

    /// Returns the number of delivered calls, or the work that is left.
    async fn delivered_if_idle(&self) -> Result<u64, String> {
        let now_ms = self.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let mut admin = self.any_admin();
        let view = self.view_at(self.observer()).await;
        let program = admin.describe(DescribeRequest {}).await.map_err(|status| status.to_string())?.into_inner();
        // The view also has the modules of earlier versions.
        for module in view.modules.iter().filter(|module| program.modules.iter().any(|it| it.name == module.name)) {
            if !matches!(&*module.state, "serving" | "impaired" | "external" | "idle") {
                return Err(format!("{} is {}", module.name, module.state));
            }
            let request = RemindersRequest { module: module.name.clone(), limit: 1000, ..RemindersRequest::default() };
            let next = admin.reminders(request).await.map_err(|status| status.to_string())?.into_inner();
            if let Some(due) = next.reminders.iter().find(|it| !it.parked && it.due_ms <= now_ms) {
                return Err(format!("reminder `{}` of {:?} is due: {}", due.name, due.key, due.error));
            }
        }
        let tree = admin.tree(TreeRequest::default()).await.map_err(|status| status.to_string())?.into_inner();
        // A crash shows in the view only after a while.
        let is_host = |node: &str| view.modules.iter().flat_map(|module| &module.hosts).any(|host| host.node == node);
        if let Some(silent) = tree.nodes.iter().find(|node| !node.error.is_empty() && is_host(&node.name)) {
            return Err(format!("{} does not answer: {}", silent.name, silent.error));
        }
        tree.nodes.iter().flat_map(|node| &node.modules).map(|module| delivered_if_idle(module, now_ms)).sum()
    }
}

fn delivered_if_idle(module: &SupervisedModule, now_ms: u64) -> Result<u64, String> {
    let name = &module.name;
    if let Some(task) = module.tasks.iter().find(|task| task.is_job && task.running > 0 && task.next_run_ms <= now_ms) {
        return Err(format!("job `{}` of {name} is due", task.name));
    }
    match module.backlogs.iter().find(|backlog| backlog.lag_ms.is_some()) {
        Some(backlog) => Err(format!(
            "calls of {name} wait for {}: {}; to let a call fail for good, set `outbox.attempts` to 1",
            backlog.method, backlog.error
        )),
        None => Ok(module.backlogs.iter().map(|backlog| backlog.delivered).sum()),
    }
}
