//! Defines [`Supervisor`], which each module has on each node. A supervisor outlives the module's instances.
//!
//! The shards of a module share its budget and its history. Each shard fails, restarts and leaves by itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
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
    history::{History, clip, times},
    problems::Problems,
    starts::Starts,
};
use crate::{
    call::{module::ModuleFacts, pool::Pool},
    context::marks::Site,
    host::{
        bulkhead::{executor::Executor, limiter::Limiter},
        queue::QueueLimits,
        shard::Shard,
    },
    machine::{Threads, clock},
    membership::{InstanceReport, Symptom, Trouble},
};

/// The budget in force, and the means that enforce it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Terms {
    pub(crate) budget: Budget,
    /// Whether the module may be started anew. A module that would lose its state must ask for that by name (INV-11).
    restarts: bool,
    /// The tasks that the placement stops in this module by name. A default may name tasks of other modules.
    named_tasks: Option<BTreeSet<String>>,
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(crate) executor: Option<Executor>,
    pub(crate) pool: Option<Arc<Pool>>,
}

#[derive(Debug)]
pub(crate) struct Supervisor {
    pub(crate) facts: Arc<ModuleFacts>,
    class: StateClass,
    registered: Budget,
    terms: watch::Sender<Terms>,
    record: Mutex<Record>,
    /// The kinds of the present problems, as bits. So a success takes no lock while all is well.
    present: AtomicU32,
    notices: mpsc::Sender<Notice>,
    /// Wakes the driver, which restarts modules.
    pub(crate) driver: Arc<Notify>,
    began: Instant,
}

#[derive(Debug, Default)]
struct Record {
    history: History,
    problems: Problems,
    starts: Starts,
    /// The number of instances that have lost state here.
    losses: usize,
    /// The standing of the module, and of each of its shards.
    standings: BTreeMap<ModuleName, Standing>,
    /// The start of the minute in which stalls are added up, and their sum.
    stalled: (Tick, Duration),
}

#[derive(Debug, Default)]
struct Standing {
    escalation: Escalation,
    /// Whether the instance waits for its restart.
    down: bool,
    /// The reason why the instance does not serve, if it has failed or can't start.
    failure: Option<String>,
    /// The last time at which a checkpoint was known to have the instance's state, or at which the instance began to serve.
    checkpointed_at: Option<Tick>,
    /// The reason why the instance should be on another node.
    avoided_for: String,
}

impl Record {
    fn of(&mut self, shard: &ModuleName) -> &mut Standing {
        self.standings.entry(shard.clone()).or_default()
    }

    /// Says in one line why instances among the `hosted` do not serve. Forgets the failures of the others.
    fn failure(&mut self, hosted: &[&ModuleName]) -> Option<String> {
        for (shard, standing) in &mut self.standings {
            if hosted.binary_search(&shard).is_err() {
                standing.failure = None;
            }
        }
        let mut failures = self.standings.values().filter_map(|standing| standing.failure.as_ref());
        let first = failures.next()?;
        Some(match failures.count() {
            0 => first.clone(),
            others => format!("{} shards do not serve; {first}", others + 1),
        })
    }
}

/// The default time for which a call waits behind a budget. An overload may last, so this is shorter than a take-over.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The most shards of a module whose troubles other nodes hear of at a time.
const TROUBLED_SHARDS: usize = 16;

impl Supervisor {
    pub(crate) fn new(
        facts: Arc<ModuleFacts>,
        class: StateClass,
        registered: Budget,
        notices: mpsc::Sender<Notice>,
        driver: Arc<Notify>,
    ) -> Arc<Self> {
        Arc::new(Self {
            facts,
            class,
            registered,
            terms: watch::Sender::default(),
            record: Mutex::default(),
            present: AtomicU32::new(0),
            notices,
            driver,
            began: Instant::now(),
        })
    }

    /// Returns a supervisor outside of any node. It restarts tasks, and no module.
    pub(crate) fn detached(module: ModuleName) -> Arc<Self> {
        Self::new(ModuleFacts::plain(module), StateClass::Fixed, Budget::default(), mpsc::channel(1).0, Arc::default())
    }

    pub(crate) fn module(&self) -> &ModuleName {
        &self.facts.name
    }

