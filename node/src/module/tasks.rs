//! Runs the tasks of one instance of a module, and restarts them.
//!
//! ```text
//!               the instance serves            ends, and its rule says so
//! waiting ─────────────────────────▶ running ────────────────────────────▶ restarting ─▶ waiting
//!    ▲    a move, a lost lease, or      │                                      └─▶ over the limit: the module fails
//!    └─── an operator interrupts it ────┴─▶ ended, or failed
//! ```
//!
//! **Invariant:** a supervised task is polled only inside the gate of an instance that may answer calls. So it runs on
//! one node at a time, and a move carries all that it has written.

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

use crate::{
    context::{CallContext, call_path::CallPath, panics::panic_text},
    host::{
        gate::{Gate, Pass},
        inbox::{OrderError, OrderResult},
    },
    supervision::{Incident, Problem, Supervisor, TaskState},
};

/// The rule that says whether a task starts again after it has ended. An error and a panic are both failures.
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
    /// The task starts again however it ends. OTP calls such a child permanent.
    Always,
    /// The task starts again after a failure, and not after `Ok`. OTP calls such a child transient.
    OnFailure,
    /// The task does not start again. Its failure is reported, and touches nothing else. OTP calls such a child temporary.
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

/// A run of a task.
pub(crate) type Run = BoxFuture<'static, Result<(), TaskError>>;

/// A failure of one run of a task.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    /// The task returned an error. Formatting that error runs the module's code, so the run itself does it.
    #[error("{message}")]
    Failed { message: String },
    #[error("panic: {message}")]
    Panicked { message: String },
}

/// A time in which an instance serves without a break.
#[derive(Debug, Clone)]
struct Shift {
    /// Asks the runs to end.
    ending: CancellationToken,
    /// Drops the runs.
    over: CancellationToken,
}

/// The tasks of one instance of a module. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Tasks(Arc<TaskSet>);

#[derive(Debug)]
struct TaskSet {
    /// The name of the module, or of its shard.
    shard: ModuleName,
    supervisor: Arc<Supervisor>,
    gate: Arc<Gate>,
    tracker: TaskTracker,
    /// The runs of supervised tasks.
    runs: TaskTracker,
    shift: watch::Sender<Option<Shift>>,
    draining: watch::Sender<bool>,
    stopping: CancellationToken,
    end: CancellationToken,
    /// Ends the supervised tasks that hooks and calls have started; `None` until the hooks first run.
    late: Mutex<Option<CancellationToken>>,
    replacement: OnceLock<Replacement>,
}

/// The reason why an instance must be replaced.
#[derive(Debug)]
pub(crate) enum Replacement {
    Failure(String),
    /// The instance works, and needs a new epoch. This counts against no limit of restarts.
    Renewal(&'static str),
}

impl Tasks {
    pub(crate) fn new(shard: ModuleName, supervisor: Arc<Supervisor>, gate: Arc<Gate>) -> Self {
        supervisor.instance_begins(&shard);
        let runs = TaskTracker::new();
        // A closed tracker still takes runs, and `wait` returns whenever it has none.
        runs.close();
        Self(Arc::new(TaskSet {
            shard,
            supervisor,
            gate,
            tracker: TaskTracker::new(),
            runs,
            shift: watch::Sender::default(),
            draining: watch::Sender::default(),
            stopping: CancellationToken::new(),
            end: CancellationToken::new(),
            late: Mutex::default(),
            replacement: OnceLock::new(),
        }))
    }

    pub(crate) fn gate(&self) -> &Arc<Gate> {
        &self.0.gate
    }

    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.0.supervisor
    }

    /// Returns whether the instance serves, and has not begun to move, to restart or to stop.
    pub(crate) fn serves(&self) -> bool {
        self.0.shift.borrow().as_ref().is_some_and(|shift| !shift.ending.is_cancelled())
    }

    /// Returns the context of work that the module begins by itself.
    pub(crate) fn own_context(&self) -> CallContext {
        CallContext::default().within(CallPath::of(self.0.supervisor.module().as_str()))
    }

    /// Returns a guard. Dropping the guard drops all tasks at once, without asking them to end.
    pub(crate) fn end_on_drop(&self) -> DropGuard {
        self.0.end.clone().drop_guard()
    }

    /// Lets supervised tasks run: the instance serves. Takes [`Tasks::drain`] back.
    pub(crate) fn serve(&self) {
        self.0.draining.send_replace(false);
        self.0.shift.send_modify(|shift| {
            if let Some(last) = shift.take_if(|shift| shift.ending.is_cancelled()) {
                last.over.cancel();
            }
            let over = self.0.end.child_token();
            shift.get_or_insert(Shift { ending: over.child_token(), over });
        });
    }

