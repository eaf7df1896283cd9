//! Cluster-wide cron jobs.
//!
//! Job state is kept in the placement log.
//!
//! **Invariant:** runs of the same job never overlap. A run is only polled while its node still holds the lease under
//! which it started, and another host only takes over once that lease is guaranteed to have expired.

use std::{
    error::Error as _,
    future::poll_fn,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use outpost_call::{
    context::{error_marks::is_committed, panics::panic_text},
    host::{
        deliveries::{DeliverySelector, DeliverySource},
        inbox::{CommandError, CommandQueue, CommandResult},
    },
    supervision::RunTimes,
};
use outpost_core::{BoxError, debug_fields};
use outpost_placement::{Command, Hosting, Job as JobRecord, JobChange, JobStep, State};
use outpost_proto::{
    admin::v1::{self as admin, Backlog, DeliveriesResponse, change_deliveries_request::Action},
    delivery::{ALL_DELIVERIES, Attempts, DeliveryKind},
    id::{ModuleName, Timestamp},
    text::with_causes,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{
    attempt::{Deliverable, DeliveryEngine, DeliveryError, DeliveryInfo, DeliveryOverrides, failure},
    attempts::{self, DeliveryOutcome},
    cron::Cron,
    source::SupervisedSource,
};
use crate::{Context, Proposer, callable};

/// Delay before retrying a failed proposal or a postponed run.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often an idle run is woken up to check that the node still holds its lease.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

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
pub struct Job {
    timeout: Arc<Mutex<Option<Duration>>>,
}

impl Job {
    /// Sets the maximum duration of a run.
    ///
    /// A run that exceeds this limit is cancelled and counted as a failed attempt. Defaults to the `delivery.timeout`
    /// setting, which is one minute unless configured otherwise.
    pub fn timeout(&self, limit: Duration) {
        *self.timeout.lock() = Some(limit);
    }
}

impl Context {
    /// Registers a job that runs `work` on a cron schedule.
    ///
    /// The job runs once per occurrence across the whole cluster, regardless of how many hosts or shards the module
    /// has. If several occurrences are missed during an outage, the job runs only once to catch up. See [`Cron`] for
    /// the expression syntax.
    ///
    /// Deploying a new job or changing its schedule does not trigger a run. The job waits for its next occurrence.
    ///
    /// Use `outpost delivery list MODULE` to see the next run and the last error, and
    /// `outpost delivery run MODULE NAME` to trigger a run manually.
    ///
    /// # Retries
    ///
    /// A run that returns an error, panics or [times out](Job::timeout) is retried with exponential backoff, so `work`
    /// should be idempotent. After `delivery.max_attempts` failed attempts, the job skips to its next occurrence.
    ///
    /// If the module is moved, a run in progress is cancelled and restarted on the new host. If the same run is
    /// interrupted by three crashes, it is dead-lettered, and the job is suspended until an operator retries or
    /// discards it.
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
    pub fn cron<F>(&self, name: &'static str, cron: Cron, work: impl FnMut() -> F + Send + 'static) -> Job
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        assert!(self.ownership.add_job(name), "duplicate job name `{name}`; job names must be unique within a module");
        let settings = Job::default();
        // Only the shard that owns hash 0 runs the job. There is always exactly one such shard, even after a split.
        if self.range().first() != 0 {
            return settings;
        }
        let Some(proposer) = self.ownership.proposer() else { return settings };
        self.tasks.supervisor().set_task_times(name, RunTimes { is_job: true, ..RunTimes::default() });
        let work = callable(work);
        let job = CronJob {
            engine: DeliveryEngine::of(self),
            proposer,
            name,
            cron,
            settings: settings.clone(),
            work: Box::new(move || work().boxed()),
            is_registered: AtomicBool::new(false),
            delivered: AtomicU64::new(0),
            commands: CommandQueue::default(),
        };
        DeliveryEngine::of(self).supervise(name, Arc::new(job));
        settings
    }
}

struct CronJob {
    engine: DeliveryEngine,
    proposer: Proposer,
    name: &'static str,
    cron: Cron,
    settings: Job,
    work: Box<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>,
    /// Whether the job record has matched this instance's cron expression at some point.
    ///
    /// Once set, this flag stays set, so the instance does not write its expression again if another host replaces it.
    /// Without this, hosts running different versions during a rollout would keep overwriting each other's expression.
    is_registered: AtomicBool,
    delivered: AtomicU64,
    commands: CommandQueue<(DeliverySelector, Action)>,
}

debug_fields!(CronJob { name });

impl CronJob {
    fn state(&self) -> Arc<State> {
        Arc::clone(&self.engine.context.ownership.states().borrow())
    }

    fn record(&self) -> Option<JobRecord> {
        self.state().job(self.engine.context.module().module(), self.name).cloned()
    }

    /// Returns the time of the next attempt, or `None` if no attempt is scheduled.
    fn next_attempt(&self, record: &JobRecord, now: Timestamp) -> Option<Timestamp> {
        if record.attempts.is_dead_letter {
            None
        } else if record.is_requested || record.runner.is_some() {
            // A run that still has a runner was interrupted, or is in progress elsewhere. In the latter case,
            // `wait_until_due` holds it back.
            Some(now)
        } else if attempts::awaits_retry(&record.attempts) {
            Some(now.saturating_add(attempts::time_to_retry(&record.attempts, now)))
        } else {
            self.cron.next_after(record.done_until)
        }
    }

    /// Returns the job record if it is up to date.
    ///
    /// If this instance's cron expression has not been registered yet, or the record's last run is in the future, this
    /// proposes an update and returns `None`.
    async fn registered_record(&self, now: Timestamp) -> Option<JobRecord> {
        let record = self.record().unwrap_or_default();
        let cron = self.cron.to_string();
        if record.cron == cron {
            self.is_registered.store(true, Relaxed);
        }
        let is_ahead = record.is_ahead_of(now);
        if self.is_registered.load(Relaxed) && !is_ahead {
            return Some(record);
        }
        // Reset `done_until` to now, so that past occurrences of the new expression don't trigger a run.
        let text = if is_ahead {
            "was rescheduled because its last run is in the future".to_owned()
        } else {
            format!("was scheduled: {cron}")
        };
        self.set(JobRecord { cron, done_until: now, started_at: None, ..record }, JobStep::Scheduled, text).await;
        None
    }

    /// Waits until an attempt is due and the job is guaranteed not to be running in any other process.
    async fn wait_until_due(&self) -> JobRecord {
        let context = &self.engine.context;
        let mut states = context.ownership.states();
        // If the runner has gone away, this holds the record's version and the time we first noticed.
        let mut abandoned: Option<(u64, Instant)> = None;
        loop {
            let now = context.clock.until_trusted().await;
            let state = Arc::clone(&states.borrow_and_update());
            let Some(record) = self.registered_record(now).await else { continue };
            let due = self.next_attempt(&record, now);
            let last_ms = record.started_at.unwrap_or_default().0;
            let times = RunTimes { last_ms, next_ms: due.unwrap_or_default().0, is_job: true };
            context.tasks.supervisor().set_task_times(self.name, times);

            let mut wait = due.map_or(Duration::MAX, |due| due.saturating_duration_since(now));
            if state.is_paused(ALL_DELIVERIES) || state.runs_elsewhere(&record, context.module(), &self.proposer.me) {
                wait = Duration::MAX;
            } else if record.runner.as_ref().is_some_and(|runner| *runner != self.proposer.me) {
                // The runner is no longer a host, but it may not know that yet. Wait out the failover delay, and
                // restart the wait whenever the record changes.
                abandoned.take_if(|(version, _)| *version != record.version);
                let (_, since) = abandoned.get_or_insert((record.version, Instant::now()));
                wait = wait.max(self.failover_delay(&state).saturating_sub(since.elapsed()));
            }
            if wait.is_zero() {
                return record;
            }
            tokio::select! {
                () = context.clock.sleep(wait) => {}
                Ok(()) = states.changed() => {}
            }
        }
    }

    /// Returns how long a previous host could still be running the job.
    ///
    /// Within one lease duration, that host will either learn that it was removed or lose its lease.
    fn failover_delay(&self, state: &State) -> Duration {
        let assignment = state.assignments.get(self.engine.context.module());
        if assignment.is_some_and(|assignment| matches!(assignment.hosting, Hosting::Exclusive { .. })) {
            // The failover of an exclusive module has already waited for the old lease to expire.
            return Duration::ZERO;
        }
        let lease_ms = state.nodes.values().map(|node| node.lease_ms).max().unwrap_or_default();
        Duration::from_millis(lease_ms) + self.engine.policy.grace
    }

    /// Writes the outcome of an attempt to the placement log. `due` is the record as it was before the attempt.
    async fn finish(&self, due: &JobRecord, outcome: &DeliveryOutcome) {
        // Retry until the compare-and-set succeeds, or until the record shows that the run is no longer ours.
        while let Some(record) = self.record() {
            let is_runner = record.runner.as_ref() == Some(&self.proposer.me) && record.version != due.version;
            // After too many crashes, a run is dead-lettered without being started, so the record is unchanged.
            let is_unstarted = record.version == due.version && matches!(outcome, DeliveryOutcome::Failed(_));
            if !is_runner && !is_unstarted {
                return;
            }
            let mut next = JobRecord { runner: None, ..record };
            let text = match outcome {
                DeliveryOutcome::Delivered => {
                    next.done_until = next.done_until.max(next.started_at.unwrap_or_default());
                    next.attempts = Attempts::default();
                    "completed".to_owned()
                }
                DeliveryOutcome::Failed(attempts) => {
                    next.attempts = attempts.clone();
                    format!("failed: {}", attempts.error)
                }
                DeliveryOutcome::NextPeriod(attempts) => {
                    next.done_until = self.engine.now();
                    next.attempts = attempts.clone();
                    format!("failed too many times and will resume at its next occurrence: {}", attempts.error)
                }
                DeliveryOutcome::Postponed(attempts, reason) => {
                    next.is_requested = true;
                    next.attempts = attempts.clone();
                    format!("was cancelled and will be restarted: {reason}")
                }
            };
            if self.set(next, JobStep::Done, text).await {
                return;
            }
        }
    }

    /// Replaces the job record using compare-and-set on its version.
    ///
    /// Returns `true` once the update has been committed and applied on this node.
    async fn set(&self, record: JobRecord, step: JobStep, text: String) -> bool {
        let context = &self.engine.context;
        let module = ModuleName::parse(context.module().module()).expect("shard names start with a valid module name");
        let change = JobChange::Set { record: Box::new(record), step, text };
        let command = Command::Job { module, name: self.name.to_owned(), change };
        let mut states = context.ownership.states();
        // Only a state that arrives after this point should cut the retry delay short.
        states.mark_unchanged();
        let proposal = self.proposer.propose.upgrade().map(|propose| propose(command));
        let Some(index) = OptionFuture::from(proposal).await.flatten() else {
            // Another node may have won the race, so wait for the new state before the caller retries.
            let _ = timeout(RETRY_DELAY, states.changed()).await;
            return false;
        };
        states.wait_for(|state| state.index >= index).await.is_ok()
    }

    /// Returns `true` if this node is responsible for reporting the job's status.
    ///
    /// All hosts of a replicated module see the same record, so only the first host reports it.
    fn is_first_host(&self) -> bool {
        let state = self.state();
        let assignment = state.assignments.get(self.engine.context.module());
        assignment.is_some_and(|assignment| assignment.hosts().first() == Some(&&self.proposer.me.node))
    }
}

#[async_trait::async_trait]
impl SupervisedSource for CronJob {
    async fn deliver(self: Arc<Self>) {
        let context = &self.engine.context;
        loop {
            let due = tokio::select! {
                biased;
                () = context.draining() => return,
                due = self.wait_until_due() => due,
            };
            let outcome =
                self.engine.attempt(&mut JobRun { job: &self, due: &due, term: 0 }, due.attempts.clone()).await;
            match &outcome {
                DeliveryOutcome::Delivered => drop(self.delivered.fetch_add(1, Relaxed)),
                DeliveryOutcome::Failed(attempts) | DeliveryOutcome::NextPeriod(attempts) => {
                    context.tasks.supervisor().task_failed(self.name, &attempts.error);
                }
                DeliveryOutcome::Postponed(..) => {}
            }
            self.finish(&due, &outcome).await;
            if matches!(outcome, DeliveryOutcome::Postponed(..)) {
                let _ = timeout(RETRY_DELAY, context.draining()).await;
            }
        }
    }

    /// Returns immediately, because a job always has a next run.
    async fn wait_for_work(&self) {}

    async fn change(self: Arc<Self>, selection: DeliverySelector, action: Action) -> CommandResult {
        let Some(record) = self.record() else { return Ok(0) };
        let is_failing = record.runner.is_none() && !record.attempts.error.is_empty();
        if !is_failing || !selection.matches(None, self.name, record.attempts.is_dead_letter) {
            return Ok(0);
        }
        let is_requested = action.is_retry();
        let done_until = self.engine.now();
        let next = JobRecord { attempts: Attempts::default(), is_requested, done_until, ..record };
        let text = if is_requested { "will be retried" } else { "will resume at its next occurrence" };
        if self.set(next, JobStep::Requested, text.to_owned()).await {
            Ok(1)
        } else {
            Err(CommandError::Failed(format!(
                "failed to commit the update for job `{}` to the placement log",
                self.name
            )))
        }
    }
}

impl DeliverySource for CronJob {
    fn kind(&self) -> DeliveryKind {
        DeliveryKind::Job
    }

    fn backlogs(&self) -> Vec<Backlog> {
        if !self.is_first_host() {
            return Vec::new();
        }
        let now = self.engine.now();
        let record = self.record().unwrap_or_default();
        let Attempts { count, is_dead_letter, failing_since_ms, .. } = record.attempts;
        let due = if self.is_registered.load(Relaxed) { self.next_attempt(&record, now) } else { Some(now) };
        let is_waiting = is_dead_letter || count > 0 || due.is_some_and(|due| due <= now);
        let is_paused = self.engine.context.is_paused(ALL_DELIVERIES);
        let lag_ms =
            if is_dead_letter { None } else { failing_since_ms.map(|since_ms| now.millis_since(Timestamp(since_ms))) };
        vec![Backlog {
            methods: Vec::new(),
            kind: DeliveryKind::Job.as_str().to_owned(),
            target: self.name.to_owned(),
            waiting: is_waiting.into(),
            dead_letters: is_dead_letter.into(),
            delivered: self.delivered.load(Relaxed),
            lag_ms,
            error: record.attempts.error,
            next_attempt_ms: if is_waiting && !is_paused { due.map(|due| due.millis_since(now)) } else { None },
        }]
    }

    fn list(&self, selection: &DeliverySelector, _: usize) -> DeliveriesResponse {
        let Some(record) = self.record() else { return DeliveriesResponse::default() };
        if !self.is_first_host() || !selection.matches(None, self.name, record.attempts.is_dead_letter) {
            return DeliveriesResponse::default();
        }
        let run = admin::Delivery {
            kind: DeliveryKind::Job.as_str().to_owned(),
            name: self.name.to_owned(),
            due_ms: self.next_attempt(&record, self.engine.now()).or(record.started_at).unwrap_or_default().0,
            cron: self.cron.to_string(),
            ..admin::Delivery::default()
        };
        DeliveriesResponse { deliveries: vec![record.attempts.describe(run)], total: 1, problems: Vec::new() }
    }

    fn commands(&self) -> &CommandQueue<(DeliverySelector, Action)> {
        &self.commands
    }
}

/// A single attempt at running a job.
struct JobRun<'a> {
    job: &'a CronJob,
    due: &'a JobRecord,
    /// Lease term in which the run was started.
    term: u64,
}

