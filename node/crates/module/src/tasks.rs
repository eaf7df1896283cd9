//! Runs and supervises the background tasks of a module instance.
//!
//! ```text
//!           instance starts serving            exits; policy says to restart
//! waiting ─────────────────────────▶ running ───────────────────────────────▶ restarting ─▶ waiting
//!    ▲    interrupted by a move, a      │                                         └─▶ limit exceeded: module fails
//!    └─── lost lease or an operator ────┴─▶ ended or failed
//! ```
//!
//! **Invariant:** a supervised task is only polled after passing the module's admission gate, and only while the
//! instance is allowed to respond to calls. This ensures that the task runs on one node at a time and that a move
//! transfers all of its writes.

use std::{
    future::{pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::{
    context::{CallContext, call_path::CallPath, panics::panic_text},
    host::{
        gate::{Gate, GateGuard},
        inbox::{CommandError, CommandResult},
    },
};
use outpost_core::util::Opaque;
use outpost_proto::id::ModuleName;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard, WaitForCancellationFuture},
    task::TaskTracker,
};

use crate::supervision::{Incident, Problem, Supervisor, TaskState};

/// Determines whether a supervised task is restarted after it exits.
///
/// Returning an error and panicking both count as failures.
///
/// ```
/// # use outpost::{BoxError, Context, RestartPolicy};
/// # async fn warm_the_cache() -> Result<(), BoxError> { Ok(()) }
/// # fn new(ctx: Context) {
/// ctx.supervise("cache", RestartPolicy::Never, warm_the_cache);
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartPolicy {
    /// Always restart the task, even if it returned `Ok`. Corresponds to a permanent child in Erlang/OTP.
    Always,
    /// Restart the task only if it failed. Corresponds to a transient child in Erlang/OTP.
    OnFailure,
    /// Never restart the task. A failure is reported but does not affect the module. Corresponds to a temporary child
    /// in Erlang/OTP.
    Never,
}

impl RestartPolicy {
    fn as_str(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::OnFailure => "on-failure",
            Self::Never => "never",
        }
    }
}

/// A boxed future for a single run of a task.
pub(crate) type TaskFuture = BoxFuture<'static, Result<(), TaskError>>;

/// Error returned when a task fails.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// The task returned an error. The error is formatted inside the task, because formatting runs module code.
    #[error("{message}")]
    Failed { message: String },
    #[error("panic: {message}")]
    Panicked { message: String },
}

/// An uninterrupted period during which an instance is serving.
#[derive(Debug, Clone)]
struct ServingPeriod {
    /// Signals running tasks to shut down gracefully.
    ending: CancellationToken,
    /// Aborts running tasks.
    abort: CancellationToken,
}

/// A handle to the background tasks of a module instance. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tasks(Opaque<TaskSet>);

#[derive(Debug)]
struct TaskSet {
    /// Name of the shard, or of the module if it is not sharded.
    shard: ModuleName,
    supervisor: Arc<Supervisor>,
    gate: Arc<Gate>,
    tracker: TaskTracker,
    /// Tracks the supervised tasks that are currently running.
    runs: TaskTracker,
    period: watch::Sender<Option<ServingPeriod>>,
    draining: watch::Sender<bool>,
    stopping: CancellationToken,
    end: CancellationToken,
    /// Cancels the supervised tasks that were started by activation hooks or calls. `None` until the hooks run for the
    /// first time.
    activation_tasks: Mutex<Option<CancellationToken>>,
    replacement: OnceLock<Replacement>,
}

/// The reason that an instance needs to be replaced.
#[derive(Debug)]
pub enum Replacement {
    Failure(String),
    /// The instance is healthy but needs a new epoch. This does not count toward the restart limit.
    Renewal(&'static str),
}

impl Tasks {
    pub fn new(shard: ModuleName, supervisor: Arc<Supervisor>, gate: Arc<Gate>) -> Self {
        supervisor.instance_starting(&shard);
        let runs = TaskTracker::new();
        // A closed tracker still accepts new tasks. Closing it up front makes `wait` return whenever it is empty.
        runs.close();
        Self(Opaque::new(TaskSet {
            shard,
            supervisor,
            gate,
            tracker: TaskTracker::new(),
            runs,
            period: watch::Sender::default(),
            draining: watch::Sender::default(),
            stopping: CancellationToken::new(),
            end: CancellationToken::new(),
            activation_tasks: Mutex::default(),
            replacement: OnceLock::new(),
        }))
    }

