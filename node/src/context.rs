//! The context of a call: facts that each call hands down to the calls that it makes, without the module's doing.

pub(crate) mod arrival;
pub(crate) mod call_path;
pub(crate) mod caller;
pub(crate) mod chain;
pub(crate) mod compression;
pub(crate) mod deadline;
pub(crate) mod delivery;
pub(crate) mod descriptors;
pub(crate) mod direct_response;
pub(crate) mod error;
pub(crate) mod error_marks;
pub(crate) mod headers;
pub(crate) mod marks;
pub(crate) mod message;
pub(crate) mod origin;
pub(crate) mod panics;
pub(crate) mod requester;
pub(crate) mod trace;
pub(crate) mod web;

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

/// The most calls that may be nested in one another. Nested calls within a process share one stack, and an overflow
/// would end the process. A program that needs this depth has a loop.
const MAX_DEPTH: u8 = 64;

/// The facts about a call that hold while it is polled. Copied, so that no reference is counted.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CallContext {
    /// The deadline of the call that is being served. The code that entered the context enforces it.
    pub(crate) deadline: Option<Instant>,
    /// The number of calls that this one is nested in.
    depth: u8,
    /// The modules that the call has come through.
    pub(crate) call_path: CallPath,
    /// The client that began the call, its trace, and the entities that the call is inside, if there are any.
    pub(crate) baggage: Option<BaggageId>,
    /// The module whose factory is running.
    pub(crate) starting: Option<StartingModule>,
    /// Whether the thread has a [`chain::Frame`] that is not in the baggage yet.
    in_entity: bool,
    /// Whether the baggage has a trace whose spans this node records.
    is_recorded: bool,
}

/// The module whose factory is running, as the factory's calls carry it along. A small number, since the call context
/// is copied with each poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StartingModule {
    pub(crate) index: u32,
    /// The node, by a number that no other node of this process has.
    pub(crate) node: u32,
}

thread_local! {
    static CURRENT: Cell<CallContext> =
        const { Cell::new(CallContext { deadline: None, depth: 0, call_path: CallPath::NONE, baggage: None, starting: None, in_entity: false, is_recorded: false }) };
}

impl CallContext {
    #[inline]
    pub(crate) fn current() -> Self {
        let context = CURRENT.get();
        if context.in_entity { context.with_frame() } else { context }
    }

    /// Returns the baggage of the current call, which may lack the innermost entity.
    pub(crate) fn current_baggage() -> Option<BaggageId> {
        CURRENT.get().baggage
    }

    /// Returns whether this node records the trace of the current call.
    #[inline]
    pub(crate) fn is_recorded() -> bool {
        CURRENT.with(|current| current.get().is_recorded)
    }

    /// Returns this context with baggage that has a trace.
    pub(crate) fn traced(self, baggage: BaggageId, is_recorded: bool) -> Self {
        Self { baggage: Some(baggage), is_recorded, ..self }
    }

    /// Returns the context of a call that is made in the current one, and the deadline to enforce on it. The deadline
    /// is `None` if an outer call ends this one in time.
    #[inline]
    pub(crate) fn of_call(timeout: Option<&[u8]>) -> Result<(Self, Option<Instant>), CallError> {
        let outer = Self::current();
        if outer.depth >= MAX_DEPTH {
            return Err(CallError::CallDepthExceeded(MAX_DEPTH));
        }
        let deadline = deadline::of(timeout, outer.deadline);
        let own = if deadline == outer.deadline { None } else { deadline };
        Ok((Self { deadline, depth: outer.depth + 1, ..outer }, own))
    }

    /// Returns the context in which a call from another node begins. The call is nested in `depth` calls.
    pub(crate) fn arrived(depth: u8, call_path: CallPath, baggage: Option<BaggageId>) -> Self {
        Self { depth, call_path, baggage, ..Self::default() }
    }

    /// Returns the context of a call from another node that must have ended by `deadline`.
    ///
    /// # Errors
    /// The call is nested too deep.
    pub(crate) fn of_carried(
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

    /// Returns this context with `baggage`, which somebody must hold.
    pub(crate) fn started_by(self, baggage: Option<BaggageId>) -> Self {
        Self { baggage, ..self }
    }

    /// Runs `body` in the current context, but without its deadline.
    #[inline]
    pub(crate) fn without_deadline<T>(body: impl FnOnce() -> T) -> T {
        let current = CURRENT.get();
        if current.deadline.is_none() { body() } else { Self { deadline: None, ..current }.enter(body) }
    }

    /// Returns the context for the code of `module`, which serves the call.
    #[inline]
    pub(crate) fn within(self, module: CallPath) -> Self {
        Self { call_path: self.call_path.with(module), ..self }
    }

    /// Returns how many calls a call in this context is nested in.
    pub(crate) fn depth(&self) -> u8 {
        self.depth
    }

    /// Returns the context of a module's factory.
    pub(crate) fn of_start(starting: StartingModule) -> Self {
        Self { starting: Some(starting), ..Self::default() }
    }

    /// Runs `body` in this context, and restores the outer one afterwards, after a panic too.
    #[inline]
    pub(crate) fn enter<T>(self, body: impl FnOnce() -> T) -> T {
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

    /// Runs a future in this context, which holds during each poll.
    pub(crate) fn around<F>(self, future: F) -> InContext<F> {
        InContext { context: self, future }
    }
}

pin_project! {
    /// A future that runs in a [`CallContext`].
    #[derive(Debug)]
    pub(crate) struct InContext<F> {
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
