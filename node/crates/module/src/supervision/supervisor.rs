//! The per-module [`Supervisor`].
//!
//! Each node has one supervisor per module, and the supervisor outlives the module's instances. Shards share their
//! module's budget and history, but fail, restart, and move independently.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use outpost_call::{
    context::marks::PollSite,
    host::{
        bulkhead::{executor::Executor, limiter::Limiter},
        queue_limits::QueueLimits,
        shard::Shard,
    },
    routing::{module::ModuleInfo, pool::Pool},
};
use outpost_core::{
    debug_fields,
    health::{ModuleHealth, Symptom},
    machine::{Threads, clock},
};
use outpost_placement::{Budget, Hosting, Notice, RestartLimit, Spec, StateClass};
use outpost_proto::{admin::v1 as admin, id::ModuleName};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};

use super::{
    Incident, Problem, Stall, TaskState,
    escalation::{Escalation, Tick},
    history::{IncidentHistory, times, truncate_message},
    live_routes::LiveRoutes,
    problems::ActiveProblems,
    starts::FactoryStats,
};

/// A module's current budget, together with the limiter, executor, and pool that enforce it.
#[derive(Debug, Clone, Default)]
pub struct ActiveBudget {
    pub budget: Budget,
    /// Whether the module may be restarted. If a restart would lose the module's state, it must be enabled explicitly
    /// for that module (INV-11).
    restarts: bool,
    /// The `stopped_tasks` value from this module's own placement rules. The default value is ignored, since it may
    /// name tasks that belong to other modules.
    named_tasks: Option<BTreeSet<String>>,
    pub limiter: Option<Arc<Limiter>>,
    pub executor: Option<Executor>,
    pub pool: Option<Arc<Pool>>,
}

/// Enforces a module's budget on this node, and tracks its failures, restarts, and active problems.
#[derive(Debug)]
pub struct Supervisor {
    pub info: Arc<ModuleInfo>,
    class: StateClass,
    registered: Budget,
    active_budget: watch::Sender<ActiveBudget>,
    record: Mutex<SupervisorState>,
    /// Bitmask of the active problem kinds, which lets the success path avoid locking `record`.
    present: AtomicU32,
    notices: mpsc::Sender<Notice>,
    /// Wakes the driver so that it restarts failed modules.
    pub driver: Arc<Notify>,
    started_at: Instant,
    job_backlogs: OnceLock<JobBacklogs>,
    pub live_routes: Arc<LiveRoutes>,
}

/// Returns the backlogs of a module's jobs, which belong to the node rather than to one of the module's instances.
struct JobBacklogs(Box<dyn Fn() -> Vec<admin::Backlog> + Send + Sync>);

debug_fields!(JobBacklogs {});

#[derive(Debug, Default)]
struct SupervisorState {
    history: IncidentHistory,
    problems: ActiveProblems,
    starts: FactoryStats,
    /// Supervision state of the module and each of its shards.
    statuses: BTreeMap<ModuleName, ShardStatus>,
    /// Start of the current one-minute window, and the total stall time within it.
    stalled: (Tick, Duration),
}

#[derive(Debug, Default)]
struct ShardStatus {
    escalation: Escalation,
    /// Whether the instance is waiting to be restarted.
    down: bool,
    /// Why the instance is not serving, if it has failed or cannot start.
    failure: Option<String>,
    /// Why the instance should be moved to another node.
    avoid_reason: String,
}

impl SupervisorState {
    fn of(&mut self, shard: &ModuleName) -> &mut ShardStatus {
        self.statuses.entry(shard.clone()).or_default()
    }

    /// Returns a one-line summary of the failures that prevent instances in `hosted` from serving. Failures recorded
    /// for any other instance are cleared.
    fn failure(&mut self, hosted: &[&ModuleName]) -> Option<String> {
        for (shard, status) in &mut self.statuses {
            if hosted.binary_search(&shard).is_err() {
                status.failure = None;
            }
        }
        let mut failures = self.statuses.values().filter_map(|status| status.failure.as_ref());
        let first = failures.next()?;
        Some(match failures.count() {
            0 => first.clone(),
            others => format!("{} shards are not serving; {first}", others + 1),
        })
    }
}

