//! Runs jobs by a calendar, once in the cluster. The placement log holds their record, so they need no database.
//!
//! **Invariant:** two runs of a job never overlap. A run is polled only while its node holds the lease under which it started,
//! and another host takes it over only after that lease must have ended.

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
use outpost_placement::{Command, Hosting, Job as Record, JobChange, JobStep, State};
use outpost_proto::{
    admin::v1::{self as admin, Backlog, DeliveriesResponse, change_deliveries_request::Action},
    delivery::{Attempts, DeliveryKind},
    id::{ModuleName, Timestamp},
    text::with_causes,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{
    attempt::{Delivery, Details, Engine, Failure},
    attempts::{self, Outcome},
    call,
    cron::Cron,
    source::Source,
};
use crate::{
    BoxError,
    context::{error_marks::is_committed, panics::panic_text},
    host::{
        deliveries::{DeliverySource, Selection},
        inbox::{Inbox, OrderError, OrderResult},
    },
    module::{Context, Proposer, callable},
    supervision::RunTimes,
};

/// The delay before a failed Raft proposal or a postponed run is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The interval at which a run that waits checks its lease.
const LEASE_CHECK: Duration = Duration::from_millis(250);

/// The settings of a job. [`Context::cron`] returns them.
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
    /// Sets the time after which a run is cancelled and counts as failed. The default is the setting `delivery.timeout`, which
    /// is one minute.
    pub fn timeout(&self, limit: Duration) {
        *self.timeout.lock() = Some(limit);
    }
}

impl Context {
    /// Runs `work` at the times of a calendar, once in the cluster, however many hosts or shards the module has.
    ///
    /// All times that were missed in an outage lead to one run. A run that fails, panics or [times out](Job::timeout) is
    /// retried with backoff, so `work` should be idempotent. After `delivery.max_attempts`, the job continues with its next time. A
    /// move cancels a run, and the next host starts it again. After two crashes during one run, the job waits for an operator.
    ///
    /// `outpost delivery list MODULE` shows the next run and the last error, and `outpost delivery run MODULE NAME` starts a run.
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
    /// If the instance already has a job of this name. In a factory, that fails the module's start.
    pub fn cron<F>(&self, name: &'static str, cron: Cron, work: impl FnMut() -> F + Send + 'static) -> Job
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        assert!(self.ownership.add_job(name), "there are two jobs `{name}`; give each its own name");
        let settings = Job::default();
        // Exactly one shard has the first hash, also after a split.
        if self.range().first() != 0 {
            return settings;
        }
        let Some(proposer) = self.ownership.proposer() else { return settings };
        self.tasks.supervisor().task_timed(name, RunTimes { is_job: true, ..RunTimes::default() });
        let work = callable(work);
        let job = CronJob {
            engine: Engine::of(self),
            proposer,
            name,
            cron,
            settings: settings.clone(),
            work: Box::new(move || work().boxed()),
            is_enrolled: AtomicBool::new(false),
            delivered: AtomicU64::new(0),
            orders: Inbox::default(),
        };
        Engine::of(self).supervise(name, Arc::new(job));
        settings
    }
}

struct CronJob {
    engine: Engine,
    proposer: Proposer,
    name: &'static str,
    cron: Cron,
    settings: Job,
    work: Box<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>,
    /// Whether the record has had this instance's cron expression. It is set only once, since the hosts of a rollout disagree.
    is_enrolled: AtomicBool,
    delivered: AtomicU64,
    orders: Inbox<(Selection, Action)>,
}

debug_fields!(CronJob { name });

impl CronJob {
    fn state(&self) -> Arc<State> {
        Arc::clone(&self.engine.context.ownership.states().borrow())
    }

    fn record(&self) -> Option<Record> {
        self.state().job(self.engine.context.module().module(), self.name).cloned()
    }

    /// Returns the time of the next attempt, or `None` if there is none.
    fn next_attempt(&self, record: &Record, now: Timestamp) -> Option<Timestamp> {
        if record.attempts.is_dead_letter {
            None
        } else if record.is_requested || record.runner.is_some() {
            Some(now)
        } else if record.attempts.count > 0 {
            Some(now.saturating_add(attempts::time_to_retry(&record.attempts, now)))
        } else {
            self.cron.next_after(record.done_until)
        }
    }

    /// Returns the record, unless it first needs this instance's cron expression or time.
    async fn enrolled(&self, now: Timestamp) -> Option<Record> {
        let record = self.record().unwrap_or_default();
        let cron = self.cron.to_string();
        if record.cron == cron {
            self.is_enrolled.store(true, Relaxed);
        }
        let is_ahead = record.is_ahead_of(now);
        if self.is_enrolled.load(Relaxed) && !is_ahead {
            return Some(record);
        }
        // Times that the new expression has in the past were never due.
        let text =
            if is_ahead { "last ran by a clock that was ahead".to_owned() } else { format!("is scheduled: {cron}") };
        self.set(Record { cron, done_until: now, began: None, ..record }, JobStep::Scheduled, text).await;
        None
    }

