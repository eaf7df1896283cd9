//! The fast path for unary calls between nodes.
//!
//! The fast path connects a handle on one node directly to a module's trait on another, bypassing HTTP requests and the
//! tonic client and server. Client calls that a node forwards also use it once their request has been read.
//!
//! ```text
//! handle ─ message ─▶ frame ─▶ shared stream ═══▶ admit, run ─ message ─▶ the service trait's method
//!    ▲                                                                      │
//!    └──────────── message ◀─ frame ◀═══════════════════════════════════════┘
//! ```
//!
//! The fast path makes only the first attempt of a unary call, and only if the call fits in a [`Lane`] and the module
//! is where this node expects it to be. If the attempt yields anything other than a single message, the general path
//! ([`IncomingCall::serve`](super::incoming::IncomingCall::serve)) takes over to read a larger response, locate the
//! module, or retry the call.
//!
//! This module implements the calling side, and [`serving`] implements the receiving side. Similar shortcuts exist for
//! HTTP requests to a local module (`here`), requests to a local web module ([`page`]), and calls to an `external`
//! module.

mod external;
pub(crate) mod here;
pub mod page;
pub mod serving;

use std::{mem, sync::Arc};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, uri::PathAndQuery};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use outpost_core::machine::probes;
use outpost_proto::{
    cluster::v1::{MuxCall, mux_reply::Trailers},
    id::Epoch,
    options::MethodDelivery,
};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};

use super::{
    attempt::{Attempt, Responder, RetryWhen},
    balance::{HostChoice, HostSet},
    dispatch::remote_response,
    outliers::HostId,
    silent_host,
    slot::Slot,
    target::SlotTarget,
    unreached::InTransit,
};
use crate::{
    context::{
        CallContext,
        arrival::ForwardedContext,
        message::{AnyMessage, PREFIX, Request, message_of},
        requester::Requester,
    },
    executor::StreamPlacement,
    link::{
        Link, MuxResponse, SendError,
        frame::{self, EncodedCall, RequestBody},
        lane::Lane,
    },
    observe::{recorder::CallLocation, stats::Locality},
};

/// The result returned when a call attempt ends before the request is sent.
pub(super) const NOT_SENT: Attempt = Attempt::NotRun(RetryWhen::Immediately);

/// A fast-path route to the host selected for a call that originates on this node.
pub(crate) struct FastPath<'a> {
    slot: &'a Slot,
    /// Epoch of the assignment from which the host was selected.
    epoch: Epoch,
    link: &'a Arc<Link>,
    /// Number of hosts that the link was selected from.
    host_count: usize,
    pub(super) idempotent: bool,
    context: CallContext,
}

/// Decides which task should start running a call from a client.
///
/// Using the connection's task is cheaper than spawning a new one if the call is only forwarded or completes
/// immediately.
pub fn initial_placement(slot: &Slot, path: &str, method: MethodDelivery) -> StreamPlacement {
    match &**slot.target() {
        SlotTarget::HostSet(hosts) if takes_fast_path(hosts, method) => StreamPlacement::WithConnection,
        // We don't know the shard yet. If it turns out to be local, the call changes tasks at that point.
        SlotTarget::Split if method.unary => StreamPlacement::WithConnection,
        SlotTarget::Local(_) if slot.service.inline_tracker(path).is_some_and(|method| method.runs_inline()) => {
            StreamPlacement::Inline
        }
        _ => StreamPlacement::OwnTask,
    }
}

/// Returns `true` if calls to the method are eligible for the fast path.
///
/// If this node is one of the hosts, host selection is left to the general path. Selecting a host twice would bias the
/// choice toward the remote hosts.
fn takes_fast_path(hosts: &HostSet, method: MethodDelivery) -> bool {
    hosts.here.is_none() && method.unary
}

impl<'a> FastPath<'a> {
    /// Selects a host, or returns `None` if the call is not eligible for the fast path.
    pub(crate) fn to(slot: &'a Slot, hosts: &'a HostSet, method: MethodDelivery, context: CallContext) -> Option<Self> {
        if !takes_fast_path(hosts, method) {
            return None;
        }
        match hosts.choose(&[], &slot.module_info().outliers) {
            HostChoice::Remote(link) if silent_host::needs_ping(slot, link, method.idempotent) => None,
            HostChoice::Remote(link) => Some(Self {
                slot,
                epoch: hosts.epoch,
                link,
                host_count: hosts.count(),
                idempotent: method.idempotent,
                context,
            }),
            HostChoice::Local(_) | HostChoice::Exhausted => None,
        }
    }

