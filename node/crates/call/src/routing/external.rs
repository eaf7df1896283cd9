//! Sends a call to a single server of an external module. Used by both the fast path and the general path.

mod response_body;

use http::{HeaderValue, StatusCode, header::VIA};
use outpost_proto::options::MethodDelivery;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{
    attempt::{AttemptResponse, Responder},
    outliers::HostId,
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
    observe::{observation::ServingLocation, recorder::CallLocation, stats::Locality},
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

/// The result of sending a call to an external server, which either responds or does not accept the call.
pub(super) enum ServerOutcome {
    /// The response headers were received.
    Responded(AttemptResponse),
    /// The server did not execute the call, so it is safe to try another server.
    NotAccepted { reason: String },
}

impl ExternalCall<'_> {
    /// Sends the request to the server behind `subchannel`, which was selected from `host_count` candidates.
    ///
    /// # Errors
    ///
    /// Returns an error if a routing loop is detected, a layer rejects the call, or the response is lost or invalid.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call on the server.
    pub(super) async fn send(
        &self,
        subchannel: &Subchannel,
        host_count: usize,
        mut request: Request,
    ) -> Result<ServerOutcome, Status> {
        let Self { slot, upstream, method, .. } = *self;
        self.prepare(&mut request)?;
        let sent = match method.single_request {
            true => subchannel.send(request).await,
            // Boxed so that this branch doesn't increase the size of the future for other calls.
            false => Box::pin(outgoing_stream::send(request, |request| subchannel.send(request))).await,
        };
        let from = Responder::External(subchannel.server);
        match sent {
            Ok(response) => {
                let limit = ResponseLimit { module: slot.module().clone(), max: upstream.max_message };
                let response = limit.apply(self.normalize_response(response)?, method.unary)?;
                Ok(ServerOutcome::Responded(AttemptResponse { from: Some(from), ..AttemptResponse::of(response) }))
            }
            Err(SendError::Broken(error)) => {
                // A streaming request can also fail because of the client, so don't hold that against the server.
                if method.single_request {
                    slot.module_info().outliers.note(
                        slot.module(),
                        || HostId::Server(subchannel.server),
                        Code::Unavailable,
                        host_count,
                    );
                }
                Err(from.connection_lost(slot, error).into())
            }
            Err(not_run) => Ok(ServerOutcome::NotAccepted { reason: not_run.reason() }),
        }
    }

    /// Checks for routing loops, runs the application's layers, and adds the headers for an outbound request.
    fn prepare(&self, request: &mut Request) -> Result<(), Status> {
        let Self { slot, upstream, context, location, .. } = *self;
        if request.headers().get_all(VIA).iter().any(|via| via == upstream.via) {
            return Err(CallError::RoutingLoop { module: slot.module().clone() }.into());
        }
        request.headers_mut().append(VIA, upstream.via.clone());
        let place = ServingLocation { route: "external", ..slot.shard().place(Locality::Remote) };
        location.elsewhere(place);
        // The application's layers apply to a module even when it runs externally.
        if let Some(observation) = &location.observation {
            let extensions = std::mem::take(request.extensions_mut());
            observation.serve(place, context, request.headers_mut(), extensions)?;
        }
        if let Some(deadline) = context.deadline {
            deadline::write(deadline, request.headers_mut());
        }
        // Opt out of compression, since we would have to decompress the response anyway.
        request.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
        Ok(())
    }

    /// Normalizes a server's response so that it looks like a response from a regular module.
    fn normalize_response(&self, mut response: Response) -> Result<Response, CallError> {
        let code = code_in(response.headers());
        // A tonic server reports an expired deadline as CANCELLED, and its timer may fire just before ours.
        if code == Some(Code::Cancelled)
            && let Some(deadline) = self.context.deadline
            && deadline <= Instant::now() + std::time::Duration::from_millis(1)
        {
            return Err(CallError::DeadlineExceeded);
        }
        if code.is_none() && response.status() != StatusCode::OK {
            // This is a plain HTTP error from a proxy. Translate it according to the "HTTP to gRPC Status Code Mapping"
            // in the gRPC docs.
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
                format!("module `{}` returned HTTP status {}", self.slot.module(), response.status()),
            )
            .into_http());
        }
        headers::strip(response.headers_mut());
        Ok(response)
    }
}