    /// Locks the record. The time is read under the lock, so it never goes back.
    fn record(&self) -> (MutexGuard<'_, Record>, Tick) {
        (self.record.lock(), self.began.elapsed())
    }

    /// Returns the terms, as they change.
    pub(crate) fn terms(&self) -> watch::Receiver<Terms> {
        self.terms.subscribe()
    }

    pub(crate) fn limit(&self) -> RestartLimit {
        self.terms.borrow().budget.restart.unwrap_or_default()
    }

    /// Returns the number of the module's own threads; 0 if it uses the shared workers.
    pub(crate) fn threads(&self) -> u64 {
        let terms = self.terms.borrow();
        terms.executor.as_ref().and(terms.budget.threads).unwrap_or_default()
    }

    /// Puts the budget of a placement in force. Returns whether the terms have changed. Must run on a shared worker.
    pub(crate) fn apply(&self, spec: &Spec, hosting: Option<&Hosting>) -> bool {
        let own = spec.modules.get(self.module()).map(|rules| rules.budget.clone()).unwrap_or_default();
        let restarts = self.class != StateClass::Fixed || own.restart.or(self.registered.restart).is_some();
        let of_pool = matches!(hosting, Some(Hosting::Pool { .. })).then(Budget::of_pool);
        let budget = own.or(&spec.default.budget).or(&self.registered).or(&of_pool.clone().unwrap_or_default());
        let before = self.terms.borrow().clone();
        if (&before.budget, before.restarts, &before.named_tasks) == (&budget, restarts, &own.stopped_tasks)
            && before.pool.is_some() == of_pool.is_some()
        {
            return false;
        }
        let usual = self.facts.queue_limits;
        let limits = QueueLimits {
            wait: budget.queue_timeout.unwrap_or(QUEUE_TIMEOUT),
            max: budget.queue.map_or(usual.max, saturating_usize),
            max_bytes: budget.queue_bytes.map_or(usual.max_bytes, saturating_usize),
        };
        let pool = of_pool.and(budget.concurrency).map(saturating_usize).map(|concurrency| {
            let same = before.pool.filter(|pool| (pool.concurrency, pool.limits) == (concurrency, limits));
            same.unwrap_or_else(|| Pool::new(concurrency, limits))
        });
        // A pool's queue is at its callers. A call with a seat waits here only for a cancelled one that still computes.
        let limits = if pool.is_some() { QueueLimits { wait: limits.wait, ..usual } } else { limits };
        let limiter = budget.concurrency.map(saturating_usize).map(|concurrency| {
            let same = before.limiter.filter(|limiter| limiter.limits() == (concurrency, limits));
            same.unwrap_or_else(|| Limiter::new(concurrency, limits))
        });
        let executor = match budget.threads.map(saturating_usize) {
            None | Some(0) => None,
            Some(_) if before.budget.threads == budget.threads => before.executor,
            Some(count) => match Threads::for_module(self.module().as_str(), count) {
                Ok(threads) => Some(Executor::new(threads, Threads::current())),
                Err(error) => {
                    self.report_failure(&format!("can't start {count} threads, and shares the workers: {error}"));
                    None
                }
            },
        };
        self.terms.send_replace(Terms { budget, restarts, named_tasks: own.stopped_tasks, limiter, executor, pool });
        true
    }

    /// Keeps an incident in the history, and tells the cluster unless it has just heard of the same `subject`. Returns
    /// whether the incident is news.
    pub(crate) fn note(&self, incident: Incident, subject: &str, text: &str) -> bool {
        let (mut record, now) = self.record();
        self.note_in(&mut record, now, incident, subject, text)
    }

    /// Does the work of [`Supervisor::note`] under the caller's lock, so that events keep their order.
    fn note_in(&self, record: &mut Record, now: Tick, incident: Incident, subject: &str, text: &str) -> bool {
        let text = clip(text);
        let is_news = record.history.add(now, clock::wall(), incident, subject, &text);
        if is_news {
            // The queue is full while the log has no leader. The history and the metrics still have the incident.
            let _ =
                self.notices.try_send(Notice { module: self.module().clone(), kind: incident.kind().to_owned(), text });
        }
        is_news
    }

