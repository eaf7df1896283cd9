//! Per-call context that is propagated implicitly to nested calls.
//!
//! The context holds the deadline, client identity, trace and call path. It is stored in a thread-local for the
//! duration of each poll, so modules never have to pass it around.

pub mod arrival;
pub mod call_path;
pub mod caller;
pub mod chain;
pub mod compression;
pub mod deadline;
pub mod delivery;
pub mod descriptors;
pub mod direct_response;
pub mod error;
pub mod error_marks;
pub mod fingerprint;
pub mod headers;
pub mod idempotency;
pub mod marks;
pub mod message;
pub mod open_transactions;
pub mod origin;
pub mod panics;
pub mod pending_commit;
pub mod reads;
pub mod refusal;
pub mod requester;
pub mod retry_id;
pub mod stored_result;
pub mod trace;
pub mod wire;

use std::{
    cell::Cell,
    pin::Pin,
    task::{Context, Poll},
};

use pin_project_lite::pin_project;
use tokio::time::Instant;

use call_path::CallPath;
use caller::BaggageId;
use error::CallError;

/// Maximum nesting depth of calls.
///
/// Nested in-process calls share a stack, and a stack overflow would abort the process. A program that reaches this
/// depth almost certainly has unbounded recursion.
const MAX_DEPTH: u8 = 64;

/// The context of the call that is currently being polled.
///
/// This type is `Copy` so that entering a context does not touch any reference counts.
#[derive(Debug, Clone, Copy, Default)]
pub struct CallContext {
    /// Deadline of the current call, enforced by the code that entered the context.
    pub deadline: Option<Instant>,
    /// Number of enclosing calls.
    depth: u8,
    /// Modules that the call has passed through.
    pub(crate) call_path: CallPath,
    /// ID of the call's baggage, if any. The baggage holds the client identity, the trace and the enclosing entities.
    pub baggage: Option<BaggageId>,
    /// The module whose factory made the call, if the call was made during startup.
    pub(crate) starting: Option<StartingModule>,
    /// Whether this thread has a [`chain::EntityFrame`] that has not been added to the baggage yet.
    in_entity: bool,
    /// Whether this node is recording spans for the call's trace.
    is_recorded: bool,
    /// Whether the call is an attempt at a stored call, whose error is only shown to operators.
    pub(crate) is_delivery: bool,
}

/// Identifies the module whose factory is running.
///
/// This uses integers instead of names because the call context is copied on every poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartingModule {
    pub index: u32,
    /// Identifies the node among all nodes running in this process.
    pub node: u32,
}

thread_local! {
    static CURRENT: Cell<CallContext> =
        const { Cell::new(CallContext { deadline: None, depth: 0, call_path: CallPath::NONE, baggage: None, starting: None, in_entity: false, is_recorded: false, is_delivery: false }) };
}

impl CallContext {
    #[inline]
    pub fn current() -> Self {
        let context = CURRENT.get();
        if context.in_entity { context.with_frame() } else { context }
    }

    /// Returns the baggage of the current call, which might not include the innermost entity yet.
    pub(crate) fn current_baggage() -> Option<BaggageId> {
        CURRENT.get().baggage
    }

    /// Returns `true` if this node is recording the trace of the current call.
    #[inline]
    pub fn is_recorded() -> bool {
        CURRENT.with(|current| current.get().is_recorded)
    }

    /// Returns `true` if the current call is an attempt at a stored call.
    pub fn is_delivery() -> bool {
        CURRENT.get().is_delivery
    }

    /// Returns a copy of this context with the given baggage, which must contain a trace.
    pub fn traced(self, baggage: BaggageId, is_recorded: bool) -> Self {
        Self { baggage: Some(baggage), is_recorded, ..self }
    }

    /// Creates the context for a call nested in the current one.
    ///
    /// Also returns the deadline that the caller must enforce. This is `None` if the deadline is inherited, because the
    /// enclosing call already enforces it.
    #[inline]
    pub(crate) fn for_call(timeout: Option<&[u8]>) -> Result<(Self, Option<Instant>), CallError> {
        let outer = Self::current();
        if outer.depth >= MAX_DEPTH {
            return Err(CallError::CallDepthExceeded(MAX_DEPTH));
        }
        let deadline = deadline::of(timeout, outer.deadline);
        let own = if deadline == outer.deadline { None } else { deadline };
        Ok((Self { deadline, depth: outer.depth + 1, is_delivery: false, ..outer }, own))
    }

    /// Creates the outer context for a call received from another node. `depth` is the number of calls that enclose it.
    pub(crate) fn arrived(depth: u8, call_path: CallPath, baggage: Option<BaggageId>) -> Self {
        Self { depth, call_path, baggage, ..Self::default() }
    }

    /// Creates the context for serving a call that another node sent over a multiplexed connection.
    ///
    /// # Errors
    /// Returns an error if the call exceeds the maximum nesting depth.
    pub(crate) fn for_mux_call(
        depth: u8,
        call_path: CallPath,
        baggage: Option<BaggageId>,
        deadline: Option<Instant>,
    ) -> Result<Self, CallError> {
        if depth >= MAX_DEPTH {
            return Err(CallError::CallDepthExceeded(MAX_DEPTH));
        }
        Ok(Self { deadline, ..Self::arrived(depth + 1, call_path, baggage) })
    }

    /// Returns a copy of this context with `baggage`, which the caller must keep alive with a guard.
    pub fn with_baggage(self, baggage: Option<BaggageId>) -> Self {
        Self { baggage, ..self }
    }

    /// Runs `body` in the current context with the deadline cleared.
    #[inline]
    pub fn without_deadline<T>(body: impl FnOnce() -> T) -> T {
        let current = CURRENT.get();
        if current.deadline.is_none() { body() } else { Self { deadline: None, ..current }.enter(body) }
    }

    /// Returns a copy of this context with `module` added to the call path.
    #[inline]
    pub fn within(self, module: CallPath) -> Self {
        Self { call_path: self.call_path.with(module), ..self }
    }

    /// Returns the nesting depth of calls made from this context.
    pub(crate) fn depth(&self) -> u8 {
        self.depth
    }

    /// Creates the context in which a module factory runs.
    pub fn for_factory(starting: StartingModule) -> Self {
        Self { starting: Some(starting), ..Self::default() }
    }

    /// Runs `body` in this context. The previous context is restored afterwards, even if `body` panics.
    #[inline]
    pub fn enter<T>(self, body: impl FnOnce() -> T) -> T {
        struct Restore(CallContext);
        impl Drop for Restore {
            #[inline]
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _restore = Restore(CURRENT.replace(self));
        body()
    }

    /// Wraps a future so that this context is entered every time it is polled.
    pub fn around<F>(self, future: F) -> InContext<F> {
        InContext { context: self, future }
    }
}

pin_project! {
    /// A future that enters a [`CallContext`] every time it is polled.
    #[derive(Debug)]
    pub struct InContext<F> {
        context: CallContext,
        #[pin]
        future: F,
    }
}

impl<F: Future> Future for InContext<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let future = this.future;
        this.context.enter(|| future.poll(cx))
    }
}
