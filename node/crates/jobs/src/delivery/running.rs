//! Lets delivery attempts outlive the instance that started them.
//!
//! **Invariant (INV-32):** an attempt belongs to its node. When its instance moves, splits, restarts or stops, the node
//! takes the attempt over, and only cancels it if a `node.stop_timeout` has been set and has elapsed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::time::{Instant, timeout_at};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::engine::DeliveryEngine;

/// The name of delivery work in logs and in reports of blocked threads.
const TASK_NAME: &str = "delivery";

/// The delivery work that is in progress on a node. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RunningDeliveries {
    tracker: TaskTracker,
    /// Tasks that a stopping node doesn't wait for.
    cleanup: TaskTracker,
    /// The attempts that are waiting for their method.
    attempts: TaskTracker,
    /// The longest timeout that any attempt has had.
    longest_timeout_ms: Arc<AtomicU64>,
    abort: CancellationToken,
}

impl RunningDeliveries {
    /// Returns a guard that aborts the work that the node has taken over when it is dropped.
    pub fn abort_on_drop(&self) -> DropGuard {
        self.abort.clone().drop_guard()
    }

    /// Returns the number of tasks, each of which runs one attempt at a time.
    pub fn count(&self) -> usize {
        self.tracker.len()
    }

    /// Spawns work that belongs to no instance.
    pub(crate) fn spawn(&self, work: BoxFuture<'static, ()>) {
        self.tracker.spawn(until_aborted(self.abort.clone(), work));
    }

    /// Returns a guard that makes a stopping node wait, as it does for a task.
    pub(crate) fn token(&self) -> TaskTrackerToken {
        self.tracker.token()
    }

    /// Counts an attempt as running until the returned guard is dropped.
    pub(crate) fn begin_attempt(&self, timeout: Duration) -> TaskTrackerToken {
        self.longest_timeout_ms.fetch_max(timeout.as_millis().try_into().unwrap_or(u64::MAX), Relaxed);
        self.attempts.token()
    }

    /// Returns `true` if an attempt that this node has started is waiting for its method.
    pub fn has_attempts(&self) -> bool {
        !self.attempts.is_empty()
    }

    /// Returns the longest timeout of the attempts that this node has started.
    pub fn longest_timeout(&self) -> Duration {
        Duration::from_millis(self.longest_timeout_ms.load(Relaxed))
    }

    /// Completes once no work is in progress. This method is cancel safe.
    pub async fn until_idle(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Waits until `deadline` for the work to finish, and then aborts it. Returns the number of aborted tasks.
    ///
    /// All instances must be draining, so that they start no further attempts.
    pub async fn finish(&self, deadline: Instant) -> usize {
        if timeout_at(deadline, self.until_idle()).await.is_ok() {
            return 0;
        }
        let remaining = self.tracker.len();
        self.abort.cancel();
        remaining
    }
}

/// Unlike `run_until_cancelled`, this doesn't poll the work once more, in which it could still write to the store.
async fn until_aborted(abort: CancellationToken, work: BoxFuture<'static, ()>) {
    tokio::select! {
        biased;
        () = abort.cancelled() => {}
        () = work => {}
    }
}

impl DeliveryEngine {
    /// Spawns work that runs inside the instance's gate until the instance starts draining, and on the node after that.
    ///
    /// From then on, a move only waits for the work if the work holds a gate guard of its own.
    pub fn spawn(&self, mut work: BoxFuture<'static, ()>) {
        let tasks = self.context.tasks.clone();
        let policy = Arc::clone(&self.policy);
        let counted = policy.running.token();
        let on_instance = async move {
            let _counted = counted;
            tokio::select! {
                biased;
                () = &mut work => return,
                () = tasks.draining() => {}
            }
            policy.running.spawn(async move { tasks.execute(TASK_NAME, tasks.own_context(), work).await }.boxed());
        };
        drop(self.context.tasks.finish_inside(TASK_NAME, on_instance.boxed()));
    }

    /// Spawns work that outlives the instance, and is only needed for as long as the node is running.
    pub fn spawn_cleanup(&self, work: BoxFuture<'static, ()>) {
        let RunningDeliveries { cleanup, abort, .. } = &self.policy.running;
        cleanup.spawn(until_aborted(abort.clone(), work));
    }
}
