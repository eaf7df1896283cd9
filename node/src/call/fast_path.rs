//! The fast path of a call between nodes: from a handle on one node to a module's trait on another, without an HTTP
//! request, a tonic client or a tonic server in between. A client's call that a node forwards takes the fast path from
//! where its request is read.
//!
//! ```text
//! handle ─ message ─▶ frame ─▶ shared stream ═══▶ gate ─ message ─▶ the service trait's method
//!    ▲                                                                      │
//!    └──────────── message ◀─ frame ◀═══════════════════════════════════════┘
//! ```
//! The fast path handles small unary calls to a module that is where this node expects it. All other calls fall back to
//! the general path, [`IncomingCall::serve`](crate::call::incoming::IncomingCall::serve), as if nothing had been tried. A tonic
//! client reads an answer that is more than a message.

use std::{mem, pin::pin, sync::Arc};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, uri::PathAndQuery};
use http_body_util::Full;
use outpost_proto::{
    cluster::v1::{MuxAnswer, MuxCall, MuxOwner, mux_answer::Trailers},
    id::Epoch,
    options::MethodDelivery,
    shard::AsKey as _,
    v1::Delivery,
};
use prost::Message;
use tokio::time::{Duration, Instant};
use tonic::{Code, Extensions, Request, Response, Status, body::Body, metadata::MetadataMap};

use super::{
    balance::{Choice, Hosts},
    dispatch::{
        remote_answer::{self, Told},
        response::{answered_elsewhere, answered_here},
    },
    shard::key_field::Lookup,
    slot::Slot,
    target::Target,
};
use crate::{
    context::{
        CallContext,
        arrival::Arrival,
        call_path::CallPath,
        caller::BaggageGuard,
        deadline,
        direct_answer::{as_from_wire, without_reserved},
        error::CallError,
        headers,
        message::{self, PREFIX, Reply, message_of},
        origin::Origin,
    },
    host::{encoded::EncodedService, execution, gate::Pass},
    link::{
        Link, MuxResponse, SendError,
        frame::{self, EncodedCall},
    },
    machine::probes,
    observe::{
        figures::Locality,
        observation::CallStart,
        recorder::{CallLocation, CallRecorder},
    },
};

// A name that is a constant is not parsed again for each call.
const TIMEOUT: HeaderName = HeaderName::from_static(deadline::HEADER);
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The result of a call on the fast path.
pub(crate) enum Tried<T> {
    Answered(Response<T>),
    /// The answer is more than a message.
    Other(message::Response),
    /// The module did not run. The call falls back to the general path.
    NotRun,
}

/// Makes a call at the host that the placement names.
///
/// # Errors
/// The module may have run, or its answer does not count.
/// # Cancel safety
/// Dropping the future ends the call at the peer.
pub(crate) async fn call<Req: Message, Res: Message + Default>(
    slot: &Arc<Slot>,
    path: &'static str,
    context: CallContext,
    hosts: &Hosts,
    request: &Request<Req>,
) -> Result<Tried<Res>, Status> {
    let Some(link) = host(hosts, slot.service.deliveries.of(path)) else { return Ok(Tried::NotRun) };
    let fields = request.metadata().as_ref();
    if request.get_ref().encoded_len() > frame::MAX_SIZE - PREFIX || !frame::fits(fields) {
        return Ok(Tried::NotRun);
    }
    let head = head(slot, Bytes::from_static(path.as_bytes()), context, hosts, link, fields);
    let call = EncodedCall::with(request.get_ref(), &head);
    Ok(match ask(slot, hosts, link, call).await? {
        Asked::Message(fields, body) => {
            // tonic's client gives the same status.
            let message = Res::decode(body.slice(PREFIX..)).map_err(|error| Status::internal(error.to_string()))?;
            Tried::Answered(Response::from_parts(MetadataMap::from_headers(fields), message, Extensions::default()))
        }
        Asked::Other(told, response) => {
            let path = PathAndQuery::from_static(path);
            Tried::Other(answered_elsewhere(slot, path, context, link, told, response))
        }
        Asked::NotRun => Tried::NotRun,
    })
}

/// The result of forwarding a request.
pub(crate) enum PassedOn {
    /// The answer is one message with code OK, and these header fields.
    Answered(HeaderMap, Bytes),
    /// Any other answer, and the host that gave it.
    Other(Arc<Link>, Told, message::Response),
    /// The module did not run. The request is whole, and falls back to the general path.
    NotRun,
}

