//! The fast path of a call between nodes: from a handle on one node to a module's trait on another, without an HTTP
//! request, a tonic client or a tonic server in between. A client's call that a node forwards takes the fast path from
//! where its request is read.
//!
//! ```text
//! handle ─ message ─▶ frame ─▶ shared stream ═══▶ admit, run ─ message ─▶ the service trait's method
//!    ▲                                                                      │
//!    └──────────── message ◀─ frame ◀═══════════════════════════════════════┘
//! ```
//! The fast path makes the first attempt of a unary call that fits a [`Lane`], and whose module is where this node expects it. The general
//! path, [`IncomingCall::serve`](super::incoming::IncomingCall::serve), takes over from each result but a message: it
//! reads a longer answer, looks for the module, or repeats the call. This file is the calling end, and [`serving`] the
//! other. A request of HTTP whose module is on this node takes the same short cut: [`here`] for a call, and [`page`] for a
//! request to a web module. So does a call of an [`external`] module.

mod external;
pub(crate) mod here;
pub(crate) mod page;
pub(crate) mod serving;
#[cfg(test)]
mod tests;

use std::{mem, sync::Arc};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, uri::PathAndQuery};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use outpost_proto::{
    cluster::v1::{MuxCall, mux_reply::Trailers},
    id::Epoch,
    options::MethodDelivery,
    v1::Delivery,
};
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};

use super::{
    attempt::{Attempt, Responder, Retry},
    balance::{Choice, Hosts},
    dispatch::remote_response,
    outliers::Host,
    slot::Slot,
    target::Target,
    unreached::InTransit,
};
use crate::{
    context::{
        CallContext,
        arrival::Arrival,
        message::{PREFIX, Request, message_of},
        requester::Requester,
    },
    executor::StreamPlace,
    link::{
        Link, MuxResponse, SendError,
        frame::{self, EncodedCall, RequestBody},
        lane::Lane,
    },
    machine::probes,
    observe::{recorder::CallLocation, stats::Locality},
};

/// The result of an attempt that has sent nothing.
pub(super) const NOT_SENT: Attempt = Attempt::NotRun(Retry::AtOnce);

/// The host for the first attempt of a call that begins at this node.
pub(crate) struct FastPath<'a> {
    slot: &'a Slot,
    /// The epoch of the assignment that names the host.
    epoch: Epoch,
    link: &'a Arc<Link>,
    /// The number of hosts that the link was chosen from.
    among: usize,
    pub(super) delivery: Delivery,
    context: CallContext,
}

/// Returns the place in which a client's call begins. The task of its connection costs less for a call that is only
/// forwarded, and for one that is answered at once.
pub(crate) fn first_place(slot: &Slot, path: &str, method: MethodDelivery) -> StreamPlace {
    match &**slot.target() {
        Target::Hosts(hosts) if takes_fast_path(hosts, method) => StreamPlace::WithConnection,
        // The call moves on if its shard turns out to be here.
        Target::Split if is_direct(method) => StreamPlace::WithConnection,
        Target::Local(_) if slot.service.inline_tracker(path).is_some_and(|method| method.runs_inline()) => {
            StreamPlace::Aside
        }
        _ => StreamPlace::OwnTask,
    }
}

/// Returns whether a method can be called without its tonic server. Only the general path reaches the answers that an
/// instance keeps.
pub(super) fn is_direct(method: MethodDelivery) -> bool {
    method.unary && method.delivery != Delivery::Dedupe
}

/// Returns whether calls of a method may take the fast path. If one of the hosts is this node, the general path chooses
/// the host: to choose twice would favour the others.
fn takes_fast_path(hosts: &Hosts, method: MethodDelivery) -> bool {
    hosts.here.is_none() && is_direct(method)
}

impl<'a> FastPath<'a> {
    /// Chooses the host, if calls of the method may take the fast path.
    pub(crate) fn to(slot: &'a Slot, hosts: &'a Hosts, method: MethodDelivery, context: CallContext) -> Option<Self> {
        if !takes_fast_path(hosts, method) {
            return None;
        }
        match hosts.choose(&[], &slot.facts().outliers) {
            Choice::There(link) => {
                Some(Self { slot, epoch: hosts.epoch, link, among: hosts.count(), delivery: method.delivery, context })
            }
            Choice::Here(_) | Choice::Nowhere => None,
        }
    }

