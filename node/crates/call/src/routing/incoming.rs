//! Serves calls that arrive as gRPC requests.
//!
//! ```text
//!                            ┌─ unary ─▶ fast path (local or remote) ─┐
//! request ─▶ begin ─▶ receive                                         ├─▶ response
//!                            └─ any other call ─▶ dispatch ───────────┘
//! ```

use std::{
    mem,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use arc_swap::Guard;
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, header, uri::PathAndQuery};
use http_body_util::Full;
use outpost_proto::{options::MethodDelivery, shard::AsKey as _};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status, body::Body};

use super::{
    attempt::{Attempt, AttemptResponse},
    cancellation::{CANCEL_GRACE_PERIOD, InFlight},
    dispatch::{
        Dispatch,
        response::{self, CallBody},
    },
    external::ExternalCall,
    fast_path::{FastPath, NOT_SENT, here::LocalAttempt},
    memory::Reservation,
    response::CallResponse,
    shard::{ShardAddress, first_message, key_field::ShardLookup},
    slot::Slot,
    stream::request_stream,
    target::SlotTarget,
    upload::{RequestStream, Upload},
};
use crate::{
    auth::callers::KeyCheck,
    context::{
        CallContext,
        arrival::ForwardedContext,
        caller::BaggageGuard,
        deadline, delivery,
        error::CallError,
        headers,
        message::{PREFIX, Request, Response, clone_head, code_in},
        origin::CallOrigin,
        requester::Requester,
    },
    executor::{CallTask, reset_stream_on},
    host::fair_queue::QueueClaim,
    observe::{
        observation::Observation,
        recorder::{CallLocation, CallRecorder},
        stats::CallSource,
    },
    web::WebResponseInfo,
};

/// An incoming request together with the information that the listener has about it.
pub struct IncomingCall {
    pub slot: Arc<Slot>,
    pub request: Request,
    pub upload: Upload,
    pub origin: CallOrigin,
    /// Caller to attribute the call to. `None` if the call originated on another node or is part of a fan-out.
    pub source: Option<CallSource>,
    /// Observation started by the handle that is making the call, if any.
    pub observation: Option<Arc<Observation>>,
    /// Routing information provided by the sending node.
    pub arrival: ForwardedContext,
    /// Keeps the client's identity alive for the duration of the call.
    pub client: Option<BaggageGuard>,
    /// A check that the call's shard key must pass, if the client may only use some keys.
    pub key_check: Option<Box<KeyCheck>>,
    pub in_flight: Option<InFlight>,
    pub task: CallTask,
    pub first_attempt: Option<Box<FirstAttempt>>,
    /// How long to wait for an unavailable module, if that is less than its queue timeout.
    pub max_wait: Option<Duration>,
}

/// A call that a handle started on the fast path and that must be completed on the general path.
pub struct FirstAttempt {
    pub(crate) recorder: CallRecorder,
    /// Result of the attempt, boxed to keep other calls small.
    pub result: Box<Result<Attempt, Status>>,
}

/// Per-call values that are determined when the call starts.
struct CallParams {
    context: CallContext,
    /// Deadline to enforce, or `None` if there is no deadline or an outer call already enforces it.
    deadline: Option<Instant>,
}

/// The state of a call that is handed over to the general path.
struct ReceivedCall {
    path: PathAndQuery,
    method: MethodDelivery,
    params: CallParams,
    recorder: CallRecorder,
    address: Option<ShardAddress>,
    requests: Option<Arc<RequestStream>>,
}

impl IncomingCall {
    /// Creates a call that originates in this process.
    pub fn new(slot: Arc<Slot>, mut request: Request) -> Self {
        // Extensions wouldn't survive a network hop, so local calls don't propagate them either.
        request.extensions_mut().clear();
        headers::strip_request(request.headers_mut());
        Self {
            slot,
            request,
            upload: Upload::Trusted,
            origin: CallOrigin::Here,
            source: Some(CallSource::Program),
            observation: None,
            arrival: ForwardedContext::default(),
            client: None,
            key_check: None,
            in_flight: None,
            task: CallTask::Own,
            first_attempt: None,
            max_wait: None,
        }
    }