/// Default timeout for calls that are queued because the module has exhausted its budget. Calls wait less time here
/// than during a failover, because an overload can last indefinitely.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of unhealthy shards to gossip per module.
const MAX_GOSSIPED_SHARDS: usize = 16;

impl Supervisor {
    pub fn new(
        info: Arc<ModuleInfo>,
        class: StateClass,
        registered: Budget,
        notices: mpsc::Sender<Notice>,
        driver: Arc<Notify>,
    ) -> Arc<Self> {
        Arc::new(Self {
            info,
            class,
            registered,
            active_budget: watch::Sender::default(),
            record: Mutex::default(),
            present: AtomicU32::new(0),
            notices,
            driver,
            started_at: Instant::now(),
            job_backlogs: OnceLock::new(),
            live_routes: Arc::default(),
        })
    }

    /// Creates a supervisor that is not attached to a node. It can restart tasks, but not the module itself.
    pub fn detached(module: ModuleName) -> Arc<Self> {
        Self::new(ModuleInfo::plain(module), StateClass::Fixed, Budget::default(), mpsc::channel(1).0, Arc::default())
    }

    pub fn module(&self) -> &ModuleName {
        &self.info.name
    }

    /// Locks the record and returns it with the current time. Reading the time under the lock keeps timestamps
    /// monotonic.
    fn record(&self) -> (MutexGuard<'_, SupervisorState>, Tick) {
        (self.record.lock(), self.started_at.elapsed())
    }

    /// Subscribes to changes of the module's budget.
    pub fn active_budget(&self) -> watch::Receiver<ActiveBudget> {
        self.active_budget.subscribe()
    }

    pub fn limit(&self) -> RestartLimit {
        self.active_budget.borrow().budget.restart.unwrap_or_default()
    }

    /// Returns the number of threads dedicated to the module, or 0 if it runs on the shared workers.
    pub fn threads(&self) -> u64 {
        let active_budget = self.active_budget.borrow();
        active_budget.executor.as_ref().and(active_budget.budget.threads).unwrap_or_default()
    }

    /// Applies the module's budget from the placement spec. Returns `true` if anything changed.
    ///
    /// This must be called on a shared worker thread.
    pub fn apply(&self, spec: &Spec, hosting: Option<&Hosting>) -> bool {
        let own = spec.modules.get(self.module()).map(|rules| rules.budget.clone()).unwrap_or_default();
        let restarts = self.class != StateClass::Fixed || own.restart.or(self.registered.restart).is_some();
        let pool_defaults = matches!(hosting, Some(Hosting::Pool { .. })).then(Budget::pool_defaults);
        // In order of precedence: the module's placement rules, the placement defaults, the budget declared in code,
        // and the pool defaults.
        let budget = own.or(&spec.default.budget).or(&self.registered).or(&pool_defaults.clone().unwrap_or_default());
        let before = self.active_budget.borrow().clone();
        if (&before.budget, before.restarts, &before.named_tasks) == (&budget, restarts, &own.stopped_tasks)
            && before.pool.is_some() == pool_defaults.is_some()
        {
            return false;
        }
        let defaults = self.info.queue_limits;
        let limits = QueueLimits {
            wait: budget.queue_timeout.unwrap_or(QUEUE_TIMEOUT),
            max: budget.queue.map_or(defaults.max, saturating_usize),
            max_bytes: budget.queue_bytes.map_or(defaults.max_bytes, saturating_usize),
        };
        let pool = pool_defaults.and(budget.concurrency).map(saturating_usize).map(|concurrency| {
            let same = before.pool.filter(|pool| (pool.concurrency, pool.limits) == (concurrency, limits));
            same.unwrap_or_else(|| Pool::new(concurrency, limits))
        });
        // Calls to a pool are queued on the calling node. Once admitted, a call only waits here if a cancelled call is
        // still running.
        let limits = if pool.is_some() { QueueLimits { wait: limits.wait, ..defaults } } else { limits };
        let limiter = budget.concurrency.map(saturating_usize).map(|concurrency| {
            // Reuse the limiter if its limits are unchanged, because a new one would not count the calls that are
            // already running.
            let same = before.limiter.filter(|limiter| limiter.limits() == (concurrency, limits));
            same.unwrap_or_else(|| Limiter::new(concurrency, limits))
        });
        let executor = match budget.threads.map(saturating_usize) {
            None | Some(0) => None,
            Some(_) if before.budget.threads == budget.threads => before.executor,
            Some(count) => match Threads::for_module(self.module().as_str(), count) {
                Ok(threads) => Some(Executor::new(threads, Threads::current())),
                Err(error) => {
                    self.report_failure(&format!(
                        "failed to spawn {count} dedicated threads and will run on the shared workers: {error}"
                    ));
                    None
                }
            },
        };
        self.active_budget.send_replace(ActiveBudget {
            budget,
            restarts,
            named_tasks: own.stopped_tasks,
            limiter,
            executor,
            pool,
        });
        true
    }