#[async_trait::async_trait]
impl Deliverable for JobRun<'_> {
    fn details(&self) -> DeliveryInfo {
        let name = self.job.name.to_owned();
        let timeout = *self.job.settings.timeout.lock();
        let overrides = DeliveryOverrides { timeout, ..DeliveryOverrides::default() };
        DeliveryInfo { kind: DeliveryKind::Job, name, key: None, idempotency_key: String::new(), overrides }
    }

    fn next_period(&self, now: Timestamp) -> Option<Timestamp> {
        self.job.cron.next_after(now)
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), DeliveryError> {
        let CronJob { engine, proposer: Proposer { me, .. }, name, .. } = self.job;
        let term = engine.context.tasks.gate().lease().valid_term();
        self.term = term.ok_or_else(|| DeliveryError::Postponed("the node does not hold a lease".to_owned()))?;
        let now = engine.now();
        let record = JobRecord {
            started_at: Some(now),
            runner: Some(me.clone()),
            attempts: running.clone(),
            is_requested: false,
            ..self.due.clone()
        };
        if !self.job.set(record, JobStep::Started, format!("started on {}", me.node)).await {
            return Err(DeliveryError::Postponed("failed to record the job start in the placement log".to_owned()));
        }
        engine
            .context
            .tasks
            .supervisor()
            .set_task_times(name, RunTimes { last_ms: now.0, next_ms: now.0, is_job: true });
        Ok(())
    }

    async fn run(&mut self, _: &str, _: Duration) -> Result<(), DeliveryError> {
        let CronJob { engine, name, work, .. } = self.job;
        let lease = engine.context.tasks.gate().lease();
        let mut run = AssertUnwindSafe(engine.context.trace(name, async { work().await }).boxed()).catch_unwind();
        // Check the lease before every poll, so that the run makes no progress once another host may have taken over.
        let mut leased = poll_fn(|cx| {
            if !lease.holds(self.term) {
                return Poll::Ready(None);
            }
            run.poll_unpin(cx).map(Some)
        });
        loop {
            match timeout(LEASE_CHECK_INTERVAL, &mut leased).await {
                Ok(Some(Ok(result))) => return result.or_else(classify_error),
                Ok(Some(Err(panic))) => {
                    return Err(DeliveryError::Failed(format!("job panicked: {}", panic_text(&*panic))));
                }
                Ok(None) => return Err(DeliveryError::Postponed("the node lost its lease".to_owned())),
                // Poll again to recheck the lease, even though the run itself has not been woken.
                Err(_) => {}
            }
        }
    }
}

/// Converts an error returned by a job into an attempt result.
///
/// As with methods, a [`Status`] wrapped in `commit_anyway` counts as a success.
fn classify_error(error: BoxError) -> Result<(), DeliveryError> {
    match error.downcast_ref::<Status>() {
        Some(status) if is_committed(status) => Ok(()),
        Some(status) if status.source().is_none() => Err(failure(status)),
        _ => Err(DeliveryError::Failed(with_causes(&*error))),
    }
}
