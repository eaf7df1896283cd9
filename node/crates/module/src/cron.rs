//! The declaration of cron jobs, which `outpost-jobs` runs.

mod schedule;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_core::BoxError;
use parking_lot::Mutex;

use crate::{Context, callable};
pub use schedule::{Cron, ParseCronError};

/// Makes one run of a cron job.
pub type CronFunction = Box<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

/// Runs the cron jobs of a node's modules. A detached context has none.
pub trait CronScheduler: Send + Sync {
    fn schedule(&self, context: &Context, name: &'static str, cron: Cron, job: CronJob, work: CronFunction);
}

/// A handle for configuring a cron job, returned by [`Context::cron`].
///
/// Dropping the handle does not cancel the job.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use outpost::{BoxError, Context, Cron};
/// # async fn rebuild_index() -> Result<(), BoxError> { Ok(()) }
/// # fn new(ctx: Context) -> Result<(), BoxError> {
/// ctx.cron("index", Cron::new("@daily", "UTC")?, rebuild_index).timeout(Duration::from_secs(3600));
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default)]
pub struct CronJob {
    timeout: Arc<Mutex<Option<Duration>>>,
}

impl CronJob {
    /// Sets the maximum duration of a run.
    ///
    /// A run that exceeds this limit is cancelled and counted as a failed attempt. Defaults to the `delivery.timeout`
    /// setting, which is one minute unless configured otherwise.
    pub fn timeout(&self, limit: Duration) {
        *self.timeout.lock() = Some(limit);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn own_timeout(&self) -> Option<Duration> {
        *self.timeout.lock()
    }
}

impl Context {
    /// Registers a job that runs `work` on a cron schedule.
    ///
    /// The job runs once per occurrence across the whole cluster, regardless of how many hosts or shards the module
    /// has. If several occurrences are missed during an outage, the job runs only once to catch up. See [`Cron`] for
    /// the expression syntax.
    ///
    /// Deploying a new job or changing its schedule does not trigger a run. The job waits for its next occurrence,
    /// after it has finished a run that was already due.
    ///
    /// The job has the ID `cron:MODULE:NAME`. Use `outpost job get ID` to see its recent runs and the next one, and
    /// `outpost job retry cron:MODULE:NAME` to trigger a run manually.
    ///
    /// # Retries
    ///
    /// A run that returns an error, panics or [times out](CronJob::timeout) is retried with exponential backoff, so `work`
    /// should be idempotent. After `delivery.max_attempts` failed attempts, the job skips to its next occurrence.
    ///
    /// If a stateless module moves, a run in progress finishes where it is. For a module with state, it is cancelled after
    /// half of `cluster.seal_timeout`, and restarted on the new host. If the same run is interrupted by four crashes, it
    /// is dead-lettered, and the job is suspended until an operator retries or discards it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use outpost::{BoxError, Context, Cron};
    /// # async fn send_report() -> Result<(), BoxError> { Ok(()) }
    /// # fn new(ctx: Context) -> Result<(), BoxError> {
    /// ctx.cron("report", Cron::new("0 9 * * MON", "Europe/Berlin")?, send_report);
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if a job with the same name is already registered on this instance. When called from a factory, this
    /// causes the module to fail to start.
    pub fn cron<F>(&self, name: &'static str, cron: Cron, work: impl FnMut() -> F + Send + 'static) -> CronJob
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let work = callable(work);
        let job = self.declare_cron_job(name);
        if let Some(scheduler) = self.shared.get::<Box<dyn CronScheduler>>() {
            scheduler.schedule(self, name, cron, job.clone(), Box::new(move || work().boxed()));
        }
        job
    }

    /// Reserves the name of a cron job.
    #[doc(hidden)]
    pub fn declare_cron_job(&self, name: &'static str) -> CronJob {
        assert!(self.ownership.add_job(name), "duplicate job name `{name}`; job names must be unique within a module");
        CronJob::default()
    }
}