    pub fn gate(&self) -> &Arc<Gate> {
        &self.0.gate
    }

    pub fn supervisor(&self) -> &Supervisor {
        &self.0.supervisor
    }

    /// Returns `true` if the instance is serving and has not started to move, restart or stop.
    pub fn serves(&self) -> bool {
        self.0.period.borrow().as_ref().is_some_and(|period| !period.ending.is_cancelled())
    }

    /// Returns the call context for work that the module initiates itself.
    pub fn own_context(&self) -> CallContext {
        CallContext::default().within(CallPath::of(self.0.supervisor.module().as_str()))
    }

    /// Returns a guard that aborts all tasks when dropped, without giving them a chance to shut down gracefully.
    pub fn end_on_drop(&self) -> DropGuard {
        self.0.end.clone().drop_guard()
    }

    /// Marks the instance as serving, which allows supervised tasks to run. This undoes [`Tasks::drain`].
    pub fn serve(&self) {
        self.0.draining.send_replace(false);
        self.0.period.send_modify(|period| {
            // If the previous period was drained, abort its remaining tasks so that they start afresh in the new one.
            if let Some(last) = period.take_if(|period| period.ending.is_cancelled()) {
                last.abort.cancel();
            }
            let abort = self.0.end.child_token();
            period.get_or_insert(ServingPeriod { ending: abort.child_token(), abort });
        });
    }

    /// Signals supervised tasks to shut down, and wakes everything waiting on
    /// [`Context::draining`](crate::Context::draining).
    pub fn drain(&self) {
        if let Some(period) = &*self.0.period.borrow() {
            period.ending.cancel();
        }
        self.0.draining.send_replace(true);
    }

    /// Aborts all running supervised tasks. They are not polled again after this returns.
    pub fn interrupt(&self) {
        if let Some(period) = &*self.0.period.borrow() {
            period.abort.cancel();
        }
    }

    /// Cancels the supervised tasks started since the previous call, so that rerunning the activation hooks does not
    /// start duplicates.
    pub fn cancel_activation_tasks(&self) {
        let last = self.0.activation_tasks.lock().replace(self.0.end.child_token());
        if let Some(last) = last {
            last.cancel();
        }
    }

    /// Waits up to `limit` for all running supervised tasks to finish.
    pub async fn wait_for_supervised(&self, limit: Duration) {
        if timeout(limit, self.0.runs.wait()).await.is_err() {
            tracing::warn!(module = %self.0.supervisor.module(), "timed out waiting for background tasks to finish (`cluster.seal_timeout`)");
        }
    }

    /// Signals all tasks to stop, and aborts those that are still running after `grace`.
    ///
    /// Returns the number of tasks that were aborted.
    pub async fn stop(&self, grace: Duration) -> usize {
        let TaskSet { tracker, stopping, end, .. } = &*self.0;
        self.drain();
        stopping.cancel();
        tracker.close();
        if timeout(grace, tracker.wait()).await.is_ok() {
            return 0;
        }
        let left = tracker.len();
        end.cancel();
        // A task that never yields cannot be aborted, so do not wait for it indefinitely.
        let _ = timeout(Duration::from_secs(1), tracker.wait()).await;
        left
    }

    /// Reports a module failure to the supervisor. Returns `true` if the instance will be replaced.
    pub fn fail(&self, reason: String) -> bool {
        let restarts = self.0.supervisor.should_restart_after(&reason);
        if restarts && self.0.replacement.set(Replacement::Failure(reason)).is_ok() {
            self.0.supervisor.driver.notify_one();
        }
        restarts
    }

    /// Requests a restart that does not count as a failure.
    pub fn renew(&self, reason: &'static str) {
        if self.0.replacement.set(Replacement::Renewal(reason)).is_ok() {
            self.0.supervisor.driver.notify_one();
        }
    }