    /// Asks supervised tasks to end their runs, and wakes all who wait in [`Context::draining`](super::Context::draining).
    pub(crate) fn drain(&self) {
        if let Some(shift) = &*self.0.shift.borrow() {
            shift.ending.cancel();
        }
        self.0.draining.send_replace(true);
    }

    /// Drops the runs of supervised tasks. No poll of them begins after this.
    pub(crate) fn interrupt(&self) {
        if let Some(shift) = &*self.0.shift.borrow() {
            shift.over.cancel();
        }
    }

    /// Ends the supervised tasks that were started since the last call, so that hooks which run again start no task twice.
    pub(crate) fn end_late_tasks(&self) {
        let last = self.0.late.lock().replace(self.0.end.child_token());
        if let Some(last) = last {
            last.cancel();
        }
    }

    /// Waits until no supervised task runs, for `limit` at most.
    pub(crate) async fn runs_ended(&self, limit: Duration) {
        if timeout(limit, self.0.runs.wait()).await.is_err() {
            tracing::warn!(module = %self.0.supervisor.module(), "tasks did not end within cluster.seal_timeout");
        }
    }

    /// Asks the tasks to end, waits for them for `grace`, and drops the rest. Returns how many were left.
    pub(crate) async fn stop(&self, grace: Duration) -> usize {
        let TaskSet { tracker, stopping, end, .. } = &*self.0;
        self.drain();
        stopping.cancel();
        tracker.close();
        if timeout(grace, tracker.wait()).await.is_ok() {
            return 0;
        }
        let left = tracker.len();
        end.cancel();
        // A task that never yields can't be dropped. It ends with the process.
        let _ = timeout(Duration::from_secs(1), tracker.wait()).await;
        left
    }

    /// Reports that the module has failed. Returns whether the instance will be replaced.
    pub(crate) fn fail(&self, reason: String) -> bool {
        let restarts = self.0.supervisor.restarts_after(&reason);
        if restarts && self.0.replacement.set(Replacement::Failure(reason)).is_ok() {
            self.0.supervisor.driver.notify_one();
        }
        restarts
    }

    /// Asks for a restart that is no failure.
    pub(crate) fn renew(&self, reason: &'static str) {
        if self.0.replacement.set(Replacement::Renewal(reason)).is_ok() {
            self.0.supervisor.driver.notify_one();
        }
    }

    /// Reports that the module's health checks fail. If no restart follows, that is a problem until [`Tasks::healthy`].
    pub(crate) fn unhealthy(&self, reason: String) {
        if !self.fail(reason.clone()) {
            self.0.supervisor.problem_begins(Problem::Health, &self.0.shard, &reason);
        }
    }

    pub(crate) fn healthy(&self) {
        self.0.supervisor.problem_ends(Problem::Health, &self.0.shard);
    }

    /// Returns the reason why the instance must be replaced, if it must.
    pub(crate) fn replacement(&self) -> Option<&Replacement> {
        self.0.replacement.get()
    }

    pub(crate) async fn draining(&self) {
        want_time();
        // This can't fail: `self` holds the sender.
        let _ = self.0.draining.subscribe().wait_for(|draining| *draining).await;
    }