/// Forwards a request to the host that the placement names. Takes the request's body, unless the module did not run.
///
/// # Errors
/// The errors of [`call`], and a request that breaks off.
/// # Cancel safety
/// Dropping the future ends the call at the peer.
pub(crate) async fn pass_on(
    slot: &Slot,
    context: CallContext,
    hosts: &Hosts,
    method: MethodDelivery,
    location: &CallLocation,
    request: &mut message::Request,
) -> Result<PassedOn, Status> {
    let Some(link) = host(hosts, method).filter(|_| frame::fits(request.headers())) else {
        return Ok(PassedOn::NotRun);
    };
    let body = match frame::small(mem::take(request.body_mut())).await? {
        frame::RequestBody::Whole(body) => body,
        frame::RequestBody::Larger(body) => {
            *request.body_mut() = body;
            return Ok(PassedOn::NotRun);
        }
    };
    location.elsewhere(slot.shard().place(Locality::Remote));
    let call = {
        let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        let head = head(slot, Bytes::copy_from_slice(path.as_bytes()), context, hosts, link, request.headers());
        EncodedCall::new(&MuxCall { body: body.clone(), ..head })
    };
    Ok(match ask(slot, hosts, link, call).await? {
        Asked::Message(fields, body) => PassedOn::Answered(fields, body),
        Asked::Other(told, response) => PassedOn::Other(Arc::clone(link), told, response),
        Asked::NotRun => {
            *request.body_mut() = Body::new(Full::new(body));
            PassedOn::NotRun
        }
    })
}

/// Returns whether calls of a method are forwarded on the fast path, as far as that is known before they are made.
pub(crate) fn passes_on(slot: &Slot, path: &str) -> bool {
    let method = slot.service.deliveries.of(path);
    matches!(&**slot.target(), Target::Hosts(hosts) if takes_fast_path(hosts, method))
}

/// Returns whether calls of a method may take the fast path. If one of the hosts is this node, the general path chooses
/// the host: to choose twice would favour the others.
fn takes_fast_path(hosts: &Hosts, method: MethodDelivery) -> bool {
    hosts.here.is_none() && method.unary && method.delivery == Delivery::Once
}

/// Returns the host that the placement names, if calls of the method may take the fast path.
fn host(hosts: &Hosts, method: MethodDelivery) -> Option<&Arc<Link>> {
    match takes_fast_path(hosts, method).then(|| hosts.choose(&[])) {
        Some(Choice::There(link)) => Some(link),
        _ => None,
    }
}

/// Returns a call that begins at this node, without its body.
fn head(slot: &Slot, path: Bytes, context: CallContext, hosts: &Hosts, link: &Link, fields: &HeaderMap) -> MuxCall {
    let way = Arrival::default().next(hosts.epoch, &context);
    probes::hops(slot.module(), &link.node, (0, 0), way.way(), fields);
    #[cfg(not(feature = "simulation"))]
    let _ = (slot, link);
    let left = context.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    MuxCall { path, fields: frame::fields(fields), head: Some(frame::head(way, left)), ..MuxCall::default() }
}

/// The answer of a host.
enum Asked {
    /// The answer is one message with code OK, and these header fields.
    Message(HeaderMap, Bytes),
    Other(Told, message::Response),
    NotRun,
}

/// Sends a call to a host, and waits for the answer.
async fn ask(slot: &Slot, hosts: &Hosts, link: &Link, call: EncodedCall) -> Result<Asked, Status> {
    let broken = |error: String| {
        let (module, node) = (slot.module().clone(), link.node.clone());
        Status::from(CallError::Broken { module, node, epoch: Some(hosts.epoch), error })
    };
    let mut response = match link.call(&slot.facts().name, call).await {
        Some(Ok(MuxResponse::Answer(answer))) => {
            if let (Some(Trailers::Ok(_)), Some(owner)) = (&answer.trailers, &answer.owner)
                && message_of(&answer.body).is_some()
            {
                slot.shard().fence_off(Epoch(owner.fence));
                remote_answer::fenced(slot, link, Some(Epoch(owner.epoch)))?;
                probes::passes(slot.module(), Epoch(owner.epoch), Some(&link.node), Some(&answer.body));
                let fields = frame::headers(answer.headers).map_err(|malformed| broken(malformed.to_string()))?;
                return Ok(Asked::Message(fields, answer.body));
            }
            frame::response(answer).map_err(|malformed| broken(malformed.to_string()))?
        }
        Some(Ok(MuxResponse::Fetched(response))) => response,
        None | Some(Err(SendError::NotSent(..) | SendError::NotRun(_))) => return Ok(Asked::NotRun),
        Some(Err(SendError::Broken(error))) => return Err(broken(error)),
    };
    let told = remote_answer::told(slot, link, hosts.epoch, 0, response.headers_mut())?;
    Ok(told.map_or(Asked::NotRun, |told| Asked::Other(told, response)))
}

