//! Makes a handle's unary call of a module that is here and has a budget. The messages are not encoded.
//!
//! The type of the response is erased, so that this code is compiled once and not for each method.

use std::any::Any;

use futures_util::future::BoxFuture;
use tonic::{Extensions, Response, Status};

use super::HandleCall;
use crate::{
    context::{direct_answer::CallFuture, origin::Origin},
    host::{
        bulkhead::{AdmissionRequest, Bulkhead, Crossing},
        gate::Pass,
        local::Local,
    },
};

type Erased = Box<dyn Any + Send>;

pub(super) fn erase<T: Send + 'static>(message: T) -> Erased {
    Box::new(message)
}

pub(super) fn restore<T: 'static>(message: Erased) -> T {
    *message.downcast().expect("a call returns the message of its own method")
}

/// Counts a call that is dropped in the queue.
struct Waiting<'c>(&'c HandleCall<'c>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.route.refused(self.0.path, Status::cancelled(""));
    }
}

impl HandleCall<'_> {
    /// Waits for the turn of a request of `size` bytes: see [`Bulkhead::admit`].
    pub(super) fn admit<'c>(
        &'c self,
        local: &'c Local,
        bulkhead: &'c Bulkhead,
        size: usize,
    ) -> BoxFuture<'c, Result<Option<Pass>, Status>> {
        self.step_out();
        let call =
            AdmissionRequest { shard: self.slot.shard(), context: self.context, origin: Origin::Here, unary: true };
        Box::pin(async move {
            let waiting = Waiting(self);
            let admitted = bulkhead.admit(&local.gate, call, move |_| size, self.slot.leaves(local)).await;
            std::mem::forget(waiting);
            admitted
                .map_err(|error| self.route.refused(self.path, error))
                .inspect_err(|status| self.outcome(status.code()))
        })
    }

    /// Runs an admitted call, on the module's threads if it has some.
    pub(super) fn run<'c>(
        &'c self,
        bulkhead: &'c Bulkhead,
        pass: Pass,
        work: CallFuture<'static, Erased>,
    ) -> CallFuture<'c, Erased> {
        Box::pin(async move {
            let Some(executor) = &bulkhead.executor else { return self.direct(|| work).await };
            let crossing = Crossing::new(self.slot.shard(), self.context, &pass);
            let crossed = executor.run(self.slot.facts().host.site.at(self.path), crossing.context, async move {
                // A refusal travels as a response: a status would count as the module's own, and lose its outcome.
                match crossing.arrive() {
                    Ok(()) => Ok(work.await?.map(Ok)),
                    Err(refused) => Ok(Response::new(Err(refused))),
                }
            });
            let (metadata, message, _) = self.direct(|| Box::pin(crossed)).await?.into_parts();
            let message = message.map_err(Status::from).inspect_err(|status| self.failed(status.code()))?;
            Ok(Response::from_parts(metadata, message, Extensions::default()))
        })
    }
}
