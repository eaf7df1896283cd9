//! Counts the unfinished jobs, and reports them in `outpost status` and in the metrics.
//!
//! The reports of all nodes are added up, so only the first host of a queue's module includes the counts from the store.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_module::supervision::{Problem, Supervisor};
use outpost_proto::{
    admin::v1::{Backlog, MethodBacklog},
    delivery::{ALL_DELIVERIES, DeliveryKind, JobState},
    id::ModuleName,
};
use outpost_store::engine::StoreError;
use tokio::time::{Instant, sleep};

use super::{
    JobRunner,
    queue_state::{QueueCounts, QueueState, cron_name},
    sequences,
};
use crate::delivery::source::{CRASH_SUSPECTS_MESSAGE, MAX_LAG_MS, MISSING_METHOD_PREFIX};

/// Minimum interval between two scans.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between scans while nothing happens. They find the jobs whose notices were lost.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Scans the backlog whenever jobs may have changed. Never returns.
pub(crate) async fn run(runner: &JobRunner) {
    let mut conditions = runner.store.condition();
    let mut states = runner.states.clone();
    loop {
        let started_at = Instant::now();
        // The node's health probe reports store failures.
        let is_busy = count(runner).await.unwrap_or(true);
        runner.sweep_now.notify_one();
        // A scan reads the whole backlog, so limit those of all nodes together to about 5% of the time.
        let nodes = states.borrow_and_update().incarnations().count().max(1) as u32;
        sleep((started_at.elapsed() * 20 * nodes).clamp(MIN_INTERVAL, IDLE_INTERVAL * nodes)).await;
        if is_busy {
            continue;
        }
        tokio::select! {
            () = runner.count_now.notified() => {}
            () = runner.clock.sleep(IDLE_INTERVAL) => {}
            Ok(()) = conditions.changed() => {}
            Ok(()) = states.changed() => {}
        }
    }
}

/// Scans the backlog, and returns `true` if any job is running.
pub(crate) async fn count(runner: &JobRunner) -> Result<bool, StoreError> {
    let _counting = runner.counting.lock().await;
    let mut by_queue: BTreeMap<String, QueueCounts> = BTreeMap::new();
    for count in runner.store.count_jobs().await? {
        let queue = runner.queue(&count.queue);
        let counts = by_queue.entry(count.queue).or_default();
        match count.state {
            JobState::Scheduled => counts.scheduled = count.jobs,
            JobState::Blocked => counts.blocked = count.jobs,
            JobState::Ready => counts.ready = count.jobs,
            JobState::Running => counts.running = count.jobs,
            _ => counts.dead_letters = count.jobs,
        }
        if matches!(count.state, JobState::Scheduled | JobState::Ready) {
            counts.since = Some(counts.since.map_or(count.since, |since| since.min(count.since)));
            let planned = queue.progress.borrow().1;
            if count.state == JobState::Ready || planned.is_none_or(|planned| planned > count.first_due) {
                queue.wake();
            }
        }
        if counts.error.is_empty() {
            counts.error = count.error;
        }
    }
    if by_queue.values().any(|counts| counts.blocked > 0) {
        sequences::unblock_all(runner).await?;
    }
    let is_busy = by_queue.values().any(|counts| counts.running > 0);
    for queue in runner.queues() {
        queue.stats.lock().counts = by_queue.remove(&queue.name).unwrap_or_default();
    }
    for supervisor in &runner.supervisors {
        runner.report_problems(supervisor);
    }
    Ok(is_busy)
}

impl JobRunner {
    /// Lets each module's supervisor ask for the backlogs of the module's jobs.
    pub(crate) fn report_to_supervisors(self: &Arc<Self>) {
        for supervisor in &self.supervisors {
            let runner = Arc::downgrade(self);
            let module = supervisor.module().clone();
            supervisor.set_job_backlogs(Box::new(move || {
                let Some(runner) = runner.upgrade() else { return Vec::new() };
                runner.queues_of(&module).filter_map(|queue| runner.backlog(&queue)).collect()
            }));
        }
    }

    pub(crate) fn queues_of(&self, module: &ModuleName) -> impl Iterator<Item = Arc<QueueState>> {
        self.queues().into_iter().filter(move |queue| queue.module == *module)
    }

    fn is_reporter(&self, queue: &QueueState) -> bool {
        // The row of a cron job stays behind when a release removes the job.
        if !self.has_worker(queue) {
            return false;
        }
        match self.hosts(queue).unwrap_or_default().first() {
            Some(first) => first == self.me(),
            None => self.is_first_node(),
        }
    }