    /// Notes that a task changes its state. `None` stands for a task that does not exist.
    pub(crate) fn task_changes(
        &self,
        name: &'static str,
        rule: &'static str,
        from: Option<TaskState>,
        to: Option<TaskState>,
    ) {
        let (mut record, _) = self.record();
        let task = record.history.tasks.entry(name).or_default();
        task.rule = rule;
        if let Some(from) = from {
            *task.live.entry(from).or_default() -= 1;
        }
        match to {
            Some(end @ (TaskState::Failed | TaskState::Ended)) => task.end = task.end.into_iter().chain([end]).min(),
            Some(to) => *task.live.entry(to).or_default() += 1,
            None => {}
        }
    }

    pub(crate) fn task_timed(&self, name: &'static str, times: super::history::RunTimes) {
        self.record().0.history.tasks.entry(name).or_default().times = times;
    }

    /// Counts a failure of a task.
    pub(crate) fn task_failed(&self, name: &'static str, error: &str) {
        tracing::error!(module = %self.module(), task = name, error, "a task failed");
        let (mut record, now) = self.record();
        let task = record.history.tasks.entry(name).or_default();
        task.failures += 1;
        task.last_error = Some((now, clip(error)));
    }

    /// Counts a restart of a task against the limit. Returns the pause before it, or `None` if the limit is used up.
    pub(crate) fn may_restart_task(&self, shard: &ModuleName) -> Option<Duration> {
        let limit = self.limit();
        let (mut record, now) = self.record();
        record.of(shard).escalation.restart_task(now, limit)
    }

    pub(crate) fn task_restarts(&self, name: &'static str, reason: &str) {
        self.record().0.history.tasks.entry(name).or_default().restarts += 1;
        self.note(Incident::TaskRestarted, name, &format!("task `{name}` restarts: {reason}"));
    }

    /// Notes that a new instance begins, with new tasks.
    pub(crate) fn instance_begins(&self, shard: &ModuleName) {
        let (mut record, _) = self.record();
        record.problems.inherit(shard);
        for task in record.history.tasks.values_mut() {
            task.end = None;
        }
    }

    /// Notes that an instance serves. What has kept it from that is over, and so are the problems of earlier instances.
    pub(crate) fn instance_serves(&self, shard: &ModuleName) {
        if let Some(standing) = self.record().0.standings.get_mut(shard) {
            standing.failure = None;
        }
        self.end_problems(|problems, _| problems.end_inherited(shard));
    }

    /// Reports that a shard has a problem now, and counts a failure. A later call replaces the text.
    ///
    /// The problem lasts until [`Supervisor::problem_ends`], until the shard leaves the node, or until a new instance serves
    /// that has not reported it. So it outlasts an activation that fails and is tried again.
    pub(crate) fn problem_begins(&self, problem: Problem, shard: &ModuleName, text: &str) {
        let (mut record, now) = self.record();
        if !record.problems.begin(now, problem, shard, text) {
            return;
        }
        self.present.store(record.problems.mask(), Ordering::Relaxed);
        let line = format!("{}: {}", problem.kind(), record.problems.line(problem).unwrap_or_default());
        if self.note_in(&mut record, now, Incident::ProblemStarted, problem.kind(), &line) {
            tracing::error!(module = %shard, problem = problem.kind(), "{text}");
        }
    }

    /// Reports that a shard does not have a problem. If no shard has it, this is one atomic load.
    pub(crate) fn problem_ends(&self, problem: Problem, shard: &ModuleName) {
        if self.has_problem(problem) {
            self.end_problems(|problems, _| problems.end(problem, shard));
        }
    }

    /// Lets `end` end problems, and tells the cluster of the kinds that it returns.
    fn end_problems(&self, end: impl FnOnce(&mut Problems, Tick) -> Vec<Problem>) {
        let (mut record, now) = self.record();
        for problem in end(&mut record.problems, now) {
            self.present.store(record.problems.mask(), Ordering::Relaxed);
            let text = format!("{}: the problem has ended on this node", problem.kind());
            if self.note_in(&mut record, now, Incident::ProblemResolved, problem.kind(), &text) {
                tracing::info!(module = %self.module(), "{text}");
            }
        }
    }