    /// Records an incident and publishes it to the cluster. Returns `true` if it was published.
    ///
    /// Publishing is skipped if the same incident was recently published for `subject`.
    pub fn note(&self, incident: Incident, subject: &str, text: &str) -> bool {
        let (mut record, now) = self.record();
        self.note_in(&mut record, now, incident, subject, text)
    }

    /// Records an incident like [`Supervisor::note`], but under the caller's lock so that events stay in order.
    fn note_in(&self, record: &mut SupervisorState, now: Tick, incident: Incident, subject: &str, text: &str) -> bool {
        let text = truncate_message(text);
        let is_notable = record.history.add(now, clock::wall(), incident, subject, &text);
        if is_notable {
            // The queue can fill up while the store is unreachable. Dropping the notice is fine, because the incident is
            // still visible in the history and metrics.
            let _ =
                self.notices.try_send(Notice { module: self.module().clone(), kind: incident.kind().to_owned(), text });
        }
        is_notable
    }

    /// Records a task's state transition. `from` is `None` for a new task, and `to` is `None` for a task that is gone.
    pub fn task_state_changed(
        &self,
        name: &'static str,
        policy: &'static str,
        from: Option<TaskState>,
        to: Option<TaskState>,
    ) {
        let (mut record, _) = self.record();
        let task = record.history.tasks.entry(name).or_default();
        task.policy = policy;
        if let Some(from) = from {
            *task.live.entry(from).or_default() -= 1;
        }
        match to {
            Some(end @ (TaskState::Failed | TaskState::Ended)) => task.end = task.end.into_iter().chain([end]).min(),
            Some(to) => *task.live.entry(to).or_default() += 1,
            None => {}
        }
    }

    pub fn set_task_times(&self, name: &'static str, times: super::history::RunTimes) {
        self.record().0.history.tasks.entry(name).or_default().times = times;
    }

    /// Logs and records a task failure.
    pub fn task_failed(&self, name: &'static str, error: &str) {
        tracing::error!(module = %self.module(), task = name, error, "task failed");
        let (mut record, now) = self.record();
        let task = record.history.tasks.entry(name).or_default();
        task.failures += 1;
        task.last_error = Some((now, truncate_message(error)));
    }

    /// Counts a task restart against the restart limit. Returns the delay before restarting, or `None` if the limit has
    /// been reached.
    pub fn may_restart_task(&self, shard: &ModuleName) -> Option<Duration> {
        let limit = self.limit();
        let (mut record, now) = self.record();
        record.of(shard).escalation.restart_task(now, limit)
    }

    pub fn task_restarts(&self, name: &'static str, reason: &str) {
        self.record().0.history.tasks.entry(name).or_default().restarts += 1;
        self.note(Incident::TaskRestarted, name, &format!("restarting task `{name}`: {reason}"));
    }