    /// Reports that the module's health check is failing. If this does not trigger a restart, it is shown as a problem
    /// until [`Tasks::healthy`] is called.
    pub(crate) fn unhealthy(&self, reason: String) {
        if !self.fail(reason.clone()) {
            self.0.supervisor.report_problem(Problem::Health, &self.0.shard, &reason);
        }
    }

    pub(crate) fn healthy(&self) {
        self.0.supervisor.resolve_problem(Problem::Health, &self.0.shard);
    }

    /// Returns the reason for replacing the instance, if a replacement has been requested.
    pub fn replacement(&self) -> Option<&Replacement> {
        self.0.replacement.get()
    }

    pub async fn draining(&self) {
        enable_graceful_shutdown();
        // This cannot fail, because `self` owns the sender.
        let _ = self.0.draining.subscribe().wait_for(|draining| *draining).await;
    }

    pub(crate) fn stopping(&self) -> WaitForCancellationFuture<'_> {
        enable_graceful_shutdown();
        self.0.stopping.cancelled()
    }

    /// Spawns a task that runs once, regardless of whether the instance is serving.
    pub fn spawn(&self, name: &'static str, run: TaskFuture) {
        let this = self.clone();
        let mut entry = TaskEntry::new(self, name, "");
        entry.set(TaskState::Running);
        self.0.tracker.spawn(async move {
            let run = run_until_shutdown(run, this.0.stopping.clone(), this.0.end.clone());
            if let Some(Err(error)) = this.execute(name, CallContext::default(), run).await {
                this.0.supervisor.task_failed(name, &error.to_string());
                entry.finish(Err(error));
            }
        });
    }

