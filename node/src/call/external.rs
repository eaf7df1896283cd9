//! Sends a call to one server of an external module, on the fast path and on the general one.

mod response_body;

use http::{HeaderValue, StatusCode, header::VIA};
use outpost_proto::options::MethodDelivery;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{
    attempt::{AttemptResponse, Responder},
    outliers::Host,
    slot::Slot,
};
use crate::{
    context::{
        CallContext, deadline,
        error::CallError,
        headers,
        message::{Request, Response, code_in},
    },
    link::{
        SendError,
        external::{Upstream, subchannel::Subchannel},
        outgoing_stream,
    },
    observe::{observation::Place, recorder::CallLocation, stats::Locality},
};
use response_body::ResponseLimit;

/// A call to an external module.
#[derive(Clone, Copy)]
pub(super) struct ExternalCall<'a> {
    pub(super) slot: &'a Slot,
    pub(super) upstream: &'a Upstream,
    pub(super) method: MethodDelivery,
    pub(super) context: CallContext,
    pub(super) location: &'a CallLocation,
}

/// The result of an attempt at one server, unless the call has failed.
pub(super) enum ServerOutcome {
    /// The head of the response has arrived.
    Responded(AttemptResponse),
    /// The server has not run the call, so another one may.
    NotTaken { reason: String },
}

impl ExternalCall<'_> {
    /// Sends the request to a server that was chosen from `among`.
    ///
    /// # Errors
    /// The call is in a loop, a layer has refused it, or its answer is lost or not valid.
    /// # Cancel safety
    /// Dropping the future ends the call at the server.
    pub(super) async fn send(
        &self,
        subchannel: &Subchannel,
        among: usize,
        mut request: Request,
    ) -> Result<ServerOutcome, Status> {
        let Self { slot, upstream, method, .. } = *self;
        self.prepare(&mut request)?;
        let sent = match method.single_request {
            true => subchannel.send(request).await,
            // The future is boxed, so that other calls do not carry its size.
            false => Box::pin(outgoing_stream::send(request, |request| subchannel.send(request))).await,
        };
        let from = Responder::External(subchannel.server);
        match sent {
            Ok(response) => {
                let limit = ResponseLimit { module: slot.module().clone(), max: upstream.max_message };
                let response = limit.apply(self.as_module(response)?, method.unary)?;
                Ok(ServerOutcome::Responded(AttemptResponse { from: Some(from), ..AttemptResponse::of(response) }))
            }
            Err(SendError::Broken(error)) => {
                // A stream of requests also breaks by a fault of its client.
                if method.single_request {
                    slot.facts().outliers.note(
                        slot.module(),
                        || Host::Server(subchannel.server),
                        Code::Unavailable,
                        among,
                    );
                }
                Err(from.broken(slot, error).into())
            }
            Err(not_run) => Ok(ServerOutcome::NotTaken { reason: not_run.reason() }),
        }
    }

    /// Gives a request the headers with which it leaves the program.
    fn prepare(&self, request: &mut Request) -> Result<(), Status> {
        let Self { slot, upstream, context, location, .. } = *self;
        if request.headers().get_all(VIA).iter().any(|via| via == upstream.via) {
            return Err(CallError::RoutingLoop { module: slot.module().clone() }.into());
        }
        request.headers_mut().append(VIA, upstream.via.clone());
        let place = Place { route: "external", ..slot.shard().place(Locality::Remote) };
        location.elsewhere(place);
        // The application's layers guard a module wherever it is.
        if let Some(observation) = &location.observation {
            let extensions = std::mem::take(request.extensions_mut());
            observation.serve(place, context, request.headers_mut(), extensions)?;
        }
        if let Some(deadline) = context.deadline {
            deadline::write(deadline, request.headers_mut());
        }
        // The node would only have to decompress the answer.
        request.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
        Ok(())
    }

    /// Returns the answer of a server as a module would give it.
    fn as_module(&self, mut response: Response) -> Result<Response, CallError> {
        let code = code_in(response.headers());
        // The timer of a tonic server may be quicker than this node's, and reports CANCELLED.
        if code == Some(Code::Cancelled)
            && let Some(deadline) = self.context.deadline
            && deadline <= Instant::now() + std::time::Duration::from_millis(1)
        {
            return Err(CallError::DeadlineExceeded);
        }
        if code.is_none() && response.status() != StatusCode::OK {
            // The answer is a proxy's. gRPC's "HTTP to gRPC Status Code Mapping" has the codes.
            let code = match response.status().as_u16() {
                400 => Code::Internal,
                401 => Code::Unauthenticated,
                403 => Code::PermissionDenied,
                404 => Code::Unimplemented,
                429 | 502..=504 => Code::Unavailable,
                _ => Code::Unknown,
            };
            return Ok(Status::new(
                code,
                format!("module `{}` answered with HTTP {}", self.slot.module(), response.status()),
            )
            .into_http());
        }
        headers::strip(response.headers_mut());
        Ok(response)
    }
}
