//! Lets a stopping node wait for the delivery attempts that it has started or is serving (INV-32).

use std::time::Duration;

use outpost_jobs::{delivery::running::RunningDeliveries, runner::JobRunner};
use outpost_server::NodeInfo;
use tokio::time::{Instant, sleep, timeout_at};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time for the result of the last attempt to reach its sender and the store.
const RESULT_TIME: Duration = Duration::from_secs(5);
/// Stands in for a longer timeout, which could overflow an `Instant`.
const MAX_WAIT: Duration = Duration::from_secs(365 * 86_400);

/// Returns the time by which every running attempt will have timed out, and stored its result.
pub(super) fn deadline(deliveries: &RunningDeliveries, jobs: &JobRunner) -> Instant {
    // The declared timeouts cover the attempts that other nodes have started.
    let declared = jobs.routes.queues.values().filter_map(|queue| queue.timeout).fold(jobs.policy.timeout, Ord::max);
    Instant::now() + declared.max(deliveries.longest_timeout()).min(MAX_WAIT) + RESULT_TIME
}

/// Waits until no attempt is running, and returns the time to allow for their results, which is at most `deadline`.
///
/// Returns `None` if there was nothing to wait for.
pub(super) async fn finish(deliveries: &RunningDeliveries, info: &NodeInfo, deadline: Instant) -> Option<Instant> {
    let is_running = || deliveries.has_attempts() || info.modules().any(|module| module.host.instances.has_attempts());
    if !is_running() {
        return None;
    }
    // A method that blocks its thread ignores its own timeout. The caller counts whatever is left at the deadline.
    let _ = timeout_at(deadline, async {
        while is_running() {
            sleep(POLL_INTERVAL).await;
        }
    })
    .await;
    Some(deadline.min(Instant::now() + RESULT_TIME))
}
