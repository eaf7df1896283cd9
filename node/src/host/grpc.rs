//! Serves an admitted gRPC request by the module's server, or from the answers that the instance keeps.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use outpost_proto::{text::with_causes, v1::Delivery};
use tonic::{Code, Status};

use super::{
    bulkhead::crossing::Crossing,
    dedupe::{Dedupe, EarlierTries, RunResult},
    execution::{Execution, Work},
    gate::Pass,
    local::GrpcService,
};
use crate::{
    BoxError,
    context::{
        caller::BaggageGuard,
        delivery,
        direct_response::as_from_wire,
        error::CallError,
        error_marks::is_committed,
        headers,
        message::{Reply, Request, Response},
        web,
    },
};

/// The call of a gRPC server.
struct GrpcWork<'a> {
    service: &'a Arc<dyn GrpcService>,
    request: Request,
}

impl<'a> Work<'a> for GrpcWork<'_> {
    type Outcome = Result<Response, BoxError>;

    fn begin(self) -> BoxFuture<'a, Self::Outcome> {
        self.service.call(self.request)
    }

    fn cross(self, crossing: Crossing) -> BoxFuture<'static, Result<Self::Outcome, CallError>> {
        let service = Arc::clone(self.service);
        let request = self.request;
        crossing.respond(async move { service.call(request).await })
    }
}

impl Execution<'_> {
    /// Serves a gRPC request. A call that the module has answered under the same id gets that answer, if its `delivery`
    /// asks for that. `hash` is the hash of the call's key, by which kept answers follow a split.
    ///
    /// # Errors
    /// The errors of [`Execution::run`], and those of the server itself.
    /// # Cancel safety
    /// Dropping the future ends the call, unless its answer is to be kept.
    pub(crate) async fn serve(
        &mut self,
        request: Request,
        delivery: Delivery,
        hash: Option<u16>,
    ) -> Result<Response, Status> {
        match &self.local.kept {
            Some(kept) if delivery == Delivery::Dedupe => Box::pin(self.deduplicate(kept, request, hash)).await,
            _ => self.respond(request).await,
        }
    }

    /// Runs the call in a task of the table of answers, unless the table knows the call.
    async fn deduplicate(
        &self,
        kept: &Arc<Dedupe>,
        mut request: Request,
        hash: Option<u16>,
    ) -> Result<Response, Status> {
        delivery::identify(request.headers_mut(), true)?;
        let earlier = match headers::take_repeat(request.headers_mut()) {
            None => EarlierTries::None,
            // A take-over has begun with other answers than the ones that the earlier try has left.
            Some(epoch) if epoch < self.shard.fence() => EarlierTries::Lost,
            Some(_) => EarlierTries::Remembered,
        };
        let (key, request) = kept.take_in(self.path, self.context.baggage, request).await?;
        let reply = kept.respond(key.with_hash(hash), earlier, || self.detached(request)).await?;
        self.shard.may_respond(&self.pass)?;
        Ok(reply.response())
    }

    /// Returns a run of the call that may outlast its caller.
    fn detached(&self, request: Request) -> impl Future<Output = RunResult> + use<> {
        let local = self.local.not_keeping();
        let shard = Arc::clone(self.shard);
        let path = self.path.to_owned();
        let pass = self.pass.again();
        let baggage = BaggageGuard::again(self.context.baggage);
        let context = self.context.started_by(baggage.as_ref().map(BaggageGuard::id));
        async move {
            let _baggage = baggage;
            // The table must keep the answer of each call that has had its effect, even if the lease is lost. Each caller
            // checks the lease for itself.
            let check = Pass::is_in_time;
            let mut execution = Execution { local: &local, shard: &shard, path: &path, context, pass, check };
            match execution.respond(request).await {
                Ok(response) => context.around(RunResult::read(response)).await,
                Err(status) => Reply::of(status).into(),
            }
        }
    }

    /// Has a request answered by a service of the instance.
    ///
    /// # Errors
    /// The errors of [`Execution::run`], and those of the service itself.
    /// # Cancel safety
    /// Dropping the future ends the call.
    pub(crate) async fn call(&mut self, service: &Arc<dyn GrpcService>, request: Request) -> Result<Response, Status> {
        let response = self.run(GrpcWork { service, request }).await?;
        // The client of a page may read slowly, or keep a socket for days. The budget is for the handlers that run.
        if web::is_method(self.path) {
            self.pass.leave_budget();
        }
        response.map_err(|error| match Status::try_from_error(error) {
            Ok(status) => as_from_wire(status),
            Err(error) => CallError::Service { module: self.shard.name.clone(), error: with_causes(&*error) }.into(),
        })
    }

    async fn respond(&mut self, request: Request) -> Result<Response, Status> {
        let mut response = self.call(&self.local.wire, request).await?;
        // The module may hand on a status that it got from a call of its own, with a node's report on that call.
        if CallError::inside(&response).is_none() {
            headers::strip(response.headers_mut());
        }
        match response.extensions().get::<Status>() {
            Some(status) if is_committed(status) => headers::write_committed(response.headers_mut()),
            Some(status) if is_too_large(status) => {
                response.headers_mut().insert(Status::GRPC_STATUS, (Code::ResourceExhausted as i32).into());
            }
            _ => {}
        }
        Ok(response)
    }
}

/// Returns whether tonic has refused a message for its size. It says OUT_OF_RANGE, where the listeners and gRPC's own table
/// say RESOURCE_EXHAUSTED. Only the text tells that from a module's own error.
fn is_too_large(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().starts_with("Error, decoded message length too large")
}
