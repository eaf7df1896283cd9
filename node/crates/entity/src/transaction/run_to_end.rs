//! Ensures that mutating entity methods run to completion even if the caller goes away.
//!
//! ```text
//! caller's task: wait for the lock ─▶ run the method and commit ─▶ respond
//!                │ if dropped: cancel │ if dropped: continue in a new task, inside the gate
//! ```
//!
//! **Invariant:** once a method has started, it can only be interrupted by a panic or a forced cancellation. For the
//! same reason, the caller's deadline is not propagated to the method's outgoing calls, since a timeout in one of them
//! would also abort the method.
//!
//! Deliveries are an exception. Since they are retried, their timeout does cancel the method, and only a commit that
//! has already started is allowed to finish.

use std::{
    cell::Cell,
    fmt,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::{
    context::{CallContext, caller::BaggageGuard},
    host::gate::GateGuard,
};
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_module::Tasks;
use tokio::{runtime::Handle, time::timeout};

/// How long a method can keep running after its caller has gone away. After this, it is cancelled to release the
/// entity's lock.
const DETACHED_TIMEOUT: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// Set once the call that is being polled can no longer be safely cancelled.
    static MUST_COMPLETE: Cell<bool>;
}

/// Signals to the enclosing [`RunToEnd`] that the current call must keep running even if its caller is dropped.
#[inline]
pub(super) fn outlive_caller() {
    // `write_entity` always wraps the call in `RunToEnd`, so the task-local is always set.
    let _ = MUST_COMPLETE
        .try_with(|must_complete| must_complete.set(!probes::is_broken(SafetyRule::WriterRunsToCompletion)));
}

/// Runs a call in the caller's task, and moves it to a background task if it is dropped after the method has started.
pub struct RunToEnd<'a, R: 'static> {
    tasks: &'a Tasks,
    /// The wrapped call, or `None` once it has completed or panicked.
    call: Option<BoxFuture<'static, R>>,
    /// State needed to detach the call. This is only captured if the call yields while holding the entity's lock.
    detached: Option<Box<DetachedCall>>,
}

/// The state that a call needs in order to continue without its caller.
#[derive(Debug)]
struct DetachedCall {
    gate_guard: GateGuard,
    context: CallContext,
    baggage: Option<BaggageGuard>,
}

impl<'a, R> RunToEnd<'a, R> {
    #[inline]
    pub(crate) fn new(tasks: &'a Tasks, call: BoxFuture<'static, R>) -> Self {
        Self { tasks, call: Some(call), detached: None }
    }
}

impl<R> fmt::Debug for RunToEnd<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunToEnd").field("detached", &self.detached).finish_non_exhaustive()
    }
}

impl<R> Future for RunToEnd<'_, R> {
    type Output = R;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<R> {
        let this = &mut *self;
        // Take the call out while polling, so that `drop` doesn't try to resume it after a panic.
        let mut call = this.call.take().expect("`RunToEnd` polled after completion");
        let polled = CallContext::without_deadline(|| {
            MUST_COMPLETE.sync_scope(Cell::new(false), || {
                let polled = call.as_mut().poll(cx);
                if polled.is_pending() && MUST_COMPLETE.with(Cell::get) {
                    this.detached = Some(DetachedCall::current(this.tasks));
                }
                polled
            })
        });
        if polled.is_pending() {
            this.call = Some(call);
        }
        polled
    }
}

impl DetachedCall {
    #[cold]
    fn current(tasks: &Tasks) -> Box<Self> {
        let context = CallContext::current();
        let baggage = BaggageGuard::again(context.baggage);
        let context = context.with_baggage(baggage.as_ref().map(BaggageGuard::id));
        Box::new(Self { gate_guard: tasks.gate().part(), context, baggage })
    }

    #[cold]
    fn spawn(self, tasks: &Tasks, call: BoxFuture<'static, ()>) {
        let Self { gate_guard, context, baggage } = self;
        let rest = async move {
            let _baggage = baggage;
            // If the timeout elapses, the call logs its own rollback.
            let _ = timeout(DETACHED_TIMEOUT, call).await;
        };
        tasks.finish("detached call", gate_guard, context, rest.boxed());
    }
}

impl<R> Drop for RunToEnd<'_, R> {
    #[inline]
    fn drop(&mut self) {
        let Some(call) = self.call.take() else { return };
        match self.detached.take() {
            Some(detached) if !detached.gate_guard.is_cancelled() && Handle::try_current().is_ok() => {
                // The caller is gone, so discard the response.
                detached.spawn(self.tasks, call.map(drop).boxed());
            }
            // Drop the call first, so that it releases the entity's lock before leaving the gate.
            detached => drop((call, detached)),
        }
    }
}
