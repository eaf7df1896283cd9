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
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{runtime::Handle, time::timeout};

use super::entities::KeyedService;
use crate::{
    context::{CallContext, caller::BaggageGuard},
    host::gate::GateGuard,
    machine::probes::{self, SafetyRule},
    module::Tasks,
};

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
    // Generated code always wraps the call in `RunToEnd`, so the task-local is always set.
    let _ = MUST_COMPLETE
        .try_with(|must_complete| must_complete.set(!probes::is_broken(SafetyRule::WriterRunsToCompletion)));
}

/// Future returned by [`KeyedService::run_to_end`].
#[derive(Debug)]
pub struct RunToEnd<'a, F: Future + Send + 'static> {
    tasks: &'a Tasks,
    /// The wrapped call, or `None` once it has completed or panicked.
    call: Option<Pin<Box<F>>>,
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

impl<S, T> KeyedService<S, T> {
    /// Runs `call` in the caller's task, moving it to a background task if the returned future is dropped after the
    /// method has started.
    #[doc(hidden)]
    #[inline]
    pub fn run_to_end<F: Future + Send + 'static>(&self, call: F) -> RunToEnd<'_, F> {
        RunToEnd { tasks: &self.0.entities.context.tasks, call: Some(Box::pin(call)), detached: None }
    }
}

impl<F: Future + Send + 'static> Future for RunToEnd<'_, F> {
    type Output = F::Output;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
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
}

impl<F: Future + Send + 'static> Drop for RunToEnd<'_, F> {
    #[inline]
    fn drop(&mut self) {
        let Some(call) = self.call.take() else { return };
        match self.detached.take() {
            Some(detached) if !detached.gate_guard.is_cancelled() && Handle::try_current().is_ok() => {
                let DetachedCall { gate_guard, context, baggage } = *detached;
                let rest = async move {
                    let _baggage = baggage;
                    // The caller is gone, so discard the response. If the timeout elapses, the call logs its own
                    // rollback.
                    let _ = timeout(DETACHED_TIMEOUT, call).await;
                };
                self.tasks.finish("detached call", gate_guard, context, rest.boxed());
            }
            // Drop the call first, so that it releases the entity's lock before leaving the gate.
            detached => drop((call, detached)),
        }
    }
}