    /// Serves the call, forwarding it if the module is on another node.
    ///
    /// Panics are caught and the deadline is enforced, including while the response body is streamed. The future always
    /// resolves to a response.
    ///
    /// Dropping the future or the response body cancels the call. This also terminates the request stream, even if the
    /// module has moved it to another task.
    pub fn serve(self) -> impl Future<Output = Response> + Send {
        self.respond().map(CallResponse::into_response)
    }

    /// Like [`IncomingCall::serve`], but can return a bare message for listeners that do not need a gRPC response.
    pub fn respond(mut self) -> impl Future<Output = CallResponse> + Send {
        let path = self.request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        let method = self.method(path.path());
        // Open the recorder outside the async block, so that it captures the time the call spends waiting to be
        // scheduled.
        let (mut recorder, first) = match self.first_attempt.take() {
            Some(first) => (first.recorder, Some(first.result)),
            None => (self.recorder(path.path(), method), None),
        };
        async move {
            let CallParams { context, deadline } = match self.begin(path.path(), &mut recorder) {
                Ok(params) => params,
                Err(error) => return CallResponse::Response(reject(error.into(), &mut recorder)),
            };
            // The request counts against the node's memory limit until the response starts.
            let (_reservation, requests) = match self.receive(deadline).await {
                Ok(received) => received,
                Err(status) => return CallResponse::Response(reject(status, &mut recorder)),
            };
            let mut address = None;
            if self.slot.router().is_some() {
                address = match deadline::within(deadline, Box::pin(self.address(path.path())).as_mut()).await {
                    Ok(address) => address,
                    Err(status) => return CallResponse::Response(reject(status, &mut recorder)),
                };
            }
            let first = match (first, address) {
                (Some(first), _) => *first,
                (None, None | Some(ShardAddress::Key(_))) => {
                    self.attempt(path.path(), method, context, deadline, recorder.location()).await
                }
                // The fast path has no way to send a hash range to the next node.
                (None, Some(ShardAddress::Any(_) | ShardAddress::Each(_))) => Ok(NOT_SENT),
            };
            match first {
                Ok(Attempt::Message(fields, message)) => {
                    let may_retry = self.may_retry(method);
                    self.slot.succeeded(&mut recorder, Code::Ok, may_retry);
                    CallResponse::Message { fields, message, in_flight: self.in_flight }
                }
                first => {
                    let params = CallParams { context, deadline };
                    let first = first.map(|attempt| attempt.into_attempt_response().ok()).transpose();
                    let call = ReceivedCall { path, method, params, recorder, address, requests };
                    // Boxed so that the general path doesn't increase the size of the future for fast-path calls.
                    CallResponse::Response(Box::pin(self.dispatch(call, first)).await)
                }
            }
        }
    }

