//! The fast path for unary calls to external modules.
//!
//! The request message is already in memory and the response is read in full, so neither needs a wrapper body for
//! replay or cancellation.

use bytes::Bytes;
use http::header;
use http_body_util::Full;
use tonic::{Code, Status, body::Body};

use super::NOT_SENT;
use crate::{
    context::{
        message::{Reply, Request, message_of},
        requester::Requester,
    },
    link::frame,
    routing::{
        attempt::{Attempt, AttemptResponse, Responder},
        external::{ExternalCall, ServerOutcome},
        outliers::HostId,
    },
};

impl ExternalCall<'_> {
    /// Makes the first attempt of a unary call to an external module that has no budget.
    ///
    /// Only the head of `request` is used. Its body is replaced with `message`.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`ExternalCall::send`], and also fails if the response is interrupted.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call on the server.
    pub(in crate::routing) async fn unary(
        self,
        request: Request,
        message: Bytes,
        requester: Requester,
    ) -> Result<Attempt, Status> {
        let Self { slot, upstream, .. } = self;
        let outliers = &slot.module_info().outliers;
        let ejected = outliers.ejected();
        let Some(subchannel) = upstream.choose(&[], |server| ejected.contains(&HostId::Server(server))) else {
            return Ok(NOT_SENT);
        };
        let host_count = upstream.count();
        let request = request.map(|_| Body::new(Full::new(message)));
        let ServerOutcome::Responded(AttemptResponse { response, from, .. }) =
            self.send(&subchannel, host_count, request).await?
        else {
            return Ok(NOT_SENT);
        };
        let reply = Reply::try_read(response).await;
        let mut reply = reply.map_err(|error| {
            Responder::External(subchannel.server).connection_lost(slot, error.message().to_owned())
        })?;
        // Anything other than one message with plain `OK` trailers needs a full response, which the general path
        // handles.
        if message_of(&reply.body).is_none() || !reply.trailers.as_ref().is_some_and(frame::is_ok) {
            let attempt_response = AttemptResponse { from, ..AttemptResponse::of(reply.into_response()) };
            return Ok(Attempt::Response(attempt_response.with_outlier_detection(slot, host_count, requester)));
        }
        outliers.note(slot.module(), || HostId::Server(subchannel.server), Code::Ok, host_count);
        reply.headers.remove(header::CONTENT_LENGTH);
        Ok(Attempt::Message(reply.headers, reply.body))
    }
}