    /// Spawns work that has already been admitted. The work runs to completion even if the returned handle is dropped.
    ///
    /// Moves and shutdown wait for the work in the same way as for an in-flight call. The task resolves to `None` if
    /// the work is cancelled or panics.
    pub fn finish<T: Send + 'static>(
        &self,
        name: &'static str,
        mut pass: GateGuard,
        context: CallContext,
        work: BoxFuture<'static, T>,
    ) -> JoinHandle<Option<T>> {
        let this = self.clone();
        let inside = async move {
            // `work` must be dropped before `pass`, so that its destructors still run inside the gate.
            let mut work = AssertUnwindSafe(work).catch_unwind();
            let ended = poll_fn(|cx| {
                if pass.is_cancelled() {
                    return Poll::Ready(None);
                }
                match work.poll_unpin(cx) {
                    Poll::Ready(ended) => Poll::Ready(Some(ended)),
                    Poll::Pending => pass.poll_cancelled(cx).map(|()| None),
                }
            });
            ended.await
        };
        self.0.tracker.spawn(async move {
            match this.0.end.run_until_cancelled(this.execute(name, context, inside)).await?? {
                Ok(ended) => Some(ended),
                Err(panic) => {
                    this.0.supervisor.info.observer.metrics.panics.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(module = %this.0.shard, work = name, panic = panic_text(&*panic), "module panicked");
                    None
                }
            }
        })
    }

    /// Like [`Tasks::finish`], but for work that the module initiates itself. The caller must already have passed the
    /// admission gate.
    pub fn finish_inside<T: Send + 'static>(
        &self,
        name: &'static str,
        work: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, Option<T>> {
        self.finish(name, self.gate().part(), self.own_context(), work).map(|ended| ended.ok()?).boxed()
    }

    /// Like [`Tasks::finish_inside`], but for one step of an operator command.
    pub fn finish_command(&self, part: BoxFuture<'static, CommandResult>) -> BoxFuture<'static, CommandResult> {
        self.finish_inside("operator command", part)
            .map(|ended| ended.unwrap_or_else(|| Err(CommandError::interrupted())))
            .boxed()
    }

    /// Spawns a supervised task, which only runs while the instance is serving.
    ///
    /// `start` must not run any module code itself. Module code may only run when the returned future is polled.
    pub fn supervise(
        &self,
        name: &'static str,
        restart: RestartPolicy,
        start: impl FnMut() -> TaskFuture + Send + 'static,
    ) {
        let this = self.clone();
        let entry = TaskEntry::new(self, name, restart.as_str());
        let end = self.0.activation_tasks.lock().as_ref().unwrap_or(&self.0.end).clone();
        self.0.tracker.spawn(async move {
            // Passing the future by value would double the size of the task, and every shard has several of these.
            let supervising = pin!(this.supervise_loop(entry, restart, start));
            end.run_until_cancelled(supervising).await
        });
    }

    async fn supervise_loop(
        &self,
        mut entry: TaskEntry,
        restart: RestartPolicy,
        mut start: impl FnMut() -> TaskFuture,
    ) {
        let TaskSet { supervisor, stopping, .. } = &*self.0;
        let name = entry.name;
        let mut delay = Duration::ZERO;
        while let Some(period) =
            stopping.run_until_cancelled(self.wait_until_runnable(&mut entry, std::mem::take(&mut delay))).await
        {
            entry.set(TaskState::Running);
            // An interruption is not a failure, so it does not count toward the restart limit.
            let Some(ended) = self.run(name, period, start()).await else { continue };
            if let Err(error) = &ended {
                supervisor.task_failed(name, &error.to_string());
            }
            if let (RestartPolicy::Never, _) | (RestartPolicy::OnFailure, Ok(())) = (restart, &ended) {
                return entry.finish(ended);
            }
            let has_panicked = matches!(ended, Err(TaskError::Panicked { .. }));
            let reason = match ended {
                Ok(()) => "task exited".to_owned(),
                Err(error) => error.to_string(),
            };
            let limit = supervisor.limit();
            entry.set(TaskState::Restarting);
            delay = match supervisor.may_restart_task(&self.0.shard) {
                Some(delay) => delay,
                // A panic in stateless code must not interrupt the module's calls (INV-35).
                None if has_panicked && !supervisor.has_state() => limit.within,
                None => {
                    let failure = format!(
                        "task `{name}` exceeded the limit of {} restarts in {:?}: {reason}",
                        limit.max, limit.within
                    );
                    let is_replaced = self.fail(failure);
                    if is_replaced {
                        // The replacement instance starts its own copy of the task.
                        return stopping.cancelled().await;
                    }
                    // The module is not allowed to restart, so try again once the restart window has passed.
                    limit.within
                }
            };
            supervisor.task_restarts(name, &reason);
        }
    }

    /// Sleeps for `delay`, and then waits until the task is allowed to run.
    async fn wait_until_runnable(&self, entry: &mut TaskEntry, delay: Duration) -> ServingPeriod {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let mut periods = self.0.period.subscribe();
        let mut active_budget = self.0.supervisor.active_budget();
        loop {
            let stopped = active_budget.borrow_and_update().budget.stops(entry.name);
            match periods.borrow_and_update().clone() {
                _ if stopped => entry.set(TaskState::Stopped),
                Some(period) if !period.ending.is_cancelled() && self.0.gate.may_respond().is_ok() => return period,
                _ => entry.set(TaskState::Waiting),
            }
            // These cannot fail, because `self` keeps both senders alive.
            tokio::select! {
                _ = periods.changed() => {}
                _ = active_budget.changed() => {}
            }
        }
    }

    /// Runs a supervised task once. Returns `None` if the task was interrupted.
    async fn run(&self, name: &'static str, period: ServingPeriod, run: TaskFuture) -> Option<Result<(), TaskError>> {
        let gate = Arc::clone(&self.0.gate);
        let counted = self.0.runs.token();
        let mut active_budget = self.0.supervisor.active_budget();
        let inside = async move {
            let _counted = counted;
            // If a move started draining before this run was tracked, the move will not wait for it, so it must not
            // start.
            if period.ending.is_cancelled() {
                return None;
            }
            let mut run = pin!(run_until_shutdown(run, period.ending.clone(), period.abort));
            let ended = tokio::select! {
                biased;
                _ = active_budget.wait_for(|active_budget| active_budget.budget.stops(name)) => None,
                ended = poll_fn(|cx| gate.run_guarded(|| run.as_mut().poll(cx)).unwrap_or(Poll::Ready(None))) => ended,
            };
            // A task that returned `Ok` because it was asked to stop has not completed its work. Treat it as
            // interrupted so that it runs again.
            ended.filter(|ended| ended.is_err() || !period.ending.is_cancelled())
        };
        // Catch panics here as well, because dropping an interrupted task runs the module's destructors.
        let ended = AssertUnwindSafe(self.execute(name, self.own_context(), inside.boxed())).catch_unwind().await;
        ended.unwrap_or_else(|panic| Some(Err(panicked(&*panic))))
    }

    /// Runs `work` on the module's threads, migrating it to the new threads if the budget changes.
    ///
    /// If `work` panics, the panic is resumed in the caller.
    pub async fn execute<T: Send + 'static>(
        &self,
        name: &str,
        context: CallContext,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let site = self.0.supervisor.info.host.site.at(name);
        let mut work = work.boxed();
        loop {
            let mut active_budget = self.0.supervisor.active_budget();
            let executor = active_budget.borrow_and_update().executor.clone();
            let segment = async move {
                tokio::select! {
                    biased;
                    done = &mut work => Ok(done),
                    // Hand the unfinished future back, so that it resumes on the new threads instead of starting over.
                    Ok(()) = active_budget.changed() => Err(work),
                }
            };
            let ended = match executor {
                Some(executor) => executor.run(site, context, segment).await,
                None => {
                    let mut segment = pin!(context.around(segment));
                    poll_fn(|cx| site.enter(|| segment.as_mut().poll(cx))).await
                }
            };
            match ended {
                Ok(done) => return done,
                Err(rest) => work = rest,
            }
        }
    }
}