    /// Continues the call on the general path.
    ///
    /// `first` is the result of the fast-path attempt, or `None` if that attempt did not reach the module.
    async fn dispatch(mut self, call: ReceivedCall, first: Option<Result<AttemptResponse, Status>>) -> Response {
        let ReceivedCall { path, method, params, mut recorder, address, requests } = call;
        let CallParams { context, deadline } = params;
        let mut ongoing = None;
        let result = match first {
            // The fast-path result is final unless the retry loop has to inspect it.
            Some(ended) if !self.may_retry(method) => ended,
            first => {
                // The module may run for a long time, so move off the connection's task to avoid stalling other calls.
                self.task.leave().await;
                let (guard, ended) = request_stream::ongoing();
                ongoing = Some(guard);
                let request = self.request.map(|body| Body::new(request_stream::ResettingBody::new(body, ended)));
                let call = Dispatch {
                    slot: &self.slot,
                    path: path.path(),
                    method,
                    context,
                    origin: self.origin,
                    arrival: self.arrival,
                    location: recorder.location(),
                    started_at: recorder.started_at(),
                    address,
                    max_wait: self.max_wait,
                };
                deadline::within(deadline, pin!(call.respond(request, first.map(Box::new)))).await
            }
        };
        // An error in the request stream overrides whatever the module returned.
        let result = match requests.as_deref().and_then(RequestStream::fault) {
            Some(fault) => Err(fault),
            None => result,
        };
        let AttemptResponse { mut response, pass, from, shard } = match result {
            Ok(result) => result,
            Err(status) => return reject(status, &mut recorder),
        };
        let slot = shard.unwrap_or(self.slot);
        if let Some(pass) = &pass
            && self.arrival.hops > 0
        {
            headers::write_epoch(response.headers_mut(), pass.epoch(), slot.shard().fence());
        }
        let may_be_long_lived = read_head(&slot, response.headers_mut(), &mut recorder);
        let is_proxied_stream = from.is_some() && !method.unary;
        if !method.unary
            && may_be_long_lived
            && let Some(in_flight) = &mut self.in_flight
        {
            in_flight.mark_long_lived(is_proxied_stream);
        }
        let response = response.map(|body| {
            let mut body = CallBody::new(body, slot, path, context);
            body.from = from;
            body.is_proxied_stream = is_proxied_stream;
            body.may_be_long_lived = may_be_long_lived;
            body.pass = pass;
            body.ongoing = ongoing;
            body.requests = requests;
            body.in_flight = self.in_flight;
            body.client = self.client;
            body.recorder = Some(recorder);
            Body::new(body)
        });
        // Buffer a client's unary response, so that a client that never reads it cannot hold on to the call's permit.
        if method.unary && self.origin == CallOrigin::Client { response::drain(response).await } else { response }
    }

    /// Returns the call's delivery mode. Deliveries have their own retries, and an external server may not record keys.
    fn method(&self, path: &str) -> MethodDelivery {
        let deliveries = &self.slot.service.deliveries;
        let method = deliveries.of_call(path, self.request.headers());
        if method.idempotent
            && (self.arrival.requester == Requester::DELIVERY
                || matches!(**self.slot.target(), SlotTarget::External(_)))
        {
            return deliveries.of(path);
        }
        method
    }

    /// Returns `true` if this node retries the call when its response is lost. Only the originating node retries.
    fn may_retry(&self, method: MethodDelivery) -> bool {
        method.idempotent && self.arrival.hops == 0
    }

    fn recorder(&mut self, path: &str, method: MethodDelivery) -> CallRecorder {
        let source = if self.slot.is_built_in() { None } else { self.source.take() };
        let unary = method.unary || self.slot.service.is_web;
        self.slot.recorder(path, self.origin, unary, source.as_ref().map(CallSource::as_str))
    }

    /// Builds the call context, starts observing the call, and sheds it if the node is overloaded.
    fn begin(&mut self, path: &str, recorder: &mut CallRecorder) -> Result<CallParams, CallError> {
        let timeout = self.request.headers().get(deadline::NAME).map(HeaderValue::as_bytes);
        // A call made by a module inherits the current call context, whereas a call from another node or an identified
        // client carries its own.
        let (context, deadline) = match (self.arrival.hops, self.arrival.baggage) {
            (0, None) => CallContext::for_call(timeout)?,
            (_, baggage) => {
                let outer = CallContext::arrived(self.arrival.depth, self.arrival.call_path, baggage);
                outer.enter(|| CallContext::for_call(timeout))?
            }
        };
        let context = if self.observation.is_some() || self.slot.is_built_in() {
            recorder.share(context, self.observation.take())
        } else {
            recorder.observe(path, context, self.request.headers_mut(), || self.slot.target().callee())
        };
        // Never shed calls that originate in this process. They belong to work that is already in progress, or to an
        // operator.
        if self.origin != CallOrigin::Here && context.deadline.is_some() {
            self.slot.module_info().host.shed(
                self.slot.module(),
                recorder.started_at(),
                Instant::now(),
                context.deadline,
            )?;
        }
        delivery::check_call_id(self.request.headers())?;
        Ok(CallParams { context, deadline })
    }