    pub(crate) fn stopping(&self) -> WaitForCancellationFuture<'_> {
        want_time();
        self.0.stopping.cancelled()
    }

    /// Starts a task that runs once, whether or not the instance serves.
    pub(crate) fn spawn(&self, name: &'static str, run: Run) {
        let this = self.clone();
        let mut listed = Listing::new(self, name, "");
        listed.set(TaskState::Running);
        self.0.tracker.spawn(async move {
            let run = until_asked(run, this.0.stopping.clone(), this.0.end.clone());
            if let Some(Err(error)) = this.execute(name, CallContext::default(), run).await {
                this.0.supervisor.task_failed(name, &error.to_string());
                listed.finish(Err(error));
            }
        });
    }

    /// Runs work that is inside the gate to its end, even if the result is dropped. A move and a stop wait for the work as
    /// for a call. The result is `None` if they have cut the work off, or if it has panicked.
    pub(crate) fn finish<T: Send + 'static>(
        &self,
        name: &'static str,
        mut pass: Pass,
        context: CallContext,
        work: BoxFuture<'static, T>,
    ) -> JoinHandle<Option<T>> {
        let this = self.clone();
        let inside = async move {
            // The work is dropped before its pass.
            let mut work = AssertUnwindSafe(work).catch_unwind();
            let ended = poll_fn(|cx| {
                if pass.is_cut() {
                    return Poll::Ready(None);
                }
                match work.poll_unpin(cx) {
                    Poll::Ready(ended) => Poll::Ready(Some(ended)),
                    Poll::Pending => pass.poll_cut(cx).map(|()| None),
                }
            });
            ended.await
        };
        self.0.tracker.spawn(async move {
            match this.0.end.run_until_cancelled(this.execute(name, context, inside)).await?? {
                Ok(ended) => Some(ended),
                Err(panic) => {
                    this.0.supervisor.facts.observer.metrics.panics.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(module = %this.0.shard, work = name, panic = panic_text(&*panic), "the module panicked");
                    None
                }
            }
        })
    }

    /// Runs work of the module's own like [`Tasks::finish`]. The caller must be inside the gate.
    pub(crate) fn finish_inside<T: Send + 'static>(
        &self,
        name: &'static str,
        work: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, Option<T>> {
        self.finish(name, self.gate().part(), self.own_context(), work).map(|ended| ended.ok()?).boxed()
    }

    /// Runs a part of an operator's order like [`Tasks::finish_inside`].
    pub(crate) fn finish_order(&self, part: BoxFuture<'static, OrderResult>) -> BoxFuture<'static, OrderResult> {
        self.finish_inside("an order", part)
            .map(|ended| ended.unwrap_or_else(|| Err(OrderError::interrupted())))
            .boxed()
    }

    /// Starts a task that runs while the instance serves. `start` must run no code of the module before its first poll.
    pub(crate) fn supervise(
        &self,
        name: &'static str,
        restart: RestartPolicy,
        start: impl FnMut() -> Run + Send + 'static,
    ) {
        let this = self.clone();
        let listed = Listing::new(self, name, restart.as_str());
        let end = self.0.late.lock().as_ref().unwrap_or(&self.0.end).clone();
        self.0.tracker.spawn(async move { end.run_until_cancelled(this.keep(listed, restart, start)).await });
    }

    async fn keep(&self, mut listed: Listing, restart: RestartPolicy, mut start: impl FnMut() -> Run) {
        let TaskSet { supervisor, stopping, .. } = &*self.0;
        let name = listed.name;
        let mut pause = Duration::ZERO;
        while let Some(shift) = stopping.run_until_cancelled(self.turn(&mut listed, std::mem::take(&mut pause))).await {
            listed.set(TaskState::Running);
            let Some(ended) = self.run(name, shift, start()).await else { continue };
            if let Err(error) = &ended {
                supervisor.task_failed(name, &error.to_string());
            }
            if let (RestartPolicy::Never, _) | (RestartPolicy::OnFailure, Ok(())) = (restart, &ended) {
                return listed.finish(ended);
            }
            let reason = match ended {
                Ok(()) => "the task has returned".to_owned(),
                Err(error) => error.to_string(),
            };
            let limit = supervisor.limit();
            listed.set(TaskState::Restarting);
            pause = match supervisor.may_restart_task(&self.0.shard) {
                Some(pause) => pause,
                None => {
                    let failure = format!(
                        "task `{name}` is over the limit of {} restarts in {:?}: {reason}",
                        limit.max, limit.within
                    );
                    let is_replaced = self.fail(failure);
                    if is_replaced {
                        return stopping.cancelled().await;
                    }
                    limit.within
                }
            };
            supervisor.task_restarts(name, &reason);
        }
    }

    /// Waits for `pause`, and then until the task may run.
    async fn turn(&self, listed: &mut Listing, pause: Duration) -> Shift {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let mut shifts = self.0.shift.subscribe();
        let mut terms = self.0.supervisor.terms();
        loop {
            let stopped = terms.borrow_and_update().budget.stops(listed.name);
            match shifts.borrow_and_update().clone() {
                _ if stopped => listed.set(TaskState::Stopped),
                Some(shift) if !shift.ending.is_cancelled() && self.0.gate.may_respond().is_ok() => return shift,
                _ => listed.set(TaskState::Waiting),
            }
            // `self` holds both senders.
            tokio::select! {
                _ = shifts.changed() => {}
                _ = terms.changed() => {}
            }
        }
    }

    /// Runs a supervised task once. Returns `None` if the run was interrupted.
    async fn run(&self, name: &'static str, shift: Shift, run: Run) -> Option<Result<(), TaskError>> {
        let gate = Arc::clone(&self.0.gate);
        let counted = self.0.runs.token();
        let mut terms = self.0.supervisor.terms();
        let inside = async move {
            let _counted = counted;
            // A run that is counted too late for a move must not begin.
            if shift.ending.is_cancelled() {
                return None;
            }
            let mut run = pin!(until_asked(run, shift.ending.clone(), shift.over));
            let ended = tokio::select! {
                biased;
                _ = terms.wait_for(|terms| terms.budget.stops(name)) => None,
                ended = poll_fn(|cx| gate.visit(|| run.as_mut().poll(cx)).unwrap_or(Poll::Ready(None))) => ended,
            };
            // A task that returns because it was asked to has not done its work.
            ended.filter(|ended| ended.is_err() || !shift.ending.is_cancelled())
        };
        // The destructors of an interrupted run are the module's code too.
        let ended = AssertUnwindSafe(self.execute(name, self.own_context(), inside)).catch_unwind().await;
        ended.unwrap_or_else(|panic| Some(Err(panicked(&*panic))))
    }

    /// Runs code of the module on the module's threads, and follows them when the budget changes. A panic of the code
    /// continues in the caller.
    pub(crate) async fn execute<T: Send + 'static>(
        &self,
        name: &str,
        context: CallContext,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let site = self.0.supervisor.facts.host.site.at(name);
        let mut work = work.boxed();
        loop {
            let mut terms = self.0.supervisor.terms();
            let executor = terms.borrow_and_update().executor.clone();
            let stretch = async move {
                tokio::select! {
                    biased;
                    done = &mut work => Ok(done),
                    Ok(()) = terms.changed() => Err(work),
                }
            };
            let ended = match executor {
                Some(executor) => executor.run(site, context, stretch).await,
                None => {
                    let mut stretch = pin!(context.around(stretch));
                    poll_fn(|cx| site.enter(|| stretch.as_mut().poll(cx))).await
                }
            };
            match ended {
                Ok(done) => return done,
                Err(rest) => work = rest,
            }
        }
    }
}

