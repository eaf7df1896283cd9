//! Sends a unary call to an external module, and reads its whole answer.
//!
//! The message is in memory. So the request needs no body that remembers it, and its answer no body that watches over it.

use bytes::Bytes;
use http::header;
use http_body_util::Full;
use outpost_proto::{options::MethodDelivery, v1::Delivery};
use tonic::{Code, Status, body::Body};

use super::NOT_SENT;
use crate::{
    call::{
        attempt::{Answer, Attempt, Responder},
        external::ExternalAttempt,
        outliers::Host,
        slot::Slot,
    },
    context::{
        CallContext,
        message::{Reply, Request, message_of},
        requester::Requester,
    },
    link::{external::Upstream, frame},
    observe::recorder::CallLocation,
};

/// The first attempt of a call of an external module that has no budget.
pub(crate) struct OutsideAttempt<'a> {
    pub(crate) slot: &'a Slot,
    pub(crate) upstream: &'a Upstream,
    pub(crate) method: MethodDelivery,
    pub(crate) context: CallContext,
    pub(crate) requester: Requester,
    pub(crate) location: &'a CallLocation,
}

impl OutsideAttempt<'_> {
    /// Sends `request`, which has the head of the call, with this message.
    ///
    /// # Errors
    /// The errors of [`ExternalAttempt::make`], and an answer that breaks off.
    /// # Cancel safety
    /// Dropping the future ends the call at the server.
    pub(crate) async fn make(self, request: Request, message: Bytes) -> Result<Attempt, Status> {
        let Self { slot, upstream, method, context, requester, location } = self;
        let outliers = &slot.facts().outliers;
        let ejected = outliers.ejected();
        let Some(subchannel) = upstream.choose(&[], |server| ejected.contains(&Host::Server(server))) else {
            return Ok(NOT_SENT);
        };
        let among = upstream.count();
        let attempt = ExternalAttempt { slot, upstream, subchannel: &subchannel, among, method, context, location };
        let Ok(Answer { response, from, .. }) = attempt.make(request.map(|_| Body::new(Full::new(message)))).await?
        else {
            return Ok(NOT_SENT);
        };
        let broken = |error: Status| Responder::External(subchannel.server).broken(slot, error.message().to_owned());
        let mut reply = Reply::try_read(response).await.map_err(broken)?;
        if message_of(&reply.body).is_none() || !reply.trailers.as_ref().is_some_and(frame::is_ok) {
            let answer = Answer { from, ..Answer::of(reply.into_response()) };
            return Ok(Attempt::Response(answer.judged(slot, among, requester)));
        }
        if method.delivery != Delivery::Once {
            slot.service.retries.answered();
        }
        outliers.note(slot.module(), || Host::Server(subchannel.server), Code::Ok, among);
        reply.headers.remove(header::CONTENT_LENGTH);
        Ok(Attempt::Message(reply.headers, reply.body))
    }
}
