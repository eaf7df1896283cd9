//! Serves an admitted gRPC request by calling the module's server.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use outpost_core::BoxError;
use outpost_proto::text::with_causes;
use tonic::{Code, Status};

use super::{
    bulkhead::handoff::ThreadHandoff,
    execution::{Execution, Invocation},
    local::GrpcService,
};
use crate::{
    context::{
        direct_response::normalize_status,
        error::CallError,
        error_marks::is_committed,
        headers,
        message::{Request, Response, code_in},
    },
    web,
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

    /// Serves a gRPC request.
    ///
    /// # Errors
    /// Returns any error from [`Execution::run`] or from the server itself.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call.
    pub(crate) async fn serve(&mut self, request: Request) -> Result<Response, Status> {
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