    /// Sends the message of a handle.
    ///
    /// # Errors
    /// The module may have run, or its answer does not count.
    /// # Cancel safety
    /// Dropping the future ends the call at the peer.
    pub(crate) async fn call(
        &self,
        path: &'static str,
        request: &tonic::Request<impl Message>,
        location: &CallLocation,
    ) -> Result<Attempt, Status> {
        let fields = request.metadata().as_ref();
        if request.get_ref().encoded_len() > Lane::Bulk.max_size() - PREFIX || !frame::fits(fields) {
            return Ok(NOT_SENT);
        }
        let call = EncodedCall::with(
            request.get_ref(),
            &self.head(Bytes::from_static(path.as_bytes()), fields, Requester::default()),
        );
        self.ask(call, Requester::default(), location).await
    }

    /// Forwards a request. Leaves the request whole, unless the answer is a message.
    ///
    /// # Errors
    /// The errors of [`FastPath::call`], and a request that breaks off.
    /// # Cancel safety
    /// Dropping the future ends the call at the peer, and loses the body of the request.
    pub(crate) async fn forward(
        &self,
        request: &mut Request,
        requester: Requester,
        location: &CallLocation,
    ) -> Result<Attempt, Status> {
        if !frame::fits(request.headers()) {
            return Ok(NOT_SENT);
        }
        let body = match frame::request_body(mem::take(request.body_mut()), Lane::Bulk).await {
            Ok(RequestBody::Whole(body)) => body,
            Ok(RequestBody::Larger(body)) => {
                *request.body_mut() = body;
                return Ok(NOT_SENT);
            }
            Err(status) => {
                // A repeat must not take the empty rest for the whole request.
                let broken = stream::iter([Err::<Frame<Bytes>, _>(status.clone())]);
                *request.body_mut() = Body::new(StreamBody::new(broken));
                return Err(status);
            }
        };
        let call = {
            let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
            let head = self.head(Bytes::copy_from_slice(path.as_bytes()), request.headers(), requester);
            EncodedCall::new(&MuxCall { body: body.clone(), ..head })
        };
        let attempt = self.ask(call, requester, location).await;
        if !matches!(attempt, Ok(Attempt::Message(..))) {
            *request.body_mut() = Body::new(Full::new(body));
        }
        attempt
    }

    /// Returns the call without its body.
    fn head(&self, path: Bytes, fields: &HeaderMap, requester: Requester) -> MuxCall {
        let way = Arrival { requester, ..Arrival::default() }.next(self.epoch, &self.context);
        probes::hops(self.slot.module(), &self.link.node, probes::Leg::default(), way.leg(), fields);
        let left = self.context.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        MuxCall { path, fields: frame::fields(fields), head: Some(frame::head(way, left)), ..MuxCall::default() }
    }

    /// Returns the error for a response that breaks off, or is malformed.
    fn broken(&self, error: impl ToString) -> Status {
        Responder::Node(Arc::clone(self.link), Some(self.epoch)).broken(self.slot, error.to_string()).into()
    }

    /// Sends a call to the host, and waits for the answer.
    async fn ask(&self, call: EncodedCall, requester: Requester, location: &CallLocation) -> Result<Attempt, Status> {
        let Self { slot, epoch, link, among, .. } = *self;
        location.elsewhere(slot.shard().place(Locality::Remote));
        let in_transit = InTransit::new(slot, link);
        let sent = link.call(&slot.facts().name, call).await;
        in_transit.end();
        let response = match sent {
            Some(Ok(MuxResponse::Reply(mux_reply))) => {
                if let (Some(Trailers::Ok(_)), Some(owner)) = (&mux_reply.trailers, &mux_reply.owner)
                    && message_of(&mux_reply.body).is_some()
                {
                    slot.shard().fence_off(Epoch(owner.fence));
                    remote_response::fenced(slot, Some(Epoch(owner.epoch)))?;
                    probes::passes(slot.module(), Epoch(owner.epoch), Some(&link.node), Some(&mux_reply.body));
                    let fields = frame::headers(mux_reply.headers).map_err(|malformed| self.broken(malformed))?;
                    slot.facts().outliers.note(slot.module(), || Host::Node(link.node.clone()), Code::Ok, among);
                    return Ok(Attempt::Message(fields, mux_reply.body));
                }
                frame::response(mux_reply).map_err(|malformed| self.broken(malformed))?
            }
            Some(Ok(MuxResponse::Fetched(response))) => response,
            None | Some(Err(SendError::NotSent(..) | SendError::NotRun(_))) => {
                return Ok(Attempt::NotRun(Retry::AtOnce));
            }
            Some(Err(SendError::Broken(error))) => return Err(self.broken(error)),
        };
        Ok(remote_response::judge(slot, link, epoch, 0, response)?.judged(slot, among, requester))
    }
}