    /// Returns whether some shard has a problem.
    pub(crate) fn has_problem(&self, problem: Problem) -> bool {
        self.present.load(Ordering::Relaxed) & problem.bit() != 0
    }

    /// Notes that a shard has a checkpoint of its present state, or begins to serve. The age of its checkpoint counts from now.
    pub(crate) fn checkpoint_is_good(&self, shard: &ModuleName) {
        let (mut record, now) = self.record();
        record.of(shard).checkpointed_at = Some(now);
    }

    /// Reports that an instance ends without having saved state that its class promises to keep. If the node is stopping,
    /// its process exits with a code that says so.
    pub(crate) fn state_lost(&self, shard: &ModuleName, text: &str) {
        tracing::error!(module = %shard, "state is lost: {text}");
        self.record().0.losses += 1;
        self.note(Incident::StateLost, "", &format!("{} has lost state: {text}", subject(shard)));
    }

    /// Returns how often [`Supervisor::state_lost`] was called.
    pub(crate) fn losses(&self) -> usize {
        self.record().0.losses
    }

    /// Returns the reason why the module has failed, if most of its recent calls have panicked.
    pub(crate) fn panics(&self, shard: &Shard) -> Option<String> {
        let calls = shard.usage().calls();
        let panics = shard.panics.load(Ordering::Relaxed);
        let limit = self.limit();
        let (mut record, now) = self.record();
        let panics = record.of(&shard.name).escalation.panics(now, limit, calls, panics)?;
        Some(format!("{panics} calls have panicked, more than half of all"))
    }

    /// Returns whether a failure of the module leads to a restart. If not, reports the failure.
    pub(crate) fn restarts_after(&self, reason: &str) -> bool {
        let restarts = self.terms.borrow().restarts;
        if !restarts {
            self.report_failure(&format!(
                "has failed, and serves on, since a restart would lose its memory (allow that with `restart`): {reason}"
            ));
        }
        restarts
    }

    /// Reports a failure of the module that no restart follows. `text` follows the words "the module".
    fn report_failure(&self, text: &str) {
        self.report(Incident::ModuleFailed, "", &format!("the module {text}"));
    }

    /// Reports an incident that no restart follows. `outpost status` shows it as long as it is repeated.
    pub(crate) fn report(&self, incident: Incident, subject: &str, text: &str) {
        self.note_failure(incident, subject, text);
        let (mut record, now) = self.record();
        record.history.unmended = Some((now, clip(text)));
    }

    fn note_failure(&self, incident: Incident, subject: &str, text: &str) {
        if self.note(incident, subject, text) {
            tracing::error!(module = %self.module(), "{text}");
        }
        self.record().0.history.last_failure = clip(text);
    }

    /// Returns what is known about the module's factory on this node.
    pub(crate) fn starts(&self) -> Starts {
        self.record().0.starts.clone()
    }

    pub(crate) fn factory_succeeded(&self, took: Duration) {
        self.record().0.starts.succeeded(took);
    }

    /// Records that the factory has returned an error.
    pub(crate) fn factory_failed(&self, error: &str) {
        self.record().0.starts.failed(Duration::ZERO, clip(error));
    }

    /// Records that the factory is still running after `start_timeout`. Returns the reason, for people.
    pub(crate) fn factory_is_overdue(&self, start_timeout: Duration) -> String {
        let reason = format!("its factory has not returned within {start_timeout:.0?}");
        self.record().0.starts.failed(start_timeout, reason.clone());
        reason
    }

    /// Reports that an instance can't start. `outpost status` shows that until the shard serves, or leaves the node.
    pub(crate) fn start_failed(&self, shard: &ModuleName, error: &str) {
        let text = format!("{} can't start: {error}", subject(shard));
        self.note_failure(Incident::ModuleFailed, "", &text);
        let (mut record, _) = self.record();
        record.history.failed_starts += 1;
        record.of(shard).failure = Some(clip(&text));
    }

