//! Makes a call on the trait of a module that is here and has no budget.
//!
//! This is the one path that does not pass [`Local::admit`](crate::host::local::Local::admit) and
//! [`Execution::run`](crate::host::execution::Execution::run). It has their steps inline, since each function on its way
//! would copy the request and the response once more. `tests/it/parity.rs` holds both to the same meaning.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::time::Sleep;
use tonic::{Code, Response, Status};

use super::HandleCall;
use crate::{
    call::target::Target,
    context::{
        direct_response::{CallFuture, as_from_wire},
        error::CallError,
    },
    host::{
        gate::{CutWait, Gate, Refusal},
        panics,
    },
};

impl HandleCall<'_> {
    /// Makes the call on the local trait.
    ///
    /// # Panics
    /// If [`HandleCall::local`] has not returned the trait.
    #[inline]
    pub fn direct<'c, T>(&'c self, make: impl FnOnce() -> CallFuture<'c, T>) -> DirectCall<'c, T> {
        let timer = self.deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
        let Target::Local(local) = &**self.target else { unreachable!("only a local target has a trait") };
        DirectCall {
            future: panics::catch(self.slot.shard(), self.path, make).ok(),
            timer,
            call: self,
            gate: &local.gate,
            waits: CutWait::default(),
        }
    }
}

/// A call on a service's local trait. Panics are caught, the deadline holds, and what would not cross a wire does not
/// cross here either. Dropping the future ends the call.
pub struct DirectCall<'a, T> {
    /// The method's future. `None` after its end, or if the method panicked before it returned one.
    future: Option<CallFuture<'a, T>>,
    timer: Option<Pin<Box<Sleep>>>,
    call: &'a HandleCall<'a>,
    /// The gate that the call is inside.
    gate: &'a Gate,
    waits: CutWait,
}

impl<T> Drop for DirectCall<'_, T> {
    #[inline]
    fn drop(&mut self) {
        self.waits.end(self.gate);
        if self.future.is_some() {
            self.end(Code::Cancelled);
        }
    }
}

impl<T> DirectCall<'_, T> {
    #[cold]
    fn fail(&mut self, error: CallError) -> Poll<Result<Response<T>, Status>> {
        let status = Status::from(error);
        self.end(status.code());
        Poll::Ready(Err(status))
    }

    #[cold]
    fn refuse(&mut self, refusal: Refusal) -> Poll<Result<Response<T>, Status>> {
        self.fail(refusal.of(self.call.slot.module(), self.gate.epoch()))
    }

    #[cold]
    fn end(&mut self, code: Code) {
        panics::discard(self.call.slot.shard(), self.call.path, self.future.take());
        self.call.failed(code);
    }
}

// A response is never pinned.
impl<T> Unpin for DirectCall<'_, T> {}

impl<T> Future for DirectCall<'_, T> {
    type Output = Result<Response<T>, Status>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.future.is_none() {
            return this.fail(CallError::Panicked);
        }
        if this.gate.is_cut(false) {
            return this.refuse(Refusal::Cut);
        }
        let mut polled =
            match panics::poll(this.call.slot.shard(), this.call.path, this.call.context, &mut this.future, cx) {
                Ok(polled) => polled,
                Err(panic) => return this.fail(panic),
            };
        if polled.is_ready()
            && let Err(refusal) = this.gate.may_respond()
        {
            return this.refuse(refusal);
        }
        match &mut polled {
            Poll::Ready(Ok(response)) => {
                this.call.slot.shard().prepare_response(this.gate.epoch(), response, |_| None);
                polled
            }
            Poll::Ready(Err(_)) => polled.map_err(|status| {
                let status = as_from_wire(status);
                this.call.failed(status.code());
                status
            }),
            Poll::Pending => {
                if this.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
                    return this.fail(CallError::DeadlineExceeded);
                }
                ready!(this.waits.poll_cut(this.gate, false, cx));
                this.refuse(Refusal::Cut)
            }
        }
    }
}

impl<T> fmt::Debug for DirectCall<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DirectCall").finish_non_exhaustive()
    }
}