    /// Sends a request from a handle.
    ///
    /// # Errors
    ///
    /// Returns an error if the response is lost or comes from an owner that has been fenced off. In both cases the
    /// module may have executed the call.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call on the peer.
    pub(crate) async fn call(
        &self,
        path: &'static str,
        request: &tonic::Request<Box<dyn AnyMessage>>,
        location: &CallLocation,
    ) -> Result<Attempt, Status> {
        let fields = request.metadata().as_ref();
        if request.get_ref().size() > Lane::Bulk.max_size() - PREFIX || !frame::fits(fields) {
            return Ok(NOT_SENT);
        }
        let call = EncodedCall::with(
            &**request.get_ref(),
            &self.head(Bytes::from_static(path.as_bytes()), fields, Requester::default()),
        );
        self.send_call(call, Requester::default(), location).await
    }

    /// Forwards an incoming request to the selected host.
    ///
    /// Unless the attempt returns a message, `request` is left intact so that the general path can send it again.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`FastPath::call`], and also fails if the request body cannot be read.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call on the peer, and the request body is lost.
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
                // Leave a failing body behind, so that a retry doesn't mistake an empty body for the complete request.
                let failing = stream::iter([Err::<Frame<Bytes>, _>(status.clone())]);
                *request.body_mut() = Body::new(StreamBody::new(failing));
                return Err(status);
            }
        };
        let call = {
            let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
            let head = self.head(Bytes::copy_from_slice(path.as_bytes()), request.headers(), requester);
            EncodedCall::new(&MuxCall { body: body.clone(), ..head })
        };
        let attempt = self.send_call(call, requester, location).await;
        if !matches!(attempt, Ok(Attempt::Message(..))) {
            *request.body_mut() = Body::new(Full::new(body));
        }
        attempt
    }

    /// Builds a `MuxCall` with an empty body.
    fn head(&self, path: Bytes, fields: &HeaderMap, requester: Requester) -> MuxCall {
        let next_hop = ForwardedContext { requester, ..ForwardedContext::default() }.next(self.epoch, &self.context);
        probes::hops(self.slot.module(), &self.link.node, probes::HopInfo::default(), next_hop.leg(), fields);
        let left = self.context.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        MuxCall { path, fields: frame::fields(fields), head: Some(frame::head(next_hop, left)), ..MuxCall::default() }
    }

    /// Returns the error for an interrupted or malformed response.
    fn connection_lost(&self, error: impl ToString) -> Status {
        Responder::Node(Arc::clone(self.link), Some(self.epoch)).connection_lost(self.slot, error.to_string()).into()
    }

    /// Sends a call to the host and waits for the response.
    async fn send_call(
        &self,
        call: EncodedCall,
        requester: Requester,
        location: &CallLocation,
    ) -> Result<Attempt, Status> {
        let Self { slot, epoch, link, host_count, .. } = *self;
        location.elsewhere(slot.shard().place(Locality::Remote));
        let in_transit = InTransit::new(slot, link);
        let sent = tokio::select! {
            biased;
            sent = link.call(&slot.module_info().name, call) => Ok(sent),
            error = silent_host::withdrawal(slot, link, epoch, self.idempotent) => Err(error),
        };
        in_transit.end();
        let response = match sent? {
            Some(Ok(MuxResponse::Reply(mux_reply))) => {
                // A successful reply with a single message is handled here, without building an HTTP response.
                if let (Some(Trailers::Ok(_)), Some(owner)) = (&mux_reply.trailers, &mux_reply.owner)
                    && message_of(&mux_reply.body).is_some()
                {
                    slot.shard().fence_off(Epoch(owner.fence));
                    remote_response::check_fence(slot, Some(Epoch(owner.epoch)))?;
                    probes::passes(slot.module(), Epoch(owner.epoch), Some(&link.node), Some(&mux_reply.body));
                    let fields =
                        frame::headers(mux_reply.headers).map_err(|malformed| self.connection_lost(malformed))?;
                    slot.module_info().outliers.note(
                        slot.module(),
                        || HostId::Node(link.node.clone()),
                        Code::Ok,
                        host_count,
                    );
                    return Ok(Attempt::Message(fields, mux_reply.body));
                }
                frame::response(mux_reply).map_err(|malformed| self.connection_lost(malformed))?
            }
            Some(Ok(MuxResponse::Fetched(response))) => response,
            None | Some(Err(SendError::NotSent(..) | SendError::NotRun(_))) => {
                return Ok(Attempt::NotRun(RetryWhen::Immediately));
            }
            Some(Err(SendError::Broken(error))) => return Err(self.connection_lost(error)),
        };
        Ok(remote_response::validate(slot, link, epoch, 0, response)?
            .with_outlier_detection(slot, host_count, requester))
    }
}