    /// Waits until an attempt is due, and no other process can still be running the job.
    async fn until_due(&self) -> Record {
        let context = &self.engine.context;
        let mut states = context.ownership.states();
        // The version of a record whose runner is gone, and the time at which this node first saw that.
        let mut abandoned: Option<(u64, Instant)> = None;
        loop {
            let now = context.clock.until_trusted().await;
            let state = Arc::clone(&states.borrow_and_update());
            let Some(record) = self.enrolled(now).await else { continue };
            let due = self.next_attempt(&record, now);
            let last_ms = record.began.unwrap_or_default().0;
            let times = RunTimes { last_ms, next_ms: due.unwrap_or_default().0, is_job: true };
            context.tasks.supervisor().task_timed(self.name, times);

            let mut wait = due.map_or(Duration::MAX, |due| due.saturating_duration_since(now));
            if state.runs_elsewhere(&record, context.module(), &self.proposer.me) {
                wait = Duration::MAX;
            } else if record.runner.as_ref().is_some_and(|runner| *runner != self.proposer.me) {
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

    /// Returns how long a former host may go on with a run. Within a lease, it learns of its removal or loses its lease.
    fn failover_delay(&self, state: &State) -> Duration {
        let assignment = state.assignments.get(self.engine.context.module());
        if assignment.is_some_and(|assignment| matches!(assignment.hosting, Hosting::Exclusive { .. })) {
            // The change of owner has waited already.
            return Duration::ZERO;
        }
        let lease_ms = state.nodes.values().map(|node| node.lease_ms).max().unwrap_or_default();
        Duration::from_millis(lease_ms) + self.engine.policy.grace
    }

    /// Stores the outcome of an attempt. `due` is the record that the attempt started from.
    async fn finish(&self, due: &Record, outcome: &Outcome) {
        while let Some(record) = self.record() {
            let is_runner = record.runner.as_ref() == Some(&self.proposer.me) && record.version != due.version;
            // A run that has crashed too often becomes a dead letter without being started.
            let is_unstarted = record.version == due.version && matches!(outcome, Outcome::Failed(_));
            if !is_runner && !is_unstarted {
                return;
            }
            let mut next = Record { runner: None, ..record };
            let text = match outcome {
                Outcome::Delivered => {
                    next.done_until = next.done_until.max(next.began.unwrap_or_default());
                    next.attempts = Attempts::default();
                    "is done".to_owned()
                }
                Outcome::Failed(attempts) => {
                    next.attempts = attempts.clone();
                    format!("has failed: {}", attempts.error)
                }
                Outcome::NextPeriod(attempts) => {
                    next.done_until = self.engine.now();
                    next.attempts = attempts.clone();
                    format!("has failed, and waits for its next time: {}", attempts.error)
                }
                Outcome::Postponed(attempts, reason) => {
                    next.is_requested = true;
                    next.attempts = attempts.clone();
                    format!("was cancelled, and starts again: {reason}")
                }
            };
            if self.set(next, JobStep::Done, text).await {
                return;
            }
        }
    }

    /// Replaces the record, unless its version has changed. Returns whether the log has taken it; this node then has it too.
    async fn set(&self, record: Record, step: JobStep, text: String) -> bool {
        let context = &self.engine.context;
        let module = ModuleName::parse(context.module().module()).expect("a shard is named after its module");
        let change = JobChange::Set { record: Box::new(record), step, text };
        let command = Command::Job { module, name: self.name.to_owned(), change };
        let mut states = context.ownership.states();
        states.mark_unchanged();
        let proposal = self.proposer.propose.upgrade().map(|propose| propose(command));
        let Some(index) = OptionFuture::from(proposal).await.flatten() else {
            // Another node may have been first, and the next state shows that.
            let _ = timeout(RETRY_DELAY, states.changed()).await;
            return false;
        };
        states.wait_for(|state| state.index >= index).await.is_ok()
    }

    /// Returns whether this node speaks for the job. All hosts of a replicated module have the same record.
    fn is_first_host(&self) -> bool {
        let state = self.state();
        let assignment = state.assignments.get(self.engine.context.module());
        assignment.is_some_and(|assignment| assignment.hosts().first() == Some(&&self.proposer.me.node))
    }
}

#[async_trait::async_trait]
impl Source for CronJob {
    async fn deliver(self: Arc<Self>) {
        let context = &self.engine.context;
        loop {
            let due = tokio::select! {
                biased;
                () = context.draining() => return,
                due = self.until_due() => due,
            };
            let outcome = self.engine.attempt(&mut Run { job: &self, due: &due, term: 0 }, due.attempts.clone()).await;
            match &outcome {
                Outcome::Delivered => drop(self.delivered.fetch_add(1, Relaxed)),
                Outcome::Failed(attempts) | Outcome::NextPeriod(attempts) => {
                    context.tasks.supervisor().task_failed(self.name, &attempts.error);
                }
                Outcome::Postponed(..) => {}
            }
            self.finish(&due, &outcome).await;
            if matches!(outcome, Outcome::Postponed(..)) {
                let _ = timeout(RETRY_DELAY, context.draining()).await;
            }
        }
    }

    async fn change(self: Arc<Self>, selection: Selection, action: Action) -> OrderResult {
        let Some(record) = self.record() else { return Ok(0) };
        let is_failing = record.runner.is_none() && !record.attempts.error.is_empty();
        if !is_failing || !selection.matches(None, self.name, record.attempts.is_dead_letter) {
            return Ok(0);
        }
        let is_requested = action == Action::Retry;
        let done_until = self.engine.now();
        let next = Record { attempts: Attempts::default(), is_requested, done_until, ..record };
        let text = if is_requested { "is retried" } else { "waits for its next time" };
        if self.set(next, JobStep::Requested, text.to_owned()).await {
            Ok(1)
        } else {
            Err(OrderError::Failed(format!("the placement log has not taken the change of job `{}`", self.name)))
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
        let due = if self.is_enrolled.load(Relaxed) { self.next_attempt(&record, now) } else { Some(now) };
        let is_waiting = is_dead_letter || count > 0 || due.is_some_and(|due| due <= now);
        let lag_ms =
            if is_dead_letter { None } else { failing_since_ms.map(|since_ms| now.millis_since(Timestamp(since_ms))) };
        vec![Backlog {
            kind: DeliveryKind::Job.as_str().to_owned(),
            target: self.name.to_owned(),
            waiting: is_waiting.into(),
            dead_letters: is_dead_letter.into(),
            delivered: self.delivered.load(Relaxed),
            lag_ms,
            error: record.attempts.error,
            next_attempt_ms: if is_waiting { due.map(|due| due.millis_since(now)) } else { None },
        }]
    }

    fn list(&self, selection: &Selection, _: usize) -> DeliveriesResponse {
        let Some(record) = self.record() else { return DeliveriesResponse::default() };
        if !self.is_first_host() || !selection.matches(None, self.name, record.attempts.is_dead_letter) {
            return DeliveriesResponse::default();
        }
        let run = admin::Delivery {
            kind: DeliveryKind::Job.as_str().to_owned(),
            name: self.name.to_owned(),
            due_ms: self.next_attempt(&record, self.engine.now()).or(record.began).unwrap_or_default().0,
            cron: self.cron.to_string(),
            ..admin::Delivery::default()
        };
        DeliveriesResponse { deliveries: vec![record.attempts.describe(run)], total: 1, problems: Vec::new() }
    }

    fn orders(&self) -> &Inbox<(Selection, Action)> {
        &self.orders
    }
}

/// One attempt of a job.
struct Run<'a> {
    job: &'a CronJob,
    due: &'a Record,
    /// The term of the lease under which the run has started.
    term: u64,
}

#[async_trait::async_trait]
impl Delivery for Run<'_> {
    fn details(&self) -> Details {
        let name = self.job.name.to_owned();
        let timeout = *self.job.settings.timeout.lock();
        Details { kind: DeliveryKind::Job, name, key: None, idempotency_key: String::new(), timeout }
    }

    fn next_period(&self, now: Timestamp) -> Option<Timestamp> {
        self.job.cron.next_after(now)
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), Failure> {
        let CronJob { engine, proposer: Proposer { me, .. }, name, .. } = self.job;
        let term = engine.context.tasks.gate().lease().held_term();
        self.term = term.ok_or_else(|| Failure::Postponed("the node has no lease".to_owned()))?;
        let now = engine.now();
        let record = Record {
            began: Some(now),
            runner: Some(me.clone()),
            attempts: running.clone(),
            is_requested: false,
            ..self.due.clone()
        };
        if !self.job.set(record, JobStep::Begun, format!("begins on {}", me.node)).await {
            return Err(Failure::Postponed("the placement log has not confirmed the start".to_owned()));
        }
        engine.context.tasks.supervisor().task_timed(name, RunTimes { last_ms: now.0, next_ms: now.0, is_job: true });
        Ok(())
    }

    async fn run(&mut self, _: &str, _: Duration) -> Result<(), Failure> {
        let CronJob { engine, name, work, .. } = self.job;
        let lease = engine.context.tasks.gate().lease();
        let mut run = AssertUnwindSafe(engine.context.trace(name, async { work().await }).boxed()).catch_unwind();
        let mut leased =
            poll_fn(|cx| if lease.holds(self.term) { run.poll_unpin(cx).map(Some) } else { Poll::Ready(None) });
        loop {
            match timeout(LEASE_CHECK, &mut leased).await {
                Ok(Some(Ok(result))) => return result.or_else(failure),
                Ok(Some(Err(panic))) => return Err(Failure::Failed(format!("panic: {}", panic_text(&*panic)))),
                Ok(None) => return Err(Failure::Postponed("the node has lost its lease".to_owned())),
                Err(_) => {}
            }
        }
    }
}

/// Treats a status that a job returns like that of a method.
fn failure(error: BoxError) -> Result<(), Failure> {
    match error.downcast_ref::<Status>() {
        Some(status) if is_committed(status) => Ok(()),
        Some(status) if status.source().is_none() => Err(Failure::Failed(call::describe(status))),
        _ => Err(Failure::Failed(with_causes(&*error))),
    }
}
