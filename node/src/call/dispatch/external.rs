//! Sends a call to a server of an external module.

use http::{HeaderValue, StatusCode, header::VIA};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{Dispatch, Search, external_body::AnswerLimit};
use crate::{
    call::{
        attempt::{Answer, Attempt, Responder, Retry},
        outliers::Host,
        target::External,
    },
    context::{
        deadline,
        error::CallError,
        headers,
        message::{Response, code_in},
    },
    link::{SendError, outgoing_stream},
    observe::{figures::Locality, observation::Place},
};

impl Dispatch<'_> {
    /// Tries each server that is up once.
    pub(super) async fn attempt_external(
        &self,
        external: &External,
        search: &mut Search<'_>,
    ) -> Result<Attempt, Status> {
        let External { upstream, limiter } = external;
        // A server may take another spelling for a method that the policy forbids.
        if !self.slot.service.deliveries.knows(self.path) {
            return Err(
                CallError::UnknownMethod { module: self.slot.module().clone(), path: self.path.to_owned() }.into()
            );
        }
        let outgoing = search.request.remember();
        let mut permit = None;
        if let Some(limiter) = limiter {
            let granted = self
                .slot
                .facts()
                .host
                .permit(limiter, self.claim(), self.context.deadline, |cx| outgoing.read_ahead(cx));
            permit = Some(granted.await?.used(self.method.unary));
        }
        let mut tried = Vec::new();
        let outliers = &self.slot.facts().outliers;
        let ejected = outliers.ejected();
        let among = upstream.count();
        while let Some(subchannel) = upstream.choose(&tried, |server| ejected.contains(&Host::Server(server))) {
            let mut request = self.take(search)?;
            if request.headers().get_all(VIA).iter().any(|via| via == upstream.via) {
                return Err(
                    CallError::Loop { module: self.slot.module().clone(), address: upstream.address.clone() }.into()
                );
            }
            request.headers_mut().append(VIA, upstream.via.clone());
            let place = Place { route: "external", ..self.slot.shard().place(Locality::Remote) };
            self.location.elsewhere(place);
            // The application's layers guard a module wherever it is.
            if let Some(observation) = &self.location.observation {
                let extensions = std::mem::take(request.extensions_mut());
                observation.serve(place, self.context, request.headers_mut(), extensions)?;
            }
            if let Some(deadline) = self.context.deadline {
                deadline::write(deadline, request.headers_mut());
            }
            let from = Responder::External(subchannel.server);
            // The node would only have to decompress the answer.
            request.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
            let sent = match self.method.single_request {
                true => subchannel.send(request).await,
                false => outgoing_stream::send(request, |request| subchannel.send(request)).await,
            };
            match sent {
                Ok(response) => {
                    let limit = AnswerLimit { module: self.slot.module().clone(), most: upstream.max_message };
                    let response = limit.apply(self.as_module(response)?, self.method.unary)?;
                    let answer = Answer { from: Some(from), ..Answer::of(response) };
                    return Ok(Attempt::Response(
                        answer.judged(self.slot, among, self.arrival.requester).holding((subchannel, permit)),
                    ));
                }
                Err(SendError::Broken(error)) => {
                    // A stream of requests also breaks by a fault of its client.
                    if self.method.single_request {
                        outliers.note(self.slot.module(), || Host::Server(subchannel.server), Code::Unavailable, among);
                    }
                    return Err(from.broken(self.slot, error).into());
                }
                // A request that was not sent has the token by now. The next try begins with the original.
                Err(not_run) => {
                    search.why = format!("{} did not take the call: {}", subchannel.server, not_run.reason()).into()
                }
            }
            tried.push(subchannel.server);
        }
        if tried.is_empty() {
            let problem = upstream.health().problem.unwrap_or_else(|| "no server has answered yet".to_owned());
            search.why = format!("it is external at {}; {problem}", upstream.address).into();
        }
        Ok(Attempt::NotRun(Retry::AfterPause))
    }

    /// Returns the answer of a server as a module would give it.
    fn as_module(&self, mut response: Response) -> Result<Response, CallError> {
        let code = code_in(response.headers());
        // The timer of a tonic server may be quicker than this node's, and reports CANCELLED.
        let is_late = |deadline| deadline <= Instant::now() + std::time::Duration::from_millis(1);
        if code == Some(Code::Cancelled) && self.context.deadline.is_some_and(is_late) {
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