/// Runs a task until it completes or `shutdown` is cancelled, converting a panic into an error.
///
/// A task that has opted into graceful shutdown keeps running until `abort` is cancelled.
async fn run_until_shutdown(
    run: TaskFuture,
    shutdown: CancellationToken,
    abort: CancellationToken,
) -> Option<Result<(), TaskError>> {
    let graceful = Arc::new(AtomicBool::new(false));
    let run = GRACEFUL_SHUTDOWN.scope(Arc::clone(&graceful), AssertUnwindSafe(run).catch_unwind());
    let dropped = async {
        shutdown.cancelled().await;
        if graceful.load(Ordering::Relaxed) {
            pending::<()>().await;
        }
    };
    tokio::select! {
        biased; // Poll the task before `dropped` to give it a chance to react.
        () = abort.cancelled() => None,
        ended = run => Some(ended.unwrap_or_else(|panic| Err(panicked(&*panic)))),
        () = dropped => None,
    }
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> TaskError {
    TaskError::Panicked { message: panic_text(panic) }
}

tokio::task_local! {
    /// Whether the current task has opted into graceful shutdown by waiting on a shutdown signal.
    static GRACEFUL_SHUTDOWN: Arc<AtomicBool>;
}

fn enable_graceful_shutdown() {
    // The task-local is not set outside of a module's tasks, in which case there is nothing to do.
    let _ = GRACEFUL_SHUTDOWN.try_with(|graceful| graceful.store(true, Ordering::Relaxed));
}

/// A task's entry in its supervisor's task list. The entry is removed on drop.
struct TaskEntry {
    supervisor: Arc<Supervisor>,
    name: &'static str,
    policy: &'static str,
    state: Option<TaskState>,
}

impl TaskEntry {
    fn new(tasks: &Tasks, name: &'static str, policy: &'static str) -> Self {
        Self { supervisor: Arc::clone(&tasks.0.supervisor), name, policy, state: None }
    }

    fn set(&mut self, state: TaskState) {
        self.supervisor.task_state_changed(self.name, self.policy, self.state.replace(state), Some(state));
    }

    /// Reports that the task has exited and will not be restarted.
    fn finish(mut self, ended: Result<(), TaskError>) {
        let (state, incident, text) = match ended {
            Ok(()) => (TaskState::Ended, Incident::TaskExited, "completed successfully".to_owned()),
            Err(error) => {
                (TaskState::Failed, Incident::TaskFailed, format!("failed and will not be restarted: {error}"))
            }
        };
        self.supervisor.task_state_changed(self.name, self.policy, self.state.take(), Some(state));
        self.supervisor.note(incident, self.name, &format!("task `{}` {text}", self.name));
    }
}

impl Drop for TaskEntry {
    fn drop(&mut self) {
        self.supervisor.task_state_changed(self.name, self.policy, self.state, None);
    }
}