    /// Records that a new instance is starting, and resets any of its tasks that are in a terminal state.
    pub fn instance_starting(&self, shard: &ModuleName) {
        let (mut record, _) = self.record();
        record.problems.inherit(shard);
        for task in record.history.tasks.values_mut() {
            task.end = None;
        }
    }

    /// Records that an instance is serving, which clears its startup failure and any problems inherited from previous
    /// instances.
    pub fn instance_serving(&self, shard: &ModuleName) {
        if let Some(status) = self.record().0.statuses.get_mut(shard) {
            status.failure = None;
        }
        self.end_problems(|problems, _| problems.end_inherited(shard));
    }

    /// Reports an active problem for `shard` and increments its failure count. Reporting the problem again replaces the
    /// text.
    ///
    /// The problem remains active until [`Supervisor::resolve_problem`] is called, the shard leaves the node, or a new
    /// instance starts serving without having reported it. In particular, it persists across failed activation
    /// attempts.
    pub fn report_problem(&self, problem: Problem, shard: &ModuleName, text: &str) {
        let (mut record, now) = self.record();
        if !record.problems.begin(now, problem, shard, text) {
            return;
        }
        self.present.store(record.problems.mask(), Ordering::Relaxed);
        let line = format!("{}: {}", problem.kind(), record.problems.line(problem).unwrap_or_default());
        if self.note_in(&mut record, now, Incident::ProblemStarted, problem.kind(), &line) {
            if problem == Problem::IndexBuild {
                tracing::info!(module = shard.module(), "{text}");
            } else {
                tracing::error!(module = %shard, problem = problem.kind(), "{text}");
            }
        }
    }

    /// Clears a problem for `shard`. If no shard is affected by the problem, this costs a single atomic load.
    pub fn resolve_problem(&self, problem: Problem, shard: &ModuleName) {
        if self.has_problem(problem) {
            self.end_problems(|problems, _| problems.end(problem, shard));
        }
    }

    /// Runs `end` to clear problems, and publishes an event for each resolved problem that it returns.
    fn end_problems(&self, end: impl FnOnce(&mut ActiveProblems, Tick) -> Vec<Problem>) {
        let (mut record, now) = self.record();
        for problem in end(&mut record.problems, now) {
            self.present.store(record.problems.mask(), Ordering::Relaxed);
            let text = format!("the {} problem was resolved", problem.kind());
            if self.note_in(&mut record, now, Incident::ProblemResolved, problem.kind(), &text) {
                tracing::info!(module = %self.module(), "{text}");
            }
        }
    }

    /// Returns `true` if any shard is affected by `problem`.
    pub fn has_problem(&self, problem: Problem) -> bool {
        self.present.load(Ordering::Relaxed) & problem.bit() != 0
    }

    /// Reports that the module's database has lost acknowledged changes.
    pub fn state_lost(&self, shard: &ModuleName, text: &str) {
        tracing::error!(module = %shard, "module state was lost: {text}");
        self.note(Incident::StateLost, "", &format!("{} lost state: {text}", subject(shard)));
    }

    /// Returns a failure reason if the shard has state, and most of its recent calls have panicked.
    ///
    /// The panics of a stateless module are only reported (INV-35). A restart would have nothing to repair, and would
    /// let anyone who can cause a panic interrupt the module's other calls.
    pub fn check_panics(&self, shard: &Shard) -> Option<String> {
        let latest = shard.unreported_panic.lock().take();
        let panics = shard.panics.load(Ordering::Relaxed);
        if !self.has_state() {
            if let Some(latest) = latest {
                self.report(Incident::CallPanicked, "", &format!("calls are panicking ({panics} so far); {latest}"));
            }
            return None;
        }
        let calls = shard.usage().calls();
        let limit = self.limit();
        let (mut record, now) = self.record();
        let panics = record.of(&shard.name).escalation.panics(now, limit, calls, panics)?;
        Some(format!("more than half of recent calls panicked ({panics} panics)"))
    }

