//! The receiving side of the fast path between nodes.

use std::{mem, pin::pin, sync::Arc};

use arc_swap::Guard;
use bytes::Bytes;
use http::{HeaderMap, uri::PathAndQuery};
use outpost_proto::{
    cluster::v1::{MuxCall, MuxOwner, MuxReply, mux_reply::Trailers},
    options::MethodDelivery,
    shard::AsKey as _,
};
use tokio::time::{Duration, Instant};
use tonic::{Code, Extensions, Request, Response, Status, body::Body, metadata::MetadataMap};

use crate::{
    context::{
        CallContext,
        call_path::CallPath,
        caller::BaggageGuard,
        compression::ENCODING,
        deadline,
        direct_response::normalize_status,
        message::{self, PREFIX, Reply, message_of},
        origin::CallOrigin,
        requester::Requester,
    },
    host::{
        admission::BufferedRequest, encoded::EncodedInvocation, fair_queue::QueueClaim, gate::GateGuard, shard::Shard,
    },
    link::frame,
    observe::observation::CalleeLocation,
    routing::{dispatch::response::CallBody, shard::key_field::ShardLookup, slot::Slot, target::SlotTarget},
};

/// A parsed fast-path request from another node.
pub struct MuxRequest {
    context: CallContext,
    claim: QueueClaim,
    _baggage: Option<BaggageGuard>,
    fields: HeaderMap,
    message: Bytes,
    /// Time at which the call was read. Set only if the call has a deadline.
    arrived: Option<Instant>,
}

impl MuxRequest {
    /// Parses a call, or returns `None` if it must take the general path.
    ///
    /// Malformed calls also return `None`, since the general path is responsible for rejecting them.
    pub fn of(call: &MuxCall) -> Option<Self> {
        let head = call.head.as_ref()?;
        let message = message_of(&call.body)?;
        let fields = frame::headers(call.fields.clone()).ok()?;
        // The module's tonic server rejects unknown encodings even if the message isn't compressed. Defer to it so that
        // both paths behave the same.
        if fields.get(ENCODING).is_some_and(|encoding| encoding != "identity") {
            return None;
        }
        // Calls built by `frame::call` carry their deadline in this header.
        let timeout = fields.get(deadline::NAME).and_then(|timeout| deadline::of(Some(timeout.as_bytes()), None));
        let arrived = (head.timeout_us.is_some() || timeout.is_some()).then(Instant::now);
        let left = head.timeout_us.map(Duration::from_micros);
        let deadline = arrived.zip(left).and_then(|(arrived, left)| arrived.checked_add(left)).or(timeout);
        let depth = u8::try_from(head.depth).unwrap_or(u8::MAX);
        let call_path = CallPath::from_bits(head.chain_low, head.chain_high);
        let held = BaggageGuard::decode(&head.client, &head.entities);
        let context =
            CallContext::for_mux_call(depth, call_path, held.as_ref().map(BaggageGuard::id), deadline).ok()?;
        let claim = QueueClaim { requester: Requester(head.requester), is_stream: false };
        Some(Self { context, claim, _baggage: held, fields, message, arrived })
    }
}

/// Returns the slot of the call's shard, or `None` if the shard can only be determined on the general path.
#[inline]
fn shard_of<'a>(slot: &'a Arc<Slot>, call: &MuxCall) -> Option<&'a Arc<Slot>> {
    let Some(router) = slot.router() else { return Some(slot) };
    let ShardLookup::Key(reader) = router.methods.get(str::from_utf8(&call.path).ok()?)? else { return None };
    // A compressed message yields either no key or a wrong key. Both are harmless, because compressed calls fall back
    // to the general path.
    Some(slot.shard_of(reader.read(call.body.get(PREFIX..)?).ok()?.key_hash()))
}

/// A fast-path call from another node, bound to the local instance that will serve it.
pub struct MuxExecution {
    slot: Arc<Slot>,
    /// Target of the slot when the call arrived. Keeps the instance alive.
    target: Arc<SlotTarget>,
    /// Original call, retained in case it has to fall back to the general path.
    call: MuxCall,
    request: MuxRequest,
    /// Admission permit for the call, set once the module has responded.
    pass: Option<GateGuard>,
}

