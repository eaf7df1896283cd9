//! Lets a method that may change its entity run to its end, whoever hangs up.
//!
//! ```text
//! the caller's task: waits for the entity ─▶ has its turn: the method, the save ─▶ the answer
//!                      │ dropped: the call ends            │ dropped: a task goes on, inside the gate
//! ```
//!
//! **Invariant:** only a panic or a forced cut ends a method half-way. The caller's deadline does not reach the method's own
//! calls either, since their errors would end it just as early. A delivery is the exception: it is retried, so its
//! timeout cancels the method, and only a commit that has started continues.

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
    host::gate::Pass,
    machine::probes::{self, Rule},
    module::Tasks,
};

/// The time that a method may go on after its caller has gone. Then it is cut off, since it holds its entity.
const RUN_ON: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// Whether the call that is being polled has got its turn in this poll.
    static HAS_TURN: Cell<bool>;
}

/// Tells the [`RunToEnd`] around the current call that from now on the call must not end with its caller.
#[inline]
pub(super) fn outlive_caller() {
    // Generated code always has the value.
    let _ = HAS_TURN.try_with(|has_turn| has_turn.set(!probes::is_broken(Rule::WriterRunsOn)));
}

/// A call of a method that may change its entity.
#[derive(Debug)]
pub struct RunToEnd<'a, F: Future + Send + 'static> {
    tasks: &'a Tasks,
    /// `None` after its end, and after a panic.
    call: Option<Pin<Box<F>>>,
    /// Set once the call has had to wait during its turn.
    inside: Option<Box<DetachedCall>>,
}

/// All that a call needs to outlive its caller.
#[derive(Debug)]
struct DetachedCall {
    pass: Pass,
    context: CallContext,
    baggage: Option<BaggageGuard>,
}

impl<S, T> KeyedService<S, T> {
    /// Runs a call in the caller's task. If the result is dropped during the call's turn, the call goes on by itself.
    #[doc(hidden)]
    #[inline]
    pub fn run_to_end<F: Future + Send + 'static>(&self, call: F) -> RunToEnd<'_, F> {
        RunToEnd { tasks: &self.0.entities.context.tasks, call: Some(Box::pin(call)), inside: None }
    }
}

impl<F: Future + Send + 'static> Future for RunToEnd<'_, F> {
    type Output = F::Output;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let mut call = this.call.take().expect("a future is not polled after its end");
        let polled = CallContext::without_deadline(|| {
            HAS_TURN.sync_scope(Cell::new(false), || {
                let polled = call.as_mut().poll(cx);
                if polled.is_pending() && HAS_TURN.with(Cell::get) {
                    this.inside = Some(DetachedCall::current(this.tasks));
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
        let context = context.started_by(baggage.as_ref().map(BaggageGuard::id));
        Box::new(Self { pass: tasks.gate().part(), context, baggage })
    }
}

impl<F: Future + Send + 'static> Drop for RunToEnd<'_, F> {
    #[inline]
    fn drop(&mut self) {
        let Some(call) = self.call.take() else { return };
        match self.inside.take() {
            Some(inside) if !inside.pass.is_cut() && Handle::try_current().is_ok() => {
                let DetachedCall { pass, context, baggage } = *inside;
                let rest = async move {
                    let _baggage = baggage;
                    // Nobody waits for the answer. The turn itself reports a cut.
                    let _ = timeout(RUN_ON, call).await;
                };
                self.tasks.finish("a call without a caller", pass, context, rest.boxed());
            }
            // The call releases its entity before it leaves the gate.
            inside => drop((call, inside)),
        }
    }
}
