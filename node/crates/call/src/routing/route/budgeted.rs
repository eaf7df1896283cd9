//! Unary calls from a handle to a local module that has a budget.
//!
//! Messages are passed without encoding. The response type is erased so that this code is compiled only once instead of
//! once per method.

use std::{any::Any, mem, pin::pin};

use futures_util::future::BoxFuture;
use tonic::{Code, Status};

use super::HandleCall;
use crate::{
    context::{
        deadline,
        direct_response::{CallFuture, normalize_status},
        origin::CallOrigin,
    },
    host::{
        admission::{AdmissionRequest, BufferedRequest},
        execution::Execution,
        fair_queue::QueueClaim,
        local::Local,
    },
    observe::{recorder::CallLocation, stats::Locality},
};

type AnyMessage = Box<dyn Any + Send>;

pub(super) fn erase<T: Send + 'static>(message: T) -> AnyMessage {
    Box::new(message)
}

pub(super) fn restore<T: 'static>(message: AnyMessage) -> T {
    *message.downcast().expect("the response type always matches the method that was called")
}

/// Records the call as cancelled if it is dropped while queued.
struct QueueGuard<'c>(&'c HandleCall<'c>);

/// Records the call as cancelled if it is dropped while the module is running it.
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
    /// Admits the call using [`Local::admit`], recording any rejection in the metrics.
    pub(super) fn admit<'c: 'r, 'r>(
        &'c self,
        local: &'c Local,
        mut request: BufferedRequest<'r>,
    ) -> BoxFuture<'r, Result<Option<Execution<'c>>, Status>> {
        self.leave_uncounted();
        Box::pin(async move {
            let location = CallLocation::new(self.observation.clone());
            let call = AdmissionRequest {
                locality: Locality::Direct,
                ..self.slot.admission(self.path, self.context, CallOrigin::Here, QueueClaim::default(), &location)
            };
            let guard = QueueGuard(self);
            let admitted = self.slot.admit(local, &call, &mut request).await;
            // The wait was not cancelled, so disarm the guard.
            mem::forget(guard);
            match admitted {
                Ok(execution) => Ok(execution),
                // A call that the instance had already admitted counts as a failure of the module. Any other call was
                // rejected.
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

    /// Runs the call using [`Execution::run`], enforcing the deadline and recording the outcome.
    pub(super) fn run<'c>(
        &'c self,
        mut execution: Execution<'c>,
        work: CallFuture<'static, AnyMessage>,
    ) -> CallFuture<'c, AnyMessage> {
        Box::pin(async move {
            let guard = RunGuard(self);
            let ended = deadline::within(self.deadline, pin!(execution.run(work))).await;
            mem::forget(guard);
            let result = ended.map_err(Status::from).and_then(|result| result.map_err(normalize_status));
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