impl MuxExecution {
    /// Finds the local instance for a call.
    ///
    /// Returns the call as `Err` if it must take the general path, for example because the module is not local or the
    /// method is streaming.
    pub fn of(slot: &Arc<Slot>, method: MethodDelivery, call: MuxCall) -> Result<Self, MuxCall> {
        if !method.unary {
            return Err(call);
        }
        let Some(slot) = shard_of(slot, &call) else { return Err(call) };
        let target = Guard::into_inner(slot.target());
        // The sender has already load balanced the call, so any local instance will do. We check the gate up front
        // because falling back later would record a span on both paths.
        let Some(local) = target.here().filter(|local| !local.gate.is_closing()) else { return Err(call) };
        let Some(request) = MuxRequest::of(&call) else { return Err(call) };
        if local.encoded(request.message.len(), &request.fields).is_none() {
            return Err(call);
        }
        Ok(Self { slot: Arc::clone(slot), target, call, request, pass: None })
    }

    /// Runs the call. This must be called at most once.
    ///
    /// Returns `None` if the module did not run, in which case the call must take the general path.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call.
    pub async fn run(&mut self) -> Option<MuxReply> {
        let Self { slot, target, call, request, pass } = self;
        let MuxRequest { context, claim, fields, message, arrived, .. } = request;
        let local = target.here()?;
        let service = local.encoded(message.len(), fields)?;
        let shard = slot.shard();
        let path = str::from_utf8(&call.path).unwrap_or_default();
        let mut recorder = slot.recorder(path, CallOrigin::Node, true, None);
        *context = recorder.observe(path, *context, fields, || CalleeLocation::Here);
        let context = *context;
        let ended = {
            let running = pin!(async {
                if let Some(arrived) = *arrived {
                    shard.module.shed(&shard.name, arrived, recorder.started_at(), context.deadline)?;
                }
                let admission = slot.admission(path, context, CallOrigin::Node, *claim, recorder.location());
                let mut extensions = Extensions::default();
                let mut whole = BufferedRequest { headers: fields, extensions: &mut extensions, size: call.body.len() };
                let Some(mut execution) = slot.admit(local, &admission, &mut whole).await? else {
                    return Ok(None);
                };
                // Release our reference, so that a large message isn't kept in memory next to its decoded copy.
                call.body = Bytes::new();
                let metadata = MetadataMap::from_headers(mem::take(fields));
                let request = Request::from_parts(metadata, extensions, mem::take(message));
                let response = execution.run(EncodedInvocation { service, path, request }).await?;
                Ok::<_, Status>(Some(encode(call.id, shard, pass.insert(execution.pass), response)))
            });
            deadline::within(context.deadline, running).await
        };
        let (code, response) = match ended {
            Ok(Some((code, response))) => (code, Some(response)),
            // The call was never admitted, so this attempt appears only in the trace.
            Ok(None) => (Code::Unavailable, None),
            // The error didn't come from the module, so the reply has no owner.
            Err(status) => (status.code(), Some(frame::to_mux_reply(call.id, Reply::of(status)))),
        };
        recorder.close(code);
        response
    }

    /// Consumes `self`, returning the original call.
    pub fn into_call(self) -> MuxCall {
        self.call
    }

    /// Converts a reply that is too large for the multiplexed stream into a response that the caller fetches
    /// separately.
    ///
    /// The response holds on to the call's admission permit, so it is delivered only if this node is still allowed to
    /// respond when the caller fetches it.
    pub fn large(self, mux_reply: MuxReply) -> Box<message::Response> {
        let response = frame::response(mux_reply);
        let response = response.unwrap_or_else(|malformed| Status::internal(malformed.to_string()).into_http());
        let path = PathAndQuery::from_maybe_shared(self.call.path).unwrap_or_else(|_| PathAndQuery::from_static("/"));
        Box::new(response.map(|body| {
            let mut body = CallBody::new(body, self.slot, path, self.request.context);
            body.pass = self.pass;
            Body::new(body)
        }))
    }
}

/// Encodes a module's result for the multiplexed stream, returning the status code along with the reply.
#[inline]
fn encode(id: u64, shard: &Shard, pass: &GateGuard, result: Result<Response<Bytes>, Status>) -> (Code, MuxReply) {
    let owner = Some(MuxOwner { epoch: pass.epoch().0, fence: shard.fence().0 });
    match result {
        Ok(mut response) => {
            shard.prepare_response(pass.epoch(), &mut response, |message| Some(message));
            let headers = frame::fields(response.metadata().as_ref());
            let body = response.into_inner();
            (Code::Ok, MuxReply { id, headers, body, trailers: Some(Trailers::Ok(true)), owner, http_status: 0 })
        }
        Err(status) => {
            let status = normalize_status(status);
            (status.code(), MuxReply { owner, ..frame::to_mux_reply(id, Reply::of(status)) })
        }
    }
}
