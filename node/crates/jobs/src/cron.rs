//! Cluster-wide cron jobs, each of which is one job that is scheduled again whenever it ends.
//!
//! **Invariant:** runs of the same job never overlap. A run is only polled while its node still holds the lease under
//! which it started, and its claim is only taken away once that lease has expired.

use std::{error::Error as _, future::poll_fn, panic::AssertUnwindSafe, sync::Arc, task::Poll, time::Duration};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use outpost_call::context::{CallContext, error_marks::is_committed, panics::panic_text};
use outpost_core::{BoxError, machine::ClusterClock};
use outpost_module::{
    Context, RestartPolicy,
    cron::{Cron, CronFunction, CronJob, CronScheduler},
    supervision::RunTimes,
};
use outpost_proto::{
    delivery::JobState,
    id::{ModuleName, Timestamp},
    text::with_causes,
};
use outpost_store::{
    delivery::DeliveryId,
    engine::StoreError,
    jobs::row::{JobPayload, JobRow, NewJob},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::{
    delivery::{
        engine::{AttemptHost, DeliveryEngine, DeliveryError, DeliveryOverrides, MOVING_MESSAGE, failure},
        outcome::Outcome,
        permits::TxPermits,
        retries,
        saved_call::CallResult,
    },
    runner::{
        JobRunner,
        claimed_attempt::{ExecutionError, JobExecutor, JobRequest, POSTPONE_DELAY},
        queue_state::{QueueState, cron_id},
        worker,
    },
};

/// Delay before trying again to store a job's schedule.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often an idle run is woken up to check that the node still holds its lease.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Makes one run of a cron job, given the attempt's identity.
pub type CronWork = Box<dyn Fn(DeliveryId) -> BoxFuture<'static, Result<CallResult, BoxError>> + Send + Sync>;

/// The [`CronScheduler`] of a node.
pub struct JobScheduler;

impl CronScheduler for JobScheduler {
    fn schedule(&self, context: &Context, name: &'static str, cron: Cron, job: CronJob, work: CronFunction) {
        schedule(context, name, cron, job, None, Box::new(move |_| work().map_ok(|()| delivered()).boxed()));
    }
}

/// Runs a cron job while its module is serving. `work` may end the job in its own transaction, which then
/// needs one of `permits`.
pub fn schedule(
    context: &Context,
    name: &'static str,
    cron: Cron,
    settings: CronJob,
    permits: Option<Arc<TxPermits>>,
    work: CronWork,
) {
    // Only the shard that owns hash 0 runs the job.
    if context.range().first() != 0 {
        return;
    }
    let Some(runner) = context.shared.get::<JobRunner>() else { return };
    runner.activate();
    let queue = runner.queue(&cron_id(context.module().module(), name));
    queue.has_cron_handler.get_or_init(|| ());
    queue.wake();
    context.tasks.supervisor().set_task_times(name, RunTimes { is_job: true, ..RunTimes::default() });
    let engine = DeliveryEngine::of(context);
    let executor = Arc::new(CronExecutor { engine, runner, queue, name, cron, settings, permits, work });
    context.supervise_fenced(name, RestartPolicy::Always, move || Arc::clone(&executor).serve().map(Ok));
}

struct CronExecutor {
    engine: DeliveryEngine,
    runner: Arc<JobRunner>,
    queue: Arc<QueueState>,
    name: &'static str,
    cron: Cron,
    settings: CronJob,
    permits: Option<Arc<TxPermits>>,
    work: CronWork,
}

impl CronExecutor {
    /// Runs the job while the instance is serving. Never returns.
    async fn serve(self: Arc<Self>) {
        // The node's health probe reports store failures.
        while !self.register().await.unwrap_or(false) {
            sleep(RETRY_DELAY).await;
        }
        let worker = worker::run(Arc::clone(&self.runner), Arc::clone(&self.queue), Arc::clone(&self) as _);
        tokio::join!(worker, self.watch());
    }

    /// Stores the job with this instance's schedule, and returns `true` once it has that.
    ///
    /// This only happens when an instance starts serving. Otherwise, hosts that run different versions during a rollout
    /// would keep overwriting each other's schedule.
    async fn register(&self) -> Result<bool, StoreError> {
        let store = &self.runner.store;
        let id = &self.queue.name;
        let now = self.runner.clock.until_trusted().await;
        let due_at = self.cron.next_after(now).unwrap_or(Timestamp::MAX);
        let payload = JobPayload { cron: self.cron.to_string(), ..JobPayload::default() };
        let Some(row) = store.job(id).await? else {
            let sender = self.queue.module.to_string();
            let job = NewJob { id: id.clone(), queue: id.clone(), sender, payload, ..NewJob::default() };
            store.enqueue(Arc::new(NewJob { nonce: rand::random(), created_at: now, due_at, ..job })).await?;
            return Ok(true);
        };
        // Allow for an operator who has skipped one run. Anything later was computed from a wrong clock.
        let is_ahead = Some(row.job.due_at) > self.cron.next_after(due_at);
        if row.job.payload == payload && !is_ahead {
            return Ok(true);
        }
        if row.state == JobState::Running {
            return Ok(false);
        }
        let is_stored = store.reschedule_job(&row, &payload, due_after_change(&row, now, due_at)).await?;
        self.runner.announce(id);
        Ok(is_stored)
    }

    /// Keeps the times of the last and the next run up to date for operators. Never returns.
    async fn watch(&self) {
        let mut progress = self.queue.progress.subscribe();
        loop {
            let planned = progress.borrow_and_update().1;
            match self.runner.store.job(&self.queue.name).await {
                Ok(Some(row)) => {
                    let last_ms = row.log.attempts.last().map_or(0, |attempt| attempt.started_ms);
                    let next_ms = if row.state == JobState::DeadLetter { 0 } else { row.job.due_at.0 };
                    let times = RunTimes { last_ms, next_ms, is_job: true };
                    self.engine.context.tasks.supervisor().set_task_times(self.name, times);
                }
                // The store has been restored from a backup that predates the job.
                Ok(None) => drop(self.register().await),
                Err(_) => {}
            }
            let revision = self.runner.store.revision();
            let mut conditions = self.runner.store.condition();
            tokio::select! {
                _ = progress.wait_for(|(_, next)| *next != planned) => {}
                _ = conditions.wait_for(|condition| condition.revision != revision) => {}
            }
        }
    }

    fn has_state(&self) -> bool {
        self.engine.context.tasks.supervisor().has_state()
    }

    /// Runs the job's code for as long as the node holds the lease of the given term.
    async fn run_leased(&self, delivery: DeliveryId, term: u64) -> Result<CallResult, ExecutionError> {
        let context = &self.engine.context;
        let lease = context.tasks.gate().lease();
        let mut run =
            AssertUnwindSafe(context.trace(self.name, async { (self.work)(delivery).await }).boxed()).catch_unwind();
        // Check the lease before every poll, so that the run makes no progress once another host may have taken over.
        let mut leased = poll_fn(|cx| {
            if !lease.holds(term) {
                return Poll::Ready(None);
            }
            run.poll_unpin(cx).map(Some)
        });
        loop {
            match timeout(LEASE_CHECK_INTERVAL, &mut leased).await {
                Ok(Some(Ok(result))) => return Ok(result.or_else(classify_error)?),
                Ok(Some(Err(panic))) => {
                    return Err(DeliveryError::Failed(format!("job panicked: {}", panic_text(&*panic))).into());
                }
                Ok(None) => {
                    let error = DeliveryError::Postponed("the node lost its lease".to_owned());
                    return Err(ExecutionError { is_interruption: true, ..error.into() });
                }
                // Poll again to recheck the lease, even though the run itself has not been woken.
                Err(_) => {}
            }
        }
    }
}

#[async_trait::async_trait]
impl AttemptHost for CronExecutor {
    fn module(&self) -> &ModuleName {
        self.engine.module()
    }

    fn clock(&self) -> &ClusterClock {
        self.engine.clock()
    }

    fn serves(&self) -> bool {
        self.engine.serves() && !self.runner.stopping.is_cancelled()
    }

    async fn draining(&self) {
        self.engine.draining().await;
    }
}

#[async_trait::async_trait]
impl JobExecutor for CronExecutor {
    fn may_claim(&self, _: &QueueState) -> bool {
        self.serves() && self.engine.context.tasks.gate().lease().valid_term().is_some()
    }

    fn permits(&self) -> Option<&Arc<TxPermits>> {
        self.permits.as_ref()
    }

    fn spawn(&self, attempt: BoxFuture<'static, ()>) {
        self.engine.spawn(attempt);
    }

    fn overrides(&self) -> DeliveryOverrides {
        let grace = self.has_state().then_some(self.engine.policy.grace);
        DeliveryOverrides { timeout: self.settings.own_timeout(), grace, ..DeliveryOverrides::default() }
    }

    async fn execute(&self, request: JobRequest<'_>) -> Result<CallResult, ExecutionError> {
        let tasks = &self.engine.context.tasks;
        // The run may change the module's state, so a move has to wait for it.
        let _pass = self.has_state().then(|| tasks.gate().part());
        if !tasks.serves() {
            return Err(DeliveryError::Postponed(MOVING_MESSAGE.to_owned()).into());
        }
        let Some(term) = tasks.gate().lease().valid_term() else {
            return Err(DeliveryError::Postponed("the node does not hold a lease".to_owned()).into());
        };
        let mut call = CallContext::default();
        call.deadline = Instant::now().checked_add(request.timeout);
        let result = call.around(self.run_leased(request.delivery.clone(), term)).await;
        if let Err(ExecutionError { error: DeliveryError::Failed(error), .. }) = &result {
            tasks.supervisor().task_failed(self.name, error);
        }
        result
    }
}

/// Returns when a job is due once it has a schedule whose first occurrence is `next`.
///
/// A run that the previous schedule has called for is kept, whether it is overdue, interrupted or waiting for a retry.
fn due_after_change(row: &JobRow, now: Timestamp, next: Timestamp) -> Timestamp {
    let due_at = row.job.due_at;
    if row.state != JobState::Scheduled {
        // The run is followed by the first occurrence after its due time, so that must not be in the future.
        return due_at.min(now);
    }
    let has_pending_run = due_at <= now.saturating_add(POSTPONE_DELAY) || retries::awaits_retry(&row.history);
    if has_pending_run { due_at.min(next) } else { next }
}

fn delivered() -> CallResult {
    CallResult::Ended(Outcome::Done(Vec::new().into()))
}

/// Converts an error returned by a job into an attempt result.
///
/// A [`Status`] wrapped in `commit_anyway` counts as a success, as it does for a method.
fn classify_error(error: BoxError) -> Result<CallResult, DeliveryError> {
    match error.downcast_ref::<Status>() {
        Some(status) if is_committed(status) => Ok(delivered()),
        Some(status) if status.source().is_none() => Err(failure(status)),
        _ => Err(DeliveryError::Failed(with_causes(&*error))),
    }
}
