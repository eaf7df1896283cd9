//! Takes a call to the threads of its module.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::executor::Executor;
use crate::{
    BoxError,
    context::{CallContext, caller::BaggageGuard, error::CallError, marks::Site, message::Response, web},
    host::{gate::Pass, shard::Shard},
};

/// A call on its way to the threads of its module.
pub(crate) struct Crossing {
    executor: Executor,
    site: Site,
    context: CallContext,
    /// Whether the call leaves the budget once its response begins.
    is_page: bool,
    guard: CrossingGuard,
}

/// Keeps a call inside the gate until its code has ended on the module's threads, even if the caller has gone.
struct CrossingGuard {
    shard: Arc<Shard>,
    pass: Pass,
    sent: Instant,
    deadline: Option<Instant>,
    _baggage: Option<BaggageGuard>,
}

impl Crossing {
    pub(crate) fn new(executor: &Executor, shard: &Arc<Shard>, path: &str, context: CallContext, pass: &Pass) -> Self {
        let baggage = BaggageGuard::again(context.baggage);
        let context = context.started_by(baggage.as_ref().map(BaggageGuard::id)).within(shard.module.call_path);
        let guard = CrossingGuard {
            shard: Arc::clone(shard),
            pass: pass.again(),
            sent: Instant::now(),
            deadline: context.deadline,
            _baggage: baggage,
        };
        Self {
            executor: executor.clone(),
            site: shard.module.site.at(path),
            context,
            is_page: web::is_method(path),
            guard,
        }
    }

    /// Runs a call whose answer is whole when `work` ends.
    pub(crate) fn run<T: Send + 'static>(
        self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, CallError>> {
        let Self { executor, site, context, guard, .. } = self;
        Box::pin(executor.run(site, context, async move {
            guard.arrive()?;
            Ok(work.await)
        }))
    }

    /// Runs a gRPC call, and the body of its response too.
    pub(crate) fn respond(
        self,
        work: impl Future<Output = Result<Response, BoxError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Result<Response, BoxError>, CallError>> {
        let Self { executor, site, context, is_page, mut guard } = self;
        // The error is either the service's own, or a refusal.
        let future = async move {
            guard.arrive().map_err(Err)?;
            let response = work.await.map_err(Ok)?;
            if is_page {
                guard.pass.leave_budget();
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

impl CrossingGuard {
    /// Checks whether the call should still begin, now that it has a thread.
    ///
    /// # Errors
    /// The call was cut off, the lease is lost, or the module's threads are overloaded.
    fn arrive(&self) -> Result<(), CallError> {
        self.shard.may_respond(&self.pass)?;
        self.shard.module.shed(&self.shard.name, self.sent, Instant::now(), self.deadline)
    }
}