    /// Returns `true` if the module should be restarted after a failure. Otherwise, reports the failure and returns
    /// `false`.
    pub fn should_restart_after(&self, reason: &str) -> bool {
        let restarts = self.active_budget.borrow().restarts;
        if !restarts {
            self.report_failure(&format!(
                "failed but was not restarted, because that would lose its in-memory state (set `restart` to allow \
                 this): {reason}"
            ));
        }
        restarts
    }

    /// Reports a module failure that does not trigger a restart. `text` is appended to the words "the module".
    fn report_failure(&self, text: &str) {
        self.report(Incident::ModuleFailed, "", &format!("the module {text}"));
    }

    /// Reports an incident that does not trigger a restart. It appears in `outpost status` for as long as it keeps
    /// recurring.
    pub fn report(&self, incident: Incident, subject: &str, text: &str) {
        self.note_failure(incident, subject, text);
        let (mut record, now) = self.record();
        record.history.unresolved_failure = Some((now, truncate_message(text)));
    }

    fn note_failure(&self, incident: Incident, subject: &str, text: &str) {
        if self.note(incident, subject, text) {
            tracing::error!(module = %self.module(), "{text}");
        }
        self.record().0.history.last_failure = truncate_message(text);
    }

    /// Returns startup statistics for the module's factory on this node.
    pub fn starts(&self) -> FactoryStats {
        self.record().0.starts.clone()
    }

    pub fn factory_succeeded(&self, took: Duration) {
        self.record().0.starts.succeeded(took);
    }

    /// Records that the factory returned an error.
    pub fn factory_failed(&self, error: &str) {
        self.record().0.starts.failed(Duration::ZERO, truncate_message(error));
    }

    /// Records that the factory is still running after `start_timeout`, and returns a message describing this.
    pub fn factory_is_overdue(&self, start_timeout: Duration) -> String {
        let reason = format!("the module's factory did not return within {start_timeout:.0?}");
        self.record().0.starts.failed(start_timeout, reason.clone());
        reason
    }

    /// Reports that an instance failed to start. This appears in `outpost status` until the shard starts serving or
    /// leaves the node.
    pub fn start_failed(&self, shard: &ModuleName, error: &str) {
        // Strip the prefix of the start error, which would repeat what this message already says.
        let reason = error.split_once(" did not start: ").map_or(error, |(_, reason)| reason);
        let text = format!("{} failed to start: {reason}", subject(shard));
        self.note_failure(Incident::ModuleFailed, "", &text);
        let (mut record, _) = self.record();
        record.history.failed_starts += 1;
        record.of(shard).failure = Some(truncate_message(&text));
    }

    /// Records a module failure and marks the instance as down. Returns the delay before restarting it.
    pub fn module_failed(&self, shard: &ModuleName, reason: &str) -> Duration {
        let limit = self.limit();
        let (mut record, now) = self.record();
        let status = record.of(shard);
        let subject = subject(shard);
        let delay = status.escalation.restart_module(now, limit);
        let failures = status.escalation.failures(now, limit);
        status.down = true;
        let row = if failures > 1 { " in a row" } else { "" };
        if failures > limit.max {
            status.avoid_reason = format!("{subject} failed {}{row} on the node", times(failures));
        }
        drop(record);
        let loss = if self.class == StateClass::Fixed { " and will lose its in-memory state" } else { "" };
        let text = format!("{subject} failed {}{row}{loss}: {reason}", times(failures));
        // Including the count in the deduplication key publishes each of the first five failures as its own event.
        self.note_failure(Incident::ModuleFailed, &failures.min(5).to_string(), &text);
        self.record().0.of(shard).failure = Some(truncate_message(&text));
        if failures == limit.max + 1 {
            self.note(
                Incident::ModuleEscalated,
                "",
                &format!("{subject} exceeded its restart limit and will be moved if another node can host it"),
            );
        }
        delay
    }

    /// Records that the module has restarted and is serving again.
    pub fn module_restarted(&self, shard: &ModuleName) {
        self.module_left(shard);
        self.record().0.history.restarts += 1;
        let how = match self.class {
            StateClass::None | StateClass::Durable => "",
            StateClass::Fixed => " and lost its in-memory state",
            _ => " with its state intact",
        };
        let text = &format!("{} restarted{how}", subject(shard));
        tracing::info!(module = %self.module(), "{text}");
        self.note(Incident::ModuleRestarted, "", text);
    }