    /// Counts a failure of the module, which is down now. Returns the pause before its restart.
    pub(crate) fn module_failed(&self, shard: &ModuleName, reason: &str) -> Duration {
        let limit = self.limit();
        let (mut record, now) = self.record();
        let standing = record.of(shard);
        let subject = subject(shard);
        let pause = standing.escalation.restart_module(now, limit);
        let failures = standing.escalation.failures(now, limit);
        standing.down = true;
        let row = if failures > 1 { " in a row" } else { "" };
        if failures > limit.max {
            standing.avoided_for = format!("{subject} has failed there {}{row}", times(failures));
        }
        drop(record);
        let loss = if self.class == StateClass::Fixed { ", and loses its memory" } else { "" };
        let text = format!("{subject} has failed {}{row}{loss}: {reason}", times(failures));
        self.note_failure(Incident::ModuleFailed, &failures.min(5).to_string(), &text);
        self.record().0.of(shard).failure = Some(clip(&text));
        if failures == limit.max + 1 {
            self.note(
                Incident::ModuleEscalated,
                "",
                &format!("restarts do not help: {subject} moves, if another node may take it"),
            );
        }
        pause
    }

    /// Notes that the module serves again.
    pub(crate) fn module_restarted(&self, shard: &ModuleName) {
        self.module_left(shard);
        self.record().0.history.restarts += 1;
        let how = match self.class {
            StateClass::None => "",
            StateClass::Fixed => "; what it had in memory is lost",
            _ => " with its state",
        };
        let text = &format!("{} has restarted{how}", subject(shard));
        tracing::warn!(module = %self.module(), "{text}");
        self.note(Incident::ModuleRestarted, "", text);
    }

    /// Notes that the module's instance is gone.
    pub(crate) fn module_left(&self, shard: &ModuleName) {
        let (mut record, now) = self.record();
        let standing = record.of(shard);
        standing.down = false;
        standing.checkpointed_at = None;
        standing.escalation.recovered(now);
    }

