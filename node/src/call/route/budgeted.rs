//! Makes a handle's unary call of a module that is here and has a budget. The messages are not encoded.
//!
//! The type of the response is erased, so that this code is compiled once and not for each method.

use std::{any::Any, mem, pin::pin};

use futures_util::future::BoxFuture;
use tonic::{Code, Status};

use super::HandleCall;
use crate::{
    context::{
        deadline,
        direct_response::{CallFuture, as_from_wire},
        origin::Origin,
    },
    host::{
        admission::{AdmissionRequest, WholeRequest},
        execution::Execution,
        fair_queue::Claim,
        local::Local,
    },
    observe::{recorder::CallLocation, stats::Locality},
};

type AnyMessage = Box<dyn Any + Send>;

pub(super) fn erase<T: Send + 'static>(message: T) -> AnyMessage {
    Box::new(message)
}

pub(super) fn restore<T: 'static>(message: AnyMessage) -> T {
    *message.downcast().expect("a call returns the message of its own method")
}

/// Counts a call that is dropped before it has left the queue.
struct QueueGuard<'c>(&'c HandleCall<'c>);

/// Counts a call that is dropped inside its module.
struct RunGuard<'c>(&'c HandleCall<'c>);

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.0.route.refused(self.0.path, Status::cancelled(""));
    }
}

impl Drop for RunGuard<'_> {
    fn drop(&mut self) {
        self.0.failed(Code::Cancelled);
    }
}

impl HandleCall<'_> {
    /// Admits the call as [`Local::admit`] does, and counts it if it is refused.
    pub(super) fn admit<'c: 'r, 'r>(
        &'c self,
        local: &'c Local,
        mut request: WholeRequest<'r>,
    ) -> BoxFuture<'r, Result<Option<Execution<'c>>, Status>> {
        self.step_out();
        Box::pin(async move {
            let location = CallLocation::new(self.observation.clone());
            let call = AdmissionRequest {
                locality: Locality::Direct,
                ..self.slot.admission(self.path, self.context, Origin::Here, Claim::default(), &location)
            };
            let guard = QueueGuard(self);
            let admitted = self.slot.admit(local, &call, &mut request).await;
            mem::forget(guard);
            match admitted {
                Ok(execution) => Ok(execution),
                Err(status) if location.is_here() => {
                    self.failed(status.code());
                    Err(status)
                }
                Err(status) => {
                    self.outcome(status.code());
                    Err(self.route.refused(self.path, status))
                }
            }
        })
    }

    /// Runs the call as [`Execution::run`] does, within its deadline, and counts it.
    pub(super) fn run<'c>(
        &'c self,
        mut execution: Execution<'c>,
        work: CallFuture<'static, AnyMessage>,
    ) -> CallFuture<'c, AnyMessage> {
        Box::pin(async move {
            let guard = RunGuard(self);
            let ended = deadline::within(self.deadline, pin!(execution.run(work))).await;
            mem::forget(guard);
            let result = ended.map_err(Status::from).and_then(|result| result.map_err(as_from_wire));
            if let Err(status) = &result {
                self.failed(status.code());
            }
            let mut response = result?;
            self.slot.shard().prepare_response(execution.pass.epoch(), &mut response, |_| None);
            self.outcome(Code::Ok);
            Ok(response)
        })
    }
}