/// Runs a task until it ends or is `asked` to. A task that wants time may go on until `over`. A panic becomes an error.
async fn until_asked(run: Run, asked: CancellationToken, over: CancellationToken) -> Option<Result<(), TaskError>> {
    let wants_time = Arc::new(AtomicBool::new(false));
    let run = WANTS_TIME.scope(Arc::clone(&wants_time), AssertUnwindSafe(run).catch_unwind());
    let dropped = async {
        asked.cancelled().await;
        if wants_time.load(Ordering::Relaxed) {
            pending::<()>().await;
        }
    };
    tokio::select! {
        biased; // polls the task before `dropped`, so that it can react
        () = over.cancelled() => None,
        ended = run => Some(ended.unwrap_or_else(|panic| Err(panicked(&*panic)))),
        () = dropped => None,
    }
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> TaskError {
    TaskError::Panicked { message: panic_text(panic) }
}

tokio::task_local! {
    /// Whether the task wants to finish its work when it is asked to end.
    static WANTS_TIME: Arc<AtomicBool>;
}

fn want_time() {
    // Callers that are no task of a module lack the value.
    let _ = WANTS_TIME.try_with(|wants_time| wants_time.store(true, Ordering::Relaxed));
}

/// A task in its supervisor's list. Dropping this takes the task off the list.
struct Listing {
    supervisor: Arc<Supervisor>,
    name: &'static str,
    rule: &'static str,
    state: Option<TaskState>,
}

impl Listing {
    fn new(tasks: &Tasks, name: &'static str, rule: &'static str) -> Self {
        Self { supervisor: Arc::clone(&tasks.0.supervisor), name, rule, state: None }
    }

    fn set(&mut self, state: TaskState) {
        self.supervisor.task_changes(self.name, self.rule, self.state.replace(state), Some(state));
    }

    /// Reports that the task has ended for good.
    fn finish(mut self, ended: Result<(), TaskError>) {
        let (state, incident, text) = match ended {
            Ok(()) => (TaskState::Ended, Incident::TaskEnded, "has ended without an error".to_owned()),
            Err(error) => (TaskState::Failed, Incident::TaskFailed, format!("has failed for good: {error}")),
        };
        self.supervisor.task_changes(self.name, self.rule, self.state.take(), Some(state));
        self.supervisor.note(incident, self.name, &format!("task `{}` {text}", self.name));
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.supervisor.task_changes(self.name, self.rule, self.state, None);
    }
}
