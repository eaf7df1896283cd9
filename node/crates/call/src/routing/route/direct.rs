//! Direct trait calls to a local module that has no budget.
//!
//! This is the only path that bypasses [`Local::admit`](crate::host::local::Local::admit) and
//! [`Execution::run`](crate::host::execution::Execution::run). Their steps are inlined here, because every additional
//! function would copy the request and the response again. The tests in `tests/services/parity.rs` verify that both
//! implementations behave the same.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::time::Sleep;
use tonic::{Code, Response, Status};

use super::HandleCall;
use crate::{
    context::{
        direct_response::{CallFuture, normalize_status},
        error::CallError,
    },
    host::{
        gate::{CancelRegistration, DiscardReason, Gate},
        panics,
    },
    routing::target::SlotTarget,
};

impl HandleCall<'_> {
    /// Makes the call directly on the local trait object.
    ///
    /// # Panics
    ///
    /// Panics if the target is not local. Call this only after [`HandleCall::local`] has returned `Some`.
    #[inline]
    pub fn direct<'c, T>(&'c self, make: impl FnOnce() -> CallFuture<'c, T>) -> DirectCall<'c, T> {
        let timer = self.deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
        let SlotTarget::Local(local) = &**self.target else { unreachable!("direct calls require a local target") };
        DirectCall {
            future: panics::catch(self.slot.shard(), self.path, make).ok(),
            timer,
            call: self,
            gate: &local.gate,
            waits: CancelRegistration::default(),
        }
    }
}

/// Future returned by [`HandleCall::direct`].
///
/// The future catches panics, enforces the deadline, and removes everything from the response that would not survive a
/// network hop. Dropping it cancels the call.
pub struct DirectCall<'a, T> {
    /// Future returned by the method. `None` once it has completed, or if the method panicked before returning it.
    future: Option<CallFuture<'a, T>>,
    timer: Option<Pin<Box<Sleep>>>,
    call: &'a HandleCall<'a>,
    /// The admission gate that admitted this call.
    gate: &'a Gate,
    waits: CancelRegistration,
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
    fn reject(&mut self, reason: DiscardReason) -> Poll<Result<Response<T>, Status>> {
        self.fail(reason.of(self.call.slot.module(), self.gate.epoch()))
    }

    #[cold]
    fn end(&mut self, code: Code) {
        panics::discard(self.call.slot.shard(), self.call.path, self.future.take());
        self.call.failed(code);
    }
}

// This holds for any `T`, because the response is never pinned.
impl<T> Unpin for DirectCall<'_, T> {}

impl<T> Future for DirectCall<'_, T> {
    type Output = Result<Response<T>, Status>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        // `HandleCall::direct` leaves the future empty if the method panicked before returning it.
        if this.future.is_none() {
            return this.fail(CallError::Panicked);
        }
        if this.gate.is_cancelled(false) {
            return this.reject(DiscardReason::Cancel);
        }
        let mut polled =
            match panics::poll(this.call.slot.shard(), this.call.path, this.call.context, &mut this.future, cx) {
                Ok(polled) => polled,
                Err(_) => return this.fail(CallError::Panicked),
            };
        // The lease may have expired while the method was running, so check it again before responding (INV-1).
        if polled.is_ready()
            && let Err(reason) = this.gate.may_respond()
        {
            return this.reject(reason);
        }
        match &mut polled {
            Poll::Ready(Ok(response)) => {
                this.call.slot.shard().prepare_response(this.gate.epoch(), response, |_| None);
                polled
            }
            Poll::Ready(Err(_)) => polled.map_err(|status| {
                let status = normalize_status(status);
                this.call.failed(status.code());
                status
            }),
            Poll::Pending => {
                if this.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
                    return this.fail(CallError::DeadlineExceeded);
                }
                ready!(this.waits.poll_cancelled(this.gate, false, cx));
                this.reject(DiscardReason::Cancel)
            }
        }
    }
}

impl<T> fmt::Debug for DirectCall<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DirectCall").finish_non_exhaustive()
    }
}
