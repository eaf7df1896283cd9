//! Serves an admitted gRPC request, either by calling the module's server or from the instance's dedupe cache.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use outpost_proto::{shard::Key, text::with_causes, v1::Delivery};
use tonic::{Code, Status};

use super::{
    bulkhead::handoff::ThreadHandoff,
    dedupe::{Dedupe, DedupeOutcome, PriorAttempts},
    execution::{Execution, Invocation},
    gate::GateGuard,
    local::GrpcService,
};
use crate::{
    BoxError,
    context::{
        caller::BaggageGuard,
        delivery,
        direct_response::normalize_status,
        error::CallError,
        error_marks::is_committed,
        headers,
        message::{Reply, Request, Response, code_in},
        web,
    },
};

/// A request together with the gRPC server that will handle it.
struct GrpcInvocation<'a> {
    service: &'a Arc<dyn GrpcService>,
    request: Request,
}

impl<'a> Invocation<'a> for GrpcInvocation<'_> {
    type Outcome = Result<Response, BoxError>;

    fn begin(self) -> BoxFuture<'a, Self::Outcome> {
        self.service.call(self.request)
    }

    fn hand_off(self, handoff: ThreadHandoff) -> BoxFuture<'static, Result<Self::Outcome, CallError>> {
        let service = Arc::clone(self.service);
        let request = self.request;
        handoff.respond(async move { service.call(request).await })
    }
}

impl Execution<'_> {
    /// Serves a gRPC request.
    ///
    /// If `delivery` enables deduplication and the module has already responded to a call with the same ID, the cached
    /// response is returned. `hash` is the hash of the call's key, which determines the shard that inherits the cached
    /// response after a split. `read_key` extracts that key from the encoded message.
    ///
    /// # Errors
    /// Returns any error from [`Execution::run`] or from the server itself.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call, unless the call is deduplicated.
    pub(crate) async fn serve(
        &mut self,
        request: Request,
        delivery: Delivery,
        hash: Option<u16>,
        read_key: impl FnOnce(&[u8]) -> Option<Key>,
    ) -> Result<Response, Status> {
        match &self.local.dedupe {
            Some(dedupe) if delivery == Delivery::Dedupe => {
                Box::pin(self.deduplicate(dedupe, request, hash, read_key)).await
            }
            _ => self.respond(request).await,
        }
    }

    /// Runs the call in a task owned by the dedupe table, unless it is already running or has a cached response.
    async fn deduplicate(
        &self,
        dedupe: &Arc<Dedupe>,
        mut request: Request,
        hash: Option<u16>,
        read_key: impl FnOnce(&[u8]) -> Option<Key>,
    ) -> Result<Response, Status> {
        delivery::ensure_call_id(request.headers_mut(), true)?;
        let earlier = match headers::take_retry_marker(request.headers_mut()) {
            None => PriorAttempts::None,
            // A failover happened after the earlier attempt, so its response may be missing from this instance's cache.
            Some(epoch) if epoch < self.shard.fence() => PriorAttempts::Lost,
            Some(_) => PriorAttempts::Remembered,
        };
        let (key, request) = dedupe.buffer_request(self.path, self.context.baggage, request, read_key).await?;
        let reply = dedupe.respond(key.with_hash(hash), earlier, || self.detached(request)).await?;
        // A cached response must not be returned after the lease was lost either, so check for every caller.
        self.shard.may_respond(&self.pass)?;
        Ok(reply.response())
    }

    /// Returns a future that runs the call independently of its caller.
    fn detached(&self, request: Request) -> impl Future<Output = DedupeOutcome> + use<> {
        let local = self.local.without_dedupe();
        let shard = Arc::clone(self.shard);
        let path = self.path.to_owned();
        let is_delivery = self.is_delivery;
        let pass = self.pass.again();
        let baggage = BaggageGuard::again(self.context.baggage);
        let context = self.context.with_baggage(baggage.as_ref().map(BaggageGuard::id));
        async move {
            let _baggage = baggage;
            // The response must be cached whenever the call took effect, even if the lease was lost in the meantime.
            // Each caller checks the lease separately before returning the response.
            let check = GateGuard::check_not_cancelled;
            let mut execution =
                Execution { local: &local, shard: &shard, path: &path, context, pass, check, is_delivery };
            match execution.respond(request).await {
                Ok(response) => context.around(DedupeOutcome::read(response)).await,
                Err(status) => Reply::of(status).into(),
            }
        }
    }

    /// Sends a request to one of the instance's services.
    ///
    /// # Errors
    /// Returns any error from [`Execution::run`] or from the service itself.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call.
    pub(crate) async fn call(&mut self, service: &Arc<dyn GrpcService>, request: Request) -> Result<Response, Status> {
        let response = self.run(GrpcInvocation { service, request }).await?;
        // The budget limits running handlers. A web client may read slowly or keep a WebSocket open for days, so
        // release the permit as soon as the handler returns.
        if web::is_method(self.path) {
            self.pass.release_permit();
        }
        response.map_err(|error| match Status::try_from_error(error) {
            Ok(status) => normalize_status(status),
            Err(error) => CallError::Service { module: self.shard.name.clone(), error: with_causes(&*error) }.into(),
        })
    }

    async fn respond(&mut self, request: Request) -> Result<Response, Status> {
        let mut response = self.call(&self.local.wire, request).await?;
        // The module may have propagated a status from a nested call. Strip Outpost's headers, since they describe that
        // call rather than this one.
        if CallError::inside(&response).is_none() {
            let code = code_in(response.headers()).unwrap_or(Code::Ok);
            headers::strip_status(response.headers_mut(), code);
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

/// Returns `true` if tonic rejected a message for being too large.
///
/// tonic reports this as `OUT_OF_RANGE`, whereas the ingress and the gRPC specification use `RESOURCE_EXHAUSTED`. The
/// message text is the only way to distinguish it from an error returned by the module.
fn is_too_large(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().starts_with("Error, decoded message length too large")
}