/// The facts of a call that has come from another node.
pub(crate) struct MuxRequest {
    context: CallContext,
    held: Option<BaggageGuard>,
    fields: HeaderMap,
    message: Bytes,
}

impl MuxRequest {
    /// Reads a call. `None` if the call has to take the general path, which refuses a call that makes no sense.
    pub(crate) fn of(call: &MuxCall) -> Option<Self> {
        let (head, message) = (call.head.as_ref()?, message_of(&call.body)?);
        let fields = frame::headers(call.fields.clone()).ok()?;
        // The module's server refuses an encoding that it does not know, even if this message is not compressed.
        if fields.get(ENCODING).is_some_and(|encoding| encoding != "identity") {
            return None;
        }
        // `frame::call` leaves the deadline in this field.
        let timeout = fields.get(TIMEOUT).and_then(|timeout| deadline::of(Some(timeout.as_bytes()), None));
        let deadline =
            head.timeout_us.and_then(|left| Instant::now().checked_add(Duration::from_micros(left))).or(timeout);
        let depth = u8::try_from(head.depth).unwrap_or(u8::MAX);
        let call_path = CallPath::from_bits(head.chain_low, head.chain_high);
        let held = BaggageGuard::decode(&head.client, &head.entities);
        let context = CallContext::of_carried(depth, call_path, held.as_ref().map(BaggageGuard::id), deadline).ok()?;
        Some(Self { context, held, fields, message })
    }
}

/// Returns the slot of a call's shard, or `None` if only the general path can find it.
#[inline]
fn shard_of<'a>(slot: &'a Arc<Slot>, call: &MuxCall) -> Option<&'a Arc<Slot>> {
    let Some(router) = slot.router() else { return Some(slot) };
    let Lookup::Key(reader) = router.methods.get(str::from_utf8(&call.path).ok()?)? else { return None };
    // A compressed message gives no key or a wrong one, and takes the general path in both cases.
    Some(slot.shard_of(reader.read(call.body.get(PREFIX..)?).ok()?.key_hash()))
}

/// A call from another node, inside the gate of its module.
pub(crate) struct MuxExecution {
    slot: Arc<Slot>,
    service: Arc<dyn EncodedService>,
    pass: Pass,
    context: CallContext,
    /// The time at which the call was read, if it has a deadline.
    arrived: Option<Instant>,
    _held: Option<BaggageGuard>,
    id: u64,
    path: Bytes,
    fields: HeaderMap,
    message: Bytes,
}

impl MuxExecution {
    /// Admits a call. Gives the call back if it has to take the general path: the module is not here, say, or keeps its
    /// answers.
    pub(crate) fn enter(slot: &Arc<Slot>, method: MethodDelivery, call: MuxCall) -> Result<Self, MuxCall> {
        if !method.unary || method.delivery == Delivery::Dedupe {
            return Err(call);
        }
        let Some(slot) = shard_of(slot, &call) else { return Err(call) };
        let target = slot.target();
        // The node that sent the call has chosen among the hosts.
        let Some(local) = target.here() else { return Err(call) };
        let Some((service, most)) = local.carries() else { return Err(call) };
        let Some(MuxRequest { context, held, fields, message }) = MuxRequest::of(&call) else { return Err(call) };
        // On the general path, the module's server itself refuses a message that is too large.
        if message.len() > *most {
            return Err(call);
        }
        let Some(pass) = local.pass(context.call_path, Origin::Node) else { return Err(call) };
        let MuxCall { id, path, .. } = call;
        let (slot, service) = (Arc::clone(slot), Arc::clone(service));
        let arrived = context.deadline.map(|_| Instant::now());
        Ok(Self { slot, service, pass, context, arrived, _held: held, id, path, fields, message })
    }