    /// Receives the request.
    ///
    /// For a single-message request, waits for the message and returns its memory reservation. For a streaming request,
    /// returns the shared stream state immediately.
    async fn receive(
        &mut self,
        deadline: Option<Instant>,
    ) -> Result<(Option<Reservation>, Option<Arc<RequestStream>>), Status> {
        match mem::take(&mut self.upload) {
            known @ (Upload::Trusted | Upload::Whole(_)) => {
                self.upload = known;
                Ok((None, None))
            }
            Upload::Message(mut message) => {
                let (message, reservation) = deadline::within(deadline, Pin::new(&mut message)).await?;
                *self.request.body_mut() = Body::new(Full::new(message.clone()));
                self.upload = Upload::Whole(message);
                if let Some(in_flight) = &mut self.in_flight {
                    in_flight.run();
                }
                Ok((Some(reservation), None))
            }
            Upload::Stream(stream) => {
                if let Some(connection) = self.in_flight.as_ref().and_then(InFlight::connection) {
                    stream.connection.get_or_init(|| Arc::clone(connection));
                    // On eviction, a module that is still reading sees an error and the client receives a status. A
                    // module that has stopped reading would hold on to the memory, so we end the stream after a grace
                    // period.
                    reset_stream_on(
                        stream.evicted.clone().cancelled_owned().then(|()| sleep(CANCEL_GRACE_PERIOD)).boxed(),
                    );
                }
                Ok((None, Some(stream)))
            }
        }
    }

    /// Determines which shards the call is addressed to and, if it is a single shard, switches to that shard's slot.
    ///
    /// Returns `None` if the method is unknown.
    async fn address(&mut self, path: &str) -> Result<Option<ShardAddress>, Status> {
        let Some(router) = self.slot.router() else { return Ok(None) };
        let Some(lookup) = router.methods.get(path) else { return Ok(None) };
        let address = match lookup {
            ShardLookup::Each => ShardAddress::Each(self.arrival.range.unwrap_or(self.slot.shard().range)),
            ShardLookup::Any => {
                ShardAddress::Any(self.arrival.range.map_or_else(|| self.slot.near_hash(), |range| range.first()))
            }
            ShardLookup::Key(reader) => {
                let message = match &self.upload {
                    Upload::Whole(whole) if whole.len() - PREFIX <= router.max_message => Some(whole.slice(PREFIX..)),
                    _ => first_message::peek(&mut self.request, router.max_message).await?,
                };
                let key = reader.read(
                    &message.ok_or_else(|| reader.fault("is missing because the request contains no message"))?,
                )?;
                if let Some(check) = &self.key_check {
                    check.check(self.slot.module(), path, key.as_bytes()).map_err(CallError::from)?;
                }
                // If a handle has already resolved the shard, it has also counted the key.
                if self.arrival.hops == 0 && !self.slot.module().is_shard() {
                    self.slot.module_info().hot_keys.count(key.as_bytes());
                }
                ShardAddress::Key(key.key_hash())
            }
        };
        if let Some(hash) = address.hash() {
            self.slot = Arc::clone(self.slot.shard_of(hash));
        }
        Ok(Some(address))
    }

