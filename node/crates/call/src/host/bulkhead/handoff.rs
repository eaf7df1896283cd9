//! Hands a call off to its module's dedicated threads.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use outpost_core::BoxError;
use tokio::time::Instant;

use super::executor::Executor;
use crate::{
    context::{CallContext, caller::BaggageGuard, error::CallError, marks::PollSite, message::Response},
    host::{gate::GateGuard, shard::Shard},
    web,
};

/// A call that is about to be handed off to its module's dedicated threads.
pub(crate) struct ThreadHandoff {
    executor: Executor,
    site: PollSite,
    context: CallContext,
    /// Whether this is a web request, which releases its budget permit as soon as the response headers are ready.
    is_web_request: bool,
    guard: HandoffGuard,
}

/// Ensures that a call counts as in flight until it has finished on the module's threads, even if the caller was
/// dropped.
struct HandoffGuard {
    shard: Arc<Shard>,
    pass: GateGuard,
    queued_at: Instant,
    deadline: Option<Instant>,
    _baggage: Option<BaggageGuard>,
}

impl ThreadHandoff {
    pub(crate) fn new(
        executor: &Executor,
        shard: &Arc<Shard>,
        path: &str,
        context: CallContext,
        pass: &GateGuard,
    ) -> Self {
        let baggage = BaggageGuard::again(context.baggage);
        let context = context.with_baggage(baggage.as_ref().map(BaggageGuard::id)).within(shard.module.call_path);
        let guard = HandoffGuard {
            shard: Arc::clone(shard),
            pass: pass.again(),
            queued_at: Instant::now(),
            deadline: context.deadline,
            _baggage: baggage,
        };
        Self {
            executor: executor.clone(),
            site: shard.module.site.at(path),
            context,
            is_web_request: web::is_method(path),
            guard,
        }
    }

    /// Runs a call whose response is complete once `work` resolves.
    pub(crate) fn run<T: Send + 'static>(
        self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, CallError>> {
        let Self { executor, site, context, guard, .. } = self;
        Box::pin(executor.run(site, context, async move {
            guard.check_can_start()?;
            Ok(work.await)
        }))
    }

    /// Runs a gRPC call, including polling its response body.
    pub(crate) fn respond(
        self,
        work: impl Future<Output = Result<Response, BoxError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Result<Response, BoxError>, CallError>> {
        let Self { executor, site, context, is_web_request, mut guard } = self;
        // The error is `Ok` if it comes from the service, and `Err` if the call was rejected before it started.
        let future = async move {
            guard.check_can_start().map_err(Err)?;
            let response = work.await.map_err(Ok)?;
            if is_web_request {
                guard.pass.release_permit();
            }
            Ok::<_, Result<BoxError, CallError>>((response, guard))
        };
        Box::pin(async move {
            match executor.respond(site, context, future).await {
                Ok(response) => Ok(Ok(response)),
                Err(error) => error.map(Err),
            }
        })
    }
}

impl HandoffGuard {
    /// Checks that the call should still run, now that a thread has picked it up.
    ///
    /// # Errors
    /// Returns an error if the call was cancelled, the lease was lost, or the module's threads are overloaded.
    fn check_can_start(&self) -> Result<(), CallError> {
        self.shard.may_respond(&self.pass)?;
        self.shard.module.shed(&self.shard.name, self.queued_at, Instant::now(), self.deadline)
    }
}
