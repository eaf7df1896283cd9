//! Serves a call that another node has sent on the fast path.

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

use super::is_direct;
use crate::{
    call::{dispatch::response::CallBody, shard::key_field::Lookup, slot::Slot, target::Target},
    context::{
        CallContext,
        call_path::CallPath,
        caller::BaggageGuard,
        compression::ENCODING,
        deadline,
        direct_response::as_from_wire,
        message::{self, PREFIX, Reply, message_of},
        origin::Origin,
        requester::Requester,
    },
    host::{admission::WholeRequest, encoded::EncodedWork, fair_queue::Claim, gate::Pass, shard::Shard},
    link::frame,
    observe::observation::Callee,
};

/// The facts of a call that has come from another node.
pub(crate) struct MuxRequest {
    context: CallContext,
    claim: Claim,
    _baggage: Option<BaggageGuard>,
    fields: HeaderMap,
    message: Bytes,
    /// The time at which the call was read, if it has a deadline.
    arrived: Option<Instant>,
}

impl MuxRequest {
    /// Reads a call. `None` if the call has to take the general path, which refuses a call that makes no sense.
    pub(crate) fn of(call: &MuxCall) -> Option<Self> {
        let head = call.head.as_ref()?;
        let message = message_of(&call.body)?;
        let fields = frame::headers(call.fields.clone()).ok()?;
        // The module's server refuses an encoding that it does not know, even if this message is not compressed.
        if fields.get(ENCODING).is_some_and(|encoding| encoding != "identity") {
            return None;
        }
        // `frame::call` leaves the deadline in this field.
        let timeout = fields.get(deadline::NAME).and_then(|timeout| deadline::of(Some(timeout.as_bytes()), None));
        let arrived = (head.timeout_us.is_some() || timeout.is_some()).then(Instant::now);
        let left = head.timeout_us.map(Duration::from_micros);
        let deadline = arrived.zip(left).and_then(|(arrived, left)| arrived.checked_add(left)).or(timeout);
        let depth = u8::try_from(head.depth).unwrap_or(u8::MAX);
        let call_path = CallPath::from_bits(head.chain_low, head.chain_high);
        let held = BaggageGuard::decode(&head.client, &head.entities);
        let context = CallContext::of_carried(depth, call_path, held.as_ref().map(BaggageGuard::id), deadline).ok()?;
        let claim = Claim { requester: Requester(head.requester), is_stream: false };
        Some(Self { context, claim, _baggage: held, fields, message, arrived })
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

/// A call from another node, for an instance on this one.
pub(crate) struct MuxExecution {
    slot: Arc<Slot>,
    /// The slot's target when the call arrived. It has the instance.
    target: Arc<Target>,
    /// The call as it has come, in case it has to take the general path after all.
    call: MuxCall,
    request: MuxRequest,
    /// The call's place at the gate, once the module has answered.
    pass: Option<Pass>,
}

impl MuxExecution {
    /// Finds the instance of a call. Gives the call back if it has to take the general path: the module is not here, say,
    /// or keeps its answers.
    pub(crate) fn of(slot: &Arc<Slot>, method: MethodDelivery, call: MuxCall) -> Result<Self, MuxCall> {
        if !is_direct(method) {
            return Err(call);
        }
        let Some(slot) = shard_of(slot, &call) else { return Err(call) };
        let target = Guard::into_inner(slot.target());
        // The node that sent the call has chosen among the hosts. A call that meets a closed gate later would leave a
        // span on each path.
        let Some(local) = target.here().filter(|local| !local.gate.is_closing()) else { return Err(call) };
        let Some(request) = MuxRequest::of(&call) else { return Err(call) };
        if local.encoded(request.message.len(), &request.fields).is_none() {
            return Err(call);
        }
        Ok(Self { slot: Arc::clone(slot), target, call, request, pass: None })
    }

    /// Runs the call. Returns `None` if the module did not run, and the call has to take the general path. Must be
    /// called only once.
    ///
    /// # Cancel safety
    /// Dropping the future ends the call.
    pub(crate) async fn run(&mut self) -> Option<MuxReply> {
        let Self { slot, target, call, request, pass } = self;
        let MuxRequest { context, claim, fields, message, arrived, .. } = request;
        let local = target.here()?;
        let service = local.encoded(message.len(), fields)?;
        let shard = slot.shard();
        let path = str::from_utf8(&call.path).unwrap_or_default();
        let mut recorder = slot.recorder(path, Origin::Node, true, None);
        *context = recorder.observe(path, *context, fields, || Callee::Here);
        let context = *context;
        let ended = {
            let running = pin!(async {
                if let Some(arrived) = *arrived {
                    shard.module.shed(&shard.name, arrived, recorder.began(), context.deadline)?;
                }
                let admission = slot.admission(path, context, Origin::Node, *claim, recorder.location());
                let mut extensions = Extensions::default();
                let mut whole = WholeRequest { headers: fields, extensions: &mut extensions, size: call.body.len() };
                let Some(mut execution) = slot.admit(local, &admission, &mut whole).await? else {
                    return Ok(None);
                };
                // The module need not keep a large message beside its own copy.
                call.body = Bytes::new();
                let metadata = MetadataMap::from_headers(mem::take(fields));
                let request = Request::from_parts(metadata, extensions, mem::take(message));
                let response = execution.run(EncodedWork { service, path, request }).await?;
                Ok::<_, Status>(Some(encode(call.id, shard, pass.insert(execution.pass), response)))
            });
            deadline::within(context.deadline, running).await
        };
        let (code, response) = match ended {
            Ok(Some((code, response))) => (code, Some(response)),
            // No instance has admitted the call, so only its span tells of this attempt.
            Ok(None) => (Code::Unavailable, None),
            // An error that is not the module's names no owner.
            Err(status) => (status.code(), Some(frame::to_mux_reply(call.id, Reply::of(status)))),
        };
        recorder.close(code);
        response
    }

    /// Returns the call as it has come.
    pub(crate) fn into_call(self) -> MuxCall {
        self.call
    }

    /// Returns the response for an answer that is too large for the shared stream. The caller fetches it. The module's
    /// answer counts only if the module may still answer by then.
    pub(crate) fn large(self, mux_reply: MuxReply) -> Box<message::Response> {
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

/// Returns the code of a module's answer, and the answer as the shared stream carries it.
#[inline]
fn encode(id: u64, shard: &Shard, pass: &Pass, result: Result<Response<Bytes>, Status>) -> (Code, MuxReply) {
    let owner = Some(MuxOwner { epoch: pass.epoch().0, fence: shard.fence().0 });
    match result {
        Ok(mut response) => {
            shard.prepare_response(pass.epoch(), &mut response, |message| Some(message));
            let headers = frame::fields(response.metadata().as_ref());
            let body = response.into_inner();
            (Code::Ok, MuxReply { id, headers, body, trailers: Some(Trailers::Ok(true)), owner, http_status: 0 })
        }
        Err(status) => {
            let status = as_from_wire(status);
            (status.code(), MuxReply { owner, ..frame::to_mux_reply(id, Reply::of(status)) })
        }
    }
}