    /// Makes the first attempt on the fast path, if the call is eligible.
    async fn attempt(
        &mut self,
        path: &str,
        method: MethodDelivery,
        context: CallContext,
        deadline: Option<Instant>,
        location: &CallLocation,
    ) -> Result<Attempt, Status> {
        let is_retryable = self.may_retry(method);
        let Self { slot, request, arrival, origin, task, .. } = self;
        let upload = mem::take(&mut self.upload);
        let is_forwarded = arrival.hops > 0;
        let requester = arrival.requester;
        let target = Guard::into_inner(slot.target());
        let message = match (&*target, upload) {
            // The fast path always sends a call as its first hop, so a call that was already forwarded cannot use it.
            (SlotTarget::HostSet(hosts), _) if !is_forwarded => {
                let Some(fast_path) = FastPath::to(slot, hosts, method, context) else { return Ok(NOT_SENT) };
                return deadline::within(deadline, pin!(fast_path.forward(request, requester, location))).await;
            }
            (SlotTarget::External(external), Upload::Whole(message))
                if method.unary && !is_forwarded && external.limiter.is_none() =>
            {
                let call = ExternalCall { slot, upstream: &external.upstream, method, context, location };
                // Boxed so that this branch doesn't increase the size of the future for other calls.
                let mut attempt = Box::pin(call.unary(clone_head(request), message, requester));
                return deadline::within(deadline, attempt.as_mut()).await;
            }
            (SlotTarget::Local(_), Upload::Whole(message)) if method.unary => message,
            _ => return Ok(NOT_SENT),
        };
        // The call may have to wait, so release the target. Otherwise it would keep an instance alive after the module
        // has moved away.
        drop(target);
        let admission = slot.admission(path, context, *origin, QueueClaim { requester, is_stream: false }, location);
        let attempt = LocalAttempt { slot, admission, message, is_forwarded, is_retryable };
        deadline::within(deadline, pin!(attempt.make(request, task))).await
    }
}

/// Serves a call that originates in this process.
pub(crate) async fn serve_local(call: IncomingCall) -> Response {
    let mut response = call.serve().await;
    // Extensions wouldn't survive a network hop, so local calls don't propagate them either.
    response.extensions_mut().clear();
    response
}

/// Records the response headers. Returns `true` if the body may be a long-lived stream.
fn read_head(slot: &Slot, head: &mut HeaderMap, recorder: &mut CallRecorder) -> bool {
    head.remove(header::CONTENT_LENGTH);
    let page = if slot.service.is_web { WebResponseInfo::of(head) } else { None };
    if let Some(page) = page {
        recorder.responded(page, |route| slot.service.route(route));
    }
    // Web responses and trailers-only errors carry their status in the headers. For all other responses, `CallBody`
    // records it from the trailers.
    if let Some(code) = code_in(head) {
        recorder.close_with(code, head);
    }
    page.is_none_or(|page| page.is_endless)
}

/// Records a call that failed without a response from the module, and converts the error into a response.
fn reject(status: Status, recorder: &mut CallRecorder) -> Response {
    recorder.close(status.code());
    status.into_http()
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use crate::executor::{ConnectionTask, StreamExecutor};
    use futures_util::future::BoxFuture;
    use hyper::rt::Executor as _;
    use outpost_core::BoxError;
    use tokio::{sync::oneshot, task::yield_now, time::timeout};

    use super::*;
    use crate::host::local::GrpcService;

    struct Here;

    impl GrpcService for Here {
        fn call(&self, _: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
            yield_now().map(|()| Ok(Response::default())).boxed()
        }
    }

    #[tokio::test]
    async fn call_to_local_module_leaves_its_connection_task() {
        let slot = Arc::new(Slot::built_in("a.B", Box::new(Here)));
        let streams = StreamExecutor::attached();
        let task = CallTask::WithConnection(streams.clone());
        let (response_tx, responded) = oneshot::channel();
        let call = IncomingCall { task, ..IncomingCall::new(slot, Request::default()) };
        streams.execute(call.serve().map(|response| drop(response_tx.send(response))));
        let mut together = ConnectionTask::new(pending::<()>(), streams);
        assert!((&mut together).now_or_never().is_none());
        let responded = timeout(Duration::from_secs(30), responded).await;
        assert!(responded.is_ok(), "the call should complete without its connection being polled again");
    }
}