    /// Returns the task of this module that has this site.
    pub(crate) fn task_at(&self, site: Site) -> Option<&'static str> {
        self.record().0.history.tasks.keys().copied().find(|name| self.facts.host.site.at(name) == site)
    }

    /// Counts a stall of a shared thread `by` a method or task. If the stalls of one minute add up to `eject_after`, asks
    /// for another node.
    pub(crate) fn stalled(&self, by: &str, stall: Stall, eject_after: Option<Duration>) {
        let (mut record, now) = self.record();
        record.history.stalled(now, by, stall);
        if now - record.stalled.0 > Duration::from_secs(60) {
            record.stalled = (now, Duration::ZERO);
        }
        record.stalled.1 += stall.held - stall.reported;
        if self.class != StateClass::Fixed && eject_after.is_some_and(|limit| record.stalled.1 >= limit) {
            let standing = record.of(self.module());
            standing.escalation.avoid(now);
            "the module has held the shared threads there (supervision.evict_on_stall)"
                .clone_into(&mut standing.avoided_for);
        }
        drop(record);
        if stall.reported.is_zero() {
            let text = format!("{by} has held a shared thread for {:.0?} or more; {}", stall.held, self.advice());
            if self.note(Incident::ModuleStalled, by, &text) {
                tracing::warn!(module = %self.module(), "{text}");
            }
        }
    }

    fn advice(&self) -> String {
        format!("set `threads = 1` in [module.{}] of the placement, or move the module", self.module())
    }

    /// Returns what other nodes should know of the module and its shards. `hosted` names the instances here, in
    /// order. The problems of other shards end.
    pub(crate) fn troubles(&self, hosted: &[&ModuleName]) -> Vec<(ModuleName, Trouble)> {
        self.end_problems(|problems, now| problems.end_elsewhere(now, hosted));
        let stopped = self.terms.borrow().named_tasks.clone();
        let wants_threads = self.terms.borrow().budget.threads.is_some_and(|count| count > 0);
        let limit = self.limit();
        let shares = self.threads() == 0;
        let (mut record, now) = self.record();
        let stall = if shares { record.history.worst_stall(now) } else { None };
        let stall = stall.map(|stall| format!("{stall}; {}", self.advice()));
        let misspelt = stopped.iter().flatten().find_map(|name| record.history.unknown_task(name));
        let threadless = (wants_threads && shares).then(|| "the module's own threads did not start".to_owned());
        let mut symptoms: Vec<_> = record.problems.lines().map(|(it, line)| Symptom::new(it.kind(), line)).collect();
        symptoms.extend(record.failure(hosted).map(|text| Symptom::new(Symptom::FAILED, text)));
        if !hosted.is_empty() {
            let others = record.history.troubles(now).chain(threadless).chain(stall).chain(misspelt);
            symptoms.extend(others.map(Symptom::from));
        }
        let mut trial = self.has_problem(Problem::Unreadable).then(|| "its version can't read the state".to_owned());
        let mut problems = record.problems.kinds();
        let mut cannot_start = record.starts.failure.is_some();
        // The module sorts before its shards, and so gets the symptoms.
        record.of(self.module());
        let troubles = record.standings.iter().filter_map(|(name, Standing { escalation, down, avoided_for, .. })| {
            let trouble = Trouble {
                symptoms: std::mem::take(&mut symptoms),
                problems: std::mem::take(&mut problems),
                down: *down,
                unreached: None,
                cannot_start: std::mem::take(&mut cannot_start),
                avoid: trial.take().or_else(|| escalation.is_avoided(now).then(|| avoided_for.clone())),
                exhausted: escalation.is_exhausted(now, limit) && hosted.contains(&name),
            };
            (trouble != Trouble::default()).then(|| (name.clone(), trouble))
        });
        let mut troubles: Vec<_> = troubles.collect();
        troubles.sort_by_key(|(name, _)| (name.is_shard(), !hosted.contains(&name)));
        troubles.truncate(1 + TROUBLED_SHARDS);
        troubles
    }

    /// Returns whether the module has had an incident on this node, or has turned calls away.
    pub(crate) fn has_history(&self) -> bool {
        let counts = &self.facts.observer.metrics;
        counts.over_budget.load(Ordering::Relaxed) + counts.shed.load(Ordering::Relaxed) > 0
            || self.record().0.history.has_incidents()
    }

    /// Describes the module for operators. `state` is the state of its instance, apart from supervision. `hosting` has all
    /// instances of the node.
    pub(crate) fn describe(
        &self,
        state: &str,
        hosting: &BTreeMap<ModuleName, InstanceReport>,
    ) -> admin::SupervisedModule {
        let terms = self.terms.borrow().clone();
        let backlogs = self.facts.whole.leaves().iter().flat_map(|shard| shard.usage().deliveries.backlogs()).collect();
        let limit = self.limit();
        let (record, now) = self.record();
        let worst = record.standings.values().map(|it| (it.down, it.escalation.is_exhausted(now, limit))).max();
        let state = match worst.unwrap_or_default() {
            (true, true) => "failed",
            (true, false) => "restarting",
            (false, _) => state,
        };
        // A shard that has left may have written one more checkpoint.
        let standings = record.standings.iter().filter(|(shard, _)| hosting.contains_key(*shard));
        let checkpointed_at = standings.filter_map(|(_, standing)| standing.checkpointed_at).min();
        admin::SupervisedModule {
            checkpoint_age_ms: checkpointed_at.map(|at| (now - at).as_millis() as u64),
            name: self.module().to_string(),
            state: state.to_owned(),
            consecutive_failures: record
                .standings
                .values()
                .map(|it| it.escalation.failures(now, limit))
                .max()
                .unwrap_or_default(),
            panics: self.facts.observer.metrics.panics.load(Ordering::Relaxed),
            budget: terms.budget.values().into_iter().map(|(key, value)| format!("{key} = {value}")).collect(),
            queued_us: self.facts.observer.metrics.queued_us.load(Ordering::Relaxed),
            store_us: self.facts.observer.metrics.store_us.load(Ordering::Relaxed),
            queued: terms.limiter.map_or(0, |limiter| limiter.waiting() as u64)
                + terms.pool.map_or(0, |pool| pool.waiting() as u64),
            rejected: self.facts.observer.metrics.over_budget.load(Ordering::Relaxed),
            shed: self.facts.observer.metrics.shed.load(Ordering::Relaxed),
            backlogs: admin::Backlog::merged(backlogs),
            problems: record.problems.report(self.class.is_some()),
            ..record.history.report()
        }
    }
}

/// Returns the subject of a sentence about a module or a shard.
fn subject(name: &ModuleName) -> String {
    if name.is_shard() { format!("shard {name}") } else { "the module".to_owned() }
}

fn saturating_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
