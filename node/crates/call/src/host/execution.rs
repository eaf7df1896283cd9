//! Executes a call that has been admitted to a module instance.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::future::BoxFuture;
use tonic::{Response, Status};

use super::{
    bulkhead::handoff::ThreadHandoff,
    gate::{DiscardReason, GateGuard},
    local::Local,
    panics,
    shard::Shard,
};
use crate::context::{CallContext, direct_response::CallFuture, error::CallError};

/// A call that has been admitted and is ready to run.
pub(crate) struct Execution<'a> {
    pub(super) local: &'a Local,
    pub(super) shard: &'a Arc<Shard>,
    pub(super) path: &'a str,
    pub(super) context: CallContext,
    /// Guard that marks the call as in flight. The caller holds it until the response has been sent.
    pub(crate) pass: GateGuard,
}

/// A pending invocation of module code, together with its request.
pub(crate) trait Invocation<'a> {
    /// The module's result, including any error that the module itself returns.
    type Outcome: 'static;

    /// Starts the invocation on the caller's thread.
    fn begin(self) -> BoxFuture<'a, Self::Outcome>;

    /// Starts the invocation on the module's dedicated threads.
    fn hand_off(self, handoff: ThreadHandoff) -> BoxFuture<'static, Result<Self::Outcome, CallError>>;
}

/// A typed method call, which passes its messages without encoding them.
impl<'a, T: Send + 'static> Invocation<'a> for CallFuture<'static, T> {
    type Outcome = Result<Response<T>, Status>;

    fn begin(self) -> BoxFuture<'a, Self::Outcome> {
        self
    }

    fn hand_off(self, handoff: ThreadHandoff) -> BoxFuture<'static, Result<Self::Outcome, CallError>> {
        handoff.run(self)
    }
}

impl Execution<'_> {
    /// Runs `work`, on the module's dedicated threads if it has any.
    ///
    /// # Errors
    /// Returns an error if the module panics, the call is cancelled, the lease is lost, or the module's threads are
    /// overloaded.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call.
    #[inline]
    pub(crate) fn run<'r, W: Invocation<'r>>(&'r mut self, work: W) -> ModuleCall<'r, W::Outcome> {
        let Self { local, shard, path, context, .. } = *self;
        let pass = &mut self.pass;
        let executor = local.bulkhead.as_ref().and_then(|bulkhead| bulkhead.executor.as_ref());
        let code = panics::catch(shard, path, || match executor {
            None => ModuleFuture::Inline(work.begin()),
            Some(executor) => {
                ModuleFuture::HandedOff(work.hand_off(ThreadHandoff::new(executor, shard, path, context, pass)))
            }
        });
        ModuleCall { code: code.ok(), shard, path, context, pass }
    }
}

/// Future returned by [`Execution::run`].
///
/// Catches panics in module code, including panics in destructors.
pub(crate) struct ModuleCall<'a, T> {
    /// The module's future, or `None` if it has completed or the module panicked while creating it.
    code: Option<ModuleFuture<'a, T>>,
    shard: &'a Shard,
    path: &'a str,
    context: CallContext,
    pass: &'a mut GateGuard,
}

enum ModuleFuture<'a, T> {
    Inline(BoxFuture<'a, T>),
    /// The call was handed off to the module's dedicated threads, which may still reject it.
    HandedOff(BoxFuture<'static, Result<T, CallError>>),
}

impl<T> Future for ModuleFuture<'_, T> {
    type Output = Result<T, CallError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Inline(code) => code.as_mut().poll(cx).map(Ok),
            Self::HandedOff(code) => code.as_mut().poll(cx),
        }
    }
}

impl<T> ModuleCall<'_, T> {
    #[cold]
    fn error(&self, reason: DiscardReason) -> CallError {
        reason.of(&self.shard.name, self.pass.epoch())
    }
}

impl<T> Future for ModuleCall<'_, T> {
    type Output = Result<T, CallError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if this.code.is_none() {
            return Poll::Ready(Err(CallError::Panicked));
        }
        if this.pass.is_cancelled() {
            return Poll::Ready(Err(this.error(DiscardReason::Cancel)));
        }
        let polled = panics::poll(this.shard, this.path, this.context, &mut this.code, cx);
        match polled.map_err(|panic| panic.into_error(this.context.is_delivery))? {
            Poll::Pending => {
                // Register with the gate so that we are woken if the call is cancelled.
                ready!(this.pass.poll_cancelled(cx));
                Poll::Ready(Err(this.error(DiscardReason::Cancel)))
            }
            Poll::Ready(ended) => {
                // Check again, because the call may have been cancelled or the lease may have expired while the method
                // was running.
                if ended.is_ok() {
                    this.pass.may_respond().map_err(|reason| this.error(reason))?;
                }
                Poll::Ready(ended)
            }
        }
    }
}

impl<T> Drop for ModuleCall<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if let Some(code) = self.code.take() {
            panics::discard(self.shard, self.path, code);
        }
    }
}