    /// Runs the call. Must be called only once.
    ///
    /// # Cancel safety
    /// Dropping the future ends the call.
    pub(crate) async fn run(&mut self) -> MuxAnswer {
        let mut recorder = CallRecorder::open(&self.slot.facts().observer, Origin::Node, true, None);
        recorder.location().here();
        let (slot, path) = (&self.slot, str::from_utf8(&self.path).unwrap_or_default());
        recorder.own(
            CallStart {
                module: &slot.facts().observer,
                path,
                origin: Origin::Node,
                baggage: self.context.baggage,
                headers: &mut self.fields,
            }
            .if_needed(|| self.slot.target().callee()),
        );
        if let Some(arrived) = self.arrived
            && let Err(overloaded) =
                self.slot.facts().host.shed(self.slot.module(), arrived, recorder.began(), self.context.deadline)
        {
            return self.answer(Err(overloaded), &mut recorder);
        }
        let mut extensions = Extensions::default();
        if let Some(observation) = &recorder.location().observation {
            self.context = observation.context(self.context);
            extensions = match observation.serve(
                slot.shard().place(Locality::Local),
                self.context,
                &mut self.fields,
                extensions,
            ) {
                Ok(extensions) => extensions,
                Err(refused) => return self.answer(Ok(Err(refused)), &mut recorder),
            };
        }
        let (service, fields, message) = (&self.service, mem::take(&mut self.fields), mem::take(&mut self.message));
        let running = execution::run_inside(self.slot.shard(), path, self.context, &mut self.pass, || {
            service.carry(path, Request::from_parts(MetadataMap::from_headers(fields), extensions, message))
        });
        let ended = deadline::within(self.context.deadline, pin!(running)).await;
        let ended = ended.and_then(|answer| execution::may_answer(&self.pass, self.slot.shard()).map(|()| answer));
        self.answer(ended, &mut recorder)
    }

    fn answer(
        &self,
        ended: Result<Result<Response<Bytes>, Status>, CallError>,
        recorder: &mut CallRecorder,
    ) -> MuxAnswer {
        let (id, owner) = (self.id, MuxOwner { epoch: self.pass.epoch().0, fence: self.slot.shard().fence().0 });
        match ended {
            Ok(Ok(response)) => {
                recorder.close(Code::Ok);
                let (mut metadata, body, _) = response.into_parts();
                probes::passes(self.slot.module(), self.pass.epoch(), None, Some(&body));
                if !metadata.is_empty() {
                    without_reserved(&mut metadata, headers::strip);
                }
                let (headers, trailers) = (frame::fields(&metadata.into_headers()), Some(Trailers::Ok(true)));
                MuxAnswer { id, headers, body, trailers, owner: Some(owner), http_status: 0 }
            }
            Ok(Err(status)) => {
                let status = as_from_wire(status);
                recorder.close(status.code());
                MuxAnswer { owner: Some(owner), ..frame::answer(id, Reply::of(status)) }
            }
            // The framework's own error names no owner.
            Err(error) => {
                let status = Status::from(error);
                recorder.close(status.code());
                frame::answer(id, Reply::of(status))
            }
        }
    }

    /// Returns the response for an answer that is too large for the shared stream. The caller fetches it.
    pub(crate) fn large(self, answer: MuxAnswer) -> Box<message::Response> {
        let response = frame::response(answer);
        let response = response.unwrap_or_else(|malformed| Status::internal(malformed.to_string()).into_http());
        let path = str::from_utf8(&self.path).unwrap_or_default();
        Box::new(answered_here(self.slot, path, self.context, self.pass, response))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::{FutureExt as _, future::BoxFuture};
    use hyper::rt::Executor as _;
    use tokio::{sync::oneshot, task::yield_now, time::timeout};

    use super::*;
    use crate::{
        BoxError,
        call::incoming::IncomingCall,
        machine::{ConnectionTask, StreamExecutor},
    };

    struct Here;

    impl crate::host::local::GrpcService for Here {
        fn call(&self, _: message::Request) -> BoxFuture<'static, Result<message::Response, BoxError>> {
            yield_now().map(|()| Ok(message::Response::default())).boxed()
        }
    }

    #[tokio::test]
    async fn call_to_local_module_leaves_its_connection_task() {
        let (slot, streams) = (Arc::new(Slot::built_in("a.B", Box::new(Here))), StreamExecutor::staying());
        let (stays, (answer, answered)) = (Some(streams.clone()), oneshot::channel());
        let call = IncomingCall { streams: stays, ..IncomingCall::new(slot, message::Request::default()) };
        streams.execute(call.serve().map(|response| drop(answer.send(response))));
        let mut together = ConnectionTask::new(pending::<()>(), streams);
        assert!((&mut together).now_or_never().is_none());
        let answered = timeout(Duration::from_secs(30), answered).await;
        assert!(answered.is_ok(), "it waits for its connection to be polled");
    }
}
