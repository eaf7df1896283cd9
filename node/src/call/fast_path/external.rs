//! Sends a unary call to an external module, and reads its whole answer.
//!
//! The message is in memory. So the request needs no body that remembers it, and its answer no body that watches over it.

use bytes::Bytes;
use http::header;
use http_body_util::Full;
use tonic::{Code, Status, body::Body};

use super::NOT_SENT;
use crate::{
    call::{
        attempt::{Attempt, AttemptResponse, Responder},
        external::{ExternalCall, ServerOutcome},
        outliers::Host,
    },
    context::{
        message::{Reply, Request, message_of},
        requester::Requester,
    },
    link::frame,
};

impl ExternalCall<'_> {
    /// Makes the first attempt of a call to a module that has no budget. `request` has the head of the call.
    ///
    /// # Errors
    /// The errors of [`ExternalCall::send`], and an answer that breaks off.
    /// # Cancel safety
    /// Dropping the future ends the call at the server.
    pub(in crate::call) async fn unary(
        self,
        request: Request,
        message: Bytes,
        requester: Requester,
    ) -> Result<Attempt, Status> {
        let Self { slot, upstream, .. } = self;
        let outliers = &slot.facts().outliers;
        let ejected = outliers.ejected();
        let Some(subchannel) = upstream.choose(&[], |server| ejected.contains(&Host::Server(server))) else {
            return Ok(NOT_SENT);
        };
        let among = upstream.count();
        let request = request.map(|_| Body::new(Full::new(message)));
        let ServerOutcome::Responded(AttemptResponse { response, from, .. }) =
            self.send(&subchannel, among, request).await?
        else {
            return Ok(NOT_SENT);
        };
        let reply = Reply::try_read(response).await;
        let mut reply =
            reply.map_err(|error| Responder::External(subchannel.server).broken(slot, error.message().to_owned()))?;
        if message_of(&reply.body).is_none() || !reply.trailers.as_ref().is_some_and(frame::is_ok) {
            let attempt_response = AttemptResponse { from, ..AttemptResponse::of(reply.into_response()) };
            return Ok(Attempt::Response(attempt_response.judged(slot, among, requester)));
        }
        outliers.note(slot.module(), || Host::Server(subchannel.server), Code::Ok, among);
        reply.headers.remove(header::CONTENT_LENGTH);
        Ok(Attempt::Message(reply.headers, reply.body))
    }
}