    /// Records that the module's instance no longer exists on this node.
    pub fn module_left(&self, shard: &ModuleName) {
        let (mut record, now) = self.record();
        let status = record.of(shard);
        status.down = false;
        status.escalation.recovered(now);
    }

    /// Returns the name of the module's task that corresponds to `site`.
    pub fn task_at(&self, site: PollSite) -> Option<&'static str> {
        self.record().0.history.tasks.keys().copied().find(|name| self.info.host.site.at(name) == site)
    }

    /// Records that a method or task stalled a shared thread. `by` is the name of the method or task.
    ///
    /// If the total stall time within one minute reaches `evict_after`, the module is marked for eviction from this
    /// node.
    pub fn stalled(&self, by: &str, stall: Stall, evict_after: Option<Duration>) {
        let (mut record, now) = self.record();
        record.history.stalled(now, by, stall);
        if now - record.stalled.0 > Duration::from_secs(60) {
            record.stalled = (now, Duration::ZERO);
        }
        record.stalled.1 += stall.held - stall.reported;
        if self.class != StateClass::Fixed && evict_after.is_some_and(|limit| record.stalled.1 >= limit) {
            let status = record.of(self.module());
            status.escalation.avoid(now);
            "the module blocked the node's shared worker threads for too long (`supervision.evict_on_stall`)"
                .clone_into(&mut status.avoid_reason);
        }
        drop(record);
        if stall.reported.is_zero() {
            let text =
                format!("{by} blocked a shared worker thread for at least {:.0?}; {}", stall.held, self.advice());
            if self.note(Incident::ModuleStalled, by, &text) {
                tracing::warn!(module = %self.module(), "{text}");
            }
        }
    }

    fn advice(&self) -> String {
        format!(
            "set `threads = 1` under [module.{}] in the placement, or move the module to another node",
            self.module()
        )
    }

    /// Returns the health reports to gossip for the module and its shards.
    ///
    /// `hosted` is the sorted list of instances on this node. Problems of any other shards are cleared as a side
    /// effect.
    pub fn health_reports(&self, hosted: &[&ModuleName]) -> Vec<(ModuleName, ModuleHealth)> {
        self.end_problems(|problems, now| problems.end_elsewhere(now, hosted));
        let stopped = self.active_budget.borrow().named_tasks.clone();
        let wants_threads = self.active_budget.borrow().budget.threads.is_some_and(|count| count > 0);
        let limit = self.limit();
        let uses_shared_workers = self.threads() == 0;
        let (mut record, now) = self.record();
        let stall = if uses_shared_workers { record.history.worst_stall(now) } else { None };
        let stall = stall.map(|stall| format!("{stall}; {}", self.advice()));
        let unknown_task = stopped.iter().flatten().find_map(|name| record.history.unknown_task(name));
        let missing_threads =
            (wants_threads && uses_shared_workers).then(|| "the module's dedicated threads failed to start".to_owned());
        let mut symptoms: Vec<_> = record.problems.lines().map(|(it, line)| Symptom::new(it.kind(), line)).collect();
        symptoms.extend(record.failure(hosted).map(|text| Symptom::new(Symptom::FAILED, text)));
        if !hosted.is_empty() {
            let others = record.history.current_failures(now).chain(missing_threads).chain(stall).chain(unknown_task);
            symptoms.extend(others.map(Symptom::from));
        }
        let mut unreadable_reason = self
            .has_problem(Problem::Unreadable)
            .then(|| "the node's version cannot read the module's state".to_owned());
        let mut problems = record.problems.kinds();
        let mut cannot_start = record.starts.failure.is_some();
        // Make sure that the module itself has an entry. It sorts before its shards, so it receives the symptoms.
        record.of(self.module());
        let reports =
            record.statuses.iter().filter_map(|(name, ShardStatus { escalation, down, avoid_reason, .. })| {
                let health = ModuleHealth {
                    symptoms: std::mem::take(&mut symptoms),
                    problems: std::mem::take(&mut problems),
                    down: *down,
                    unreached: None,
                    cannot_start: std::mem::take(&mut cannot_start),
                    avoid: unreadable_reason
                        .take()
                        .or_else(|| escalation.is_avoided(now).then(|| avoid_reason.clone())),
                    exhausted: escalation.is_exhausted(now, limit) && hosted.contains(&name),
                };
                (health != ModuleHealth::default()).then(|| (name.clone(), health))
            });
        let mut reports: Vec<_> = reports.collect();
        // Sort so that truncation preserves the module's own entry first, followed by the shards that are hosted here.
        reports.sort_by_key(|(name, _)| (name.is_shard(), !hosted.contains(&name)));
        reports.truncate(1 + MAX_GOSSIPED_SHARDS);
        reports
    }

    pub fn has_state(&self) -> bool {
        self.class.is_some()
    }

    pub fn set_job_backlogs(&self, backlogs: Box<dyn Fn() -> Vec<admin::Backlog> + Send + Sync>) {
        self.job_backlogs.get_or_init(|| JobBacklogs(backlogs));
    }

    fn job_backlogs(&self) -> Vec<admin::Backlog> {
        self.job_backlogs.get().map_or_else(Vec::new, |JobBacklogs(backlogs)| backlogs())
    }

    /// Returns `true` if the module has had any incidents, has rejected any calls or has had any jobs on this node.
    pub fn has_history(&self) -> bool {
        let counts = &self.info.observer.metrics;
        counts.over_budget.load(Ordering::Relaxed) + counts.shed.load(Ordering::Relaxed) > 0
            || !self.job_backlogs().is_empty()
            || self.record().0.history.has_incidents()
    }

    /// Returns the module's supervision status for the admin API.
    ///
    /// The instance state is reported as `state` unless the module has failed or is restarting.
    pub fn describe(&self, state: &str) -> admin::SupervisedModule {
        let active_budget = self.active_budget.borrow().clone();
        let mut backlogs = self.job_backlogs();
        backlogs.extend(self.info.whole.leaves().iter().flat_map(|shard| shard.usage().deliveries.backlogs()));
        let limit = self.limit();
        let (record, now) = self.record();
        let worst = record.statuses.values().map(|it| (it.down, it.escalation.is_exhausted(now, limit))).max();
        let state = match worst.unwrap_or_default() {
            (true, true) => "failed",
            (true, false) => "restarting",
            (false, _) => state,
        };
        admin::SupervisedModule {
            name: self.module().to_string(),
            state: state.to_owned(),
            consecutive_failures: record
                .statuses
                .values()
                .map(|it| it.escalation.failures(now, limit))
                .max()
                .unwrap_or_default(),
            panics: self.info.observer.metrics.panics.load(Ordering::Relaxed),
            budget: active_budget.budget.values().into_iter().map(|(key, value)| format!("{key} = {value}")).collect(),
            queued_us: self.info.observer.metrics.queued_us.load(Ordering::Relaxed),
            store_us: self.info.observer.metrics.store_us.load(Ordering::Relaxed),
            queued: active_budget.limiter.map_or(0, |limiter| limiter.waiting() as u64)
                + active_budget.pool.map_or(0, |pool| pool.waiting() as u64),
            rejected: self.info.observer.metrics.over_budget.load(Ordering::Relaxed),
            shed: self.info.observer.metrics.shed.load(Ordering::Relaxed),
            backlogs: admin::Backlog::merged(backlogs),
            live_routes: self.live_routes.report(),
            problems: record.problems.report(self.class.is_some()),
            ..record.history.report()
        }
    }
}

/// Returns the phrase used to refer to a module or shard in messages.
fn subject(name: &ModuleName) -> String {
    if name.is_shard() { format!("shard {name}") } else { "the module".to_owned() }
}

fn saturating_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
