//! Runs an admitted call in its module.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::future::BoxFuture;
use tonic::{Response, Status};

use super::{
    bulkhead::crossing::Crossing,
    gate::{Pass, Refusal},
    local::Local,
    panics,
    shard::Shard,
};
use crate::context::{CallContext, direct_response::CallFuture, error::CallError};

/// A call that an instance has admitted.
pub(crate) struct Execution<'a> {
    pub(super) local: &'a Local,
    pub(super) shard: &'a Arc<Shard>,
    pub(super) path: &'a str,
    pub(super) context: CallContext,
    /// The call's place at the gate. The caller holds it until the answer has left.
    pub(crate) pass: Pass,
    /// Checks whether the module's answer counts.
    pub(super) check: fn(&Pass) -> Result<(), Refusal>,
}

/// The module's code for one call, with its request.
pub(crate) trait Work<'a> {
    /// The answer of the module, which may be its own error.
    type Outcome: 'static;

    /// Begins the work on the caller's thread.
    fn begin(self) -> BoxFuture<'a, Self::Outcome>;

    /// Begins the work on the module's own threads.
    fn cross(self, crossing: Crossing) -> BoxFuture<'static, Result<Self::Outcome, CallError>>;
}

/// The call of a typed method, whose messages are not encoded.
impl<'a, T: Send + 'static> Work<'a> for CallFuture<'static, T> {
    type Outcome = Result<Response<T>, Status>;

    fn begin(self) -> BoxFuture<'a, Self::Outcome> {
        self
    }

    fn cross(self, crossing: Crossing) -> BoxFuture<'static, Result<Self::Outcome, CallError>> {
        crossing.run(self)
    }
}

impl Execution<'_> {
    /// Runs the module's code, on the module's threads if it has some.
    ///
    /// # Errors
    /// The module panicked, the call was cut off, the lease is lost, or the module's threads are overloaded.
    /// # Cancel safety
    /// Dropping the future ends the call.
    #[inline]
    pub(crate) fn run<'r, W: Work<'r>>(&'r mut self, work: W) -> ModuleCall<'r, W::Outcome> {
        let Self { local, shard, path, context, check, .. } = *self;
        let pass = &mut self.pass;
        let executor = local.bulkhead.as_ref().and_then(|bulkhead| bulkhead.executor.as_ref());
        let code = panics::catch(shard, path, || match executor {
            None => ModuleCode::Here(work.begin()),
            Some(executor) => ModuleCode::Crossed(work.cross(Crossing::new(executor, shard, path, context, pass))),
        });
        ModuleCall { code: code.ok(), shard, path, context, pass, check }
    }
}

/// The future of [`Execution::run`]. It catches the panics of the module's code, also those of its destructors.
pub(crate) struct ModuleCall<'a, T> {
    /// `None` after the end of the code, or if the module panicked before it returned a future.
    code: Option<ModuleCode<'a, T>>,
    shard: &'a Shard,
    path: &'a str,
    context: CallContext,
    pass: &'a mut Pass,
    check: fn(&Pass) -> Result<(), Refusal>,
}

enum ModuleCode<'a, T> {
    Here(BoxFuture<'a, T>),
    /// The code runs on the module's threads, unless they refuse it.
    Crossed(BoxFuture<'static, Result<T, CallError>>),
}

impl<T> Future for ModuleCode<'_, T> {
    type Output = Result<T, CallError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Here(code) => code.as_mut().poll(cx).map(Ok),
            Self::Crossed(code) => code.as_mut().poll(cx),
        }
    }
}

impl<T> ModuleCall<'_, T> {
    #[cold]
    fn error(&self, refusal: Refusal) -> CallError {
        refusal.of(&self.shard.name, self.pass.epoch())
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
        if this.pass.is_cut() {
            return Poll::Ready(Err(this.error(Refusal::Cut)));
        }
        match panics::poll(this.shard, this.path, this.context, &mut this.code, cx)? {
            Poll::Pending => {
                ready!(this.pass.poll_cut(cx));
                Poll::Ready(Err(this.error(Refusal::Cut)))
            }
            Poll::Ready(ended) => {
                if ended.is_ok() {
                    (this.check)(this.pass).map_err(|refusal| this.error(refusal))?;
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