    /// Returns this node's share of a queue's backlog, or `None` if it has nothing to report.
    fn backlog(&self, queue: &QueueState) -> Option<Backlog> {
        let stats = queue.stats.lock().clone();
        let is_reporter = self.is_reporter(queue);
        let is_behind = self.has_worker(queue) && queue.is_behind();
        let next = if self.has_worker(queue) { queue.progress.borrow().1 } else { None };
        if !is_reporter
            && !is_behind
            && next.is_none()
            && stats.delivered + stats.interrupted + u64::from(stats.claimed) == 0
        {
            return None;
        }
        let now = self.clock.now();
        let counts = if is_reporter { stats.counts } else { QueueCounts::default() };
        let is_active = is_behind || stats.claimed > 0 || counts.running > 0;
        let is_limited = self.routes.is_limited(&queue.name) && !self.states.borrow().is_paused(&queue.name);
        let lag_ms = counts.since.filter(|since| *since <= now).map(|since| now.millis_since(since));
        let stranded = if lag_ms.is_some() { self.missing_method(&queue.name) } else { None };
        let calls = MethodBacklog {
            method: queue.name.clone(),
            pending: counts.pending(),
            running: counts.running,
            throttled: if is_limited { counts.ready } else { 0 },
            dead_letters: counts.dead_letters,
            delivered: stats.delivered,
            interrupted: stats.interrupted,
            lag_ms,
            error: stranded.unwrap_or(counts.error),
        };
        let mut backlog = Backlog {
            kind: DeliveryKind::Job.as_str().to_owned(),
            target: queue.module.to_string(),
            waiting: calls.pending,
            dead_letters: calls.dead_letters,
            delivered: calls.delivered,
            lag_ms: calls.lag_ms,
            error: calls.error.clone(),
            next_attempt_ms: if is_active { Some(0) } else { next.map(|next| next.millis_since(now)) },
            methods: Vec::new(),
        };
        match cron_name(&queue.name) {
            Some((_, name)) => {
                DeliveryKind::Cron.as_str().clone_into(&mut backlog.kind);
                name.clone_into(&mut backlog.target);
                if calls.lag_ms.is_none() {
                    backlog.waiting -= counts.scheduled;
                }
            }
            None => backlog.methods.push(calls),
        }
        Some(backlog)
    }

    fn report_problems(&self, supervisor: &Supervisor) {
        let module = supervisor.module();
        let mut dead = Vec::new();
        let mut delays = Vec::new();
        for queue in self.queues_of(module) {
            let Some(backlog) = self.backlog(&queue) else { continue };
            let subject = match cron_name(&queue.name) {
                Some((_, name)) => format!("runs of cron job `{name}`"),
                None => format!("jobs for `{}`", queue.name.trim_start_matches('/')),
            };
            if backlog.dead_letters > 0 {
                dead.push(subject.clone());
            }
            if backlog.lag_ms > Some(MAX_LAG_MS) || backlog.waiting > self.policy.max_backlog / 2 {
                let cause = self.cause_of_delay(&queue, &backlog);
                delays.push(format!("{subject} are delayed (see `outpost job list`): {cause}"));
            }
        }
        let dead_letters = (!dead.is_empty()).then(|| {
            let subjects = dead.join(" and ");
            format!("some {subjects} were dead-lettered; run `outpost job list --state dead-letter` for details")
        });
        let late = (!delays.is_empty()).then(|| delays.join("; "));
        for (problem, text) in [(Problem::DeadLetters, dead_letters), (Problem::Backlog, late)] {
            match text {
                Some(text) => supervisor.report_problem(problem, &ModuleName::node(), &text),
                None => supervisor.resolve_problem(problem, &ModuleName::node()),
            }
        }
    }

    /// Returns the reason why none of a queue's jobs can start, if there is one.
    pub(crate) fn obstacle(&self, queue: &str) -> Option<String> {
        if self.states.borrow().is_paused(ALL_DELIVERIES) {
            Some("all deliveries are paused".to_owned())
        } else if self.states.borrow().is_paused(queue) {
            Some(format!("`{}` is paused", queue.trim_start_matches('/')))
        } else {
            self.missing_method(queue)
        }
    }

    /// Returns a message if no node has the method that a queue's jobs call, as after a rollback.
    fn missing_method(&self, queue: &str) -> Option<String> {
        let is_missing = cron_name(queue).is_none() && !self.has_method(queue);
        is_missing.then(|| format!("{MISSING_METHOD_PREFIX} `{queue}`"))
    }

    fn cause_of_delay(&self, queue: &QueueState, backlog: &Backlog) -> String {
        let method = queue.name.trim_start_matches('/');
        if let Some(obstacle) = self.obstacle(&queue.name) {
            return obstacle;
        }
        if self.policy.is_running_crash_suspect() {
            return CRASH_SUSPECTS_MESSAGE.to_owned();
        }
        if backlog.methods.iter().any(|calls| calls.throttled > 0) {
            let cause = format!("`{method}` has reached its concurrency or rate limit");
            return if backlog.error.is_empty() { cause } else { format!("{cause} (last error: {})", backlog.error) };
        }
        if backlog.error.is_empty() { "the receiver is not keeping up".to_owned() } else { backlog.error.clone() }
    }
}
