//! Serves calls that arrive as gRPC requests, and answers them with gRPC responses.
//!
//! ```text
//!                            ┌─ unary ─▶ the fast path, here or to another node ──────┐
//! request ─▶ begin ─▶ receive                                                         ├─▶ response
//!                            └─ any other call ─▶ dispatch, to wherever its module is ┘
//! ```

use std::{
    mem,
    pin::{Pin, pin},
    sync::Arc,
};

use arc_swap::Guard;
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, header, uri::PathAndQuery};
use http_body_util::Full;
use outpost_proto::{options::MethodDelivery, shard::AsKey as _, v1::Delivery};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status, body::Body};

use super::{
    attempt::{Attempt, AttemptResponse},
    call_response::CallResponse,
    dispatch::{
        Dispatch,
        response::{self, CallBody},
    },
    ending::{InFlight, LAST_WORDS},
    external::ExternalCall,
    fast_path::{FastPath, NOT_SENT, here::LocalAttempt, is_direct},
    memory::Reservation,
    shard::{Address, first_message, key_field::Lookup},
    slot::Slot,
    stream::request_stream,
    target::Target,
    upload::{RequestStream, Upload},
};
use crate::{
    context::{
        CallContext,
        arrival::Arrival,
        caller::BaggageGuard,
        deadline, delivery,
        error::CallError,
        headers::{self, CALL_ID},
        message::{PREFIX, Request, Response, code_in, head_of},
        origin::Origin,
        web::Page,
    },
    executor::{CallTask, end_stream_at},
    host::fair_queue::Claim,
    observe::{
        observation::Observation,
        recorder::{CallLocation, CallRecorder},
        stats::Source,
    },
};

/// A call, with the facts that its listener knows.
pub(crate) struct IncomingCall {
    pub(crate) slot: Arc<Slot>,
    pub(crate) request: Request,
    pub(crate) upload: Upload,
    pub(crate) origin: Origin,
    /// The caller, if the call begins at this node and is no part of another.
    pub(crate) source: Option<Source>,
    /// The observation of the handle that makes the call.
    pub(crate) observation: Option<Arc<Observation>>,
    /// The facts that the sending node reported about the call.
    pub(crate) arrival: Arrival,
    /// Keeps the client's identity for as long as the call lasts.
    pub(crate) client: Option<BaggageGuard>,
    pub(crate) in_flight: Option<InFlight>,
    pub(crate) task: CallTask,
    pub(crate) first_attempt: Option<Box<FirstAttempt>>,
    pub(crate) fails_fast: bool,
}

/// An attempt that a handle has made on the fast path, and that has not ended the call.
pub(crate) struct FirstAttempt {
    pub(crate) recorder: CallRecorder,
    /// The result is boxed, so that other calls do not carry its size.
    pub(crate) result: Box<Result<Attempt, Status>>,
}

/// The facts that hold for a call that has begun.
struct CallTerms {
    context: CallContext,
    /// The deadline to enforce; `None` if an outer call enforces it.
    deadline: Option<Instant>,
    /// The id by which the caller can repeat the call.
    call_id: Option<HeaderValue>,
}

/// The facts of a call that goes on to the general path.
struct ReceivedCall {
    path: PathAndQuery,
    method: MethodDelivery,
    terms: CallTerms,
    recorder: CallRecorder,
    address: Option<Address>,
    requests: Option<Arc<RequestStream>>,
}

impl IncomingCall {
    /// Returns a call that begins in this process.
    pub(crate) fn new(slot: Arc<Slot>, mut request: Request) -> Self {
        // Extensions do not cross a call.
        request.extensions_mut().clear();
        headers::strip_request(request.headers_mut());
        Self {
            slot,
            request,
            upload: Upload::Trusted,
            origin: Origin::Here,
            source: Some(Source::Program),
            observation: None,
            arrival: Arrival::default(),
            client: None,
            in_flight: None,
            task: CallTask::Own,
            first_attempt: None,
            fails_fast: false,
        }
    }

    /// Serves the call: catches panics, and enforces the deadline, for the body of the response too. Forwards the call if
    /// its module is on another node.
    ///
    /// The future always returns a response. Dropping the future, or the response's body, ends the call. It also ends the
    /// stream of requests, wherever the module keeps that.
    pub(crate) fn serve(self) -> impl Future<Output = Response> + Send {
        self.respond().map(CallResponse::into_response)
    }

    /// Serves the call as [`IncomingCall::serve`] does, for a door that can use a bare message.
    pub(crate) fn respond(mut self) -> impl Future<Output = CallResponse> + Send {
        let path = self.request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        let method = self.slot.service.deliveries.of(path.path());
        // The recorder opens before the call has a task, so it tells how long the call has waited for a thread.
        let (mut recorder, first) = match self.first_attempt.take() {
            Some(first) => (first.recorder, Some(first.result)),
            None => (self.recorder(path.path(), method), None),
        };
        async move {
            let CallTerms { context, deadline, call_id } = match self.begin(path.path(), method, &mut recorder) {
                Ok(terms) => terms,
                Err(error) => return CallResponse::Response(refuse(error.into(), &mut recorder, None)),
            };
            // The request counts against the node's memory until its answer begins.
            let (_reservation, requests) = match self.receive(deadline).await {
                Ok(received) => received,
                Err(status) => return CallResponse::Response(refuse(status, &mut recorder, call_id)),
            };
            let mut address = None;
            if self.slot.router().is_some() {
                address = match deadline::within(deadline, Box::pin(self.address(path.path())).as_mut()).await {
                    Ok(address) => address,
                    Err(status) => return CallResponse::Response(refuse(status, &mut recorder, call_id)),
                };
            }
            let first = match (first, address) {
                (Some(first), _) => *first,
                (None, None | Some(Address::Key(_))) => {
                    self.attempt(path.path(), method, context, deadline, recorder.location()).await
                }
                // The fast path can't tell the next node a range.
                (None, Some(Address::Any(_) | Address::Each(_))) => Ok(NOT_SENT),
            };
            match first {
                Ok(Attempt::Message(fields, message)) => {
                    let may_retry = self.may_retry(method);
                    self.slot.succeeded(&mut recorder, Code::Ok, may_retry);
                    CallResponse::Message { fields, message, in_flight: self.in_flight }
                }
                first => {
                    let terms = CallTerms { context, deadline, call_id };
                    let first = first.map(|attempt| attempt.into_attempt_response().ok()).transpose();
                    let call = ReceivedCall { path, method, terms, recorder, address, requests };
                    // The rest is boxed, so that calls of the fast path do not carry its size.
                    CallResponse::Response(Box::pin(self.dispatch(call, first)).await)
                }
            }
        }
    }

    /// Takes over from the fast path. `first` is the end of its attempt, if the module may have run.
    async fn dispatch(mut self, call: ReceivedCall, first: Option<Result<AttemptResponse, Status>>) -> Response {
        let ReceivedCall { path, method, terms, mut recorder, address, requests } = call;
        let CallTerms { context, deadline, call_id } = terms;
        let mut ongoing = None;
        let result = match first {
            Some(ended) if !self.may_retry(method) => ended,
            first => {
                // A module may compute for long, so the call leaves the task of its connection.
                self.task.leave().await;
                let (goes_on, ended) = request_stream::ongoing();
                ongoing = Some(goes_on);
                let request = self.request.map(|body| Body::new(request_stream::ResettingBody::new(body, ended)));
                let call = Dispatch {
                    slot: &self.slot,
                    path: path.path(),
                    method,
                    context,
                    origin: self.origin,
                    arrival: self.arrival,
                    location: recorder.location(),
                    began: recorder.began(),
                    address,
                    fails_fast: self.fails_fast,
                };
                deadline::within(deadline, pin!(call.respond(request, first.map(Box::new)))).await
            }
        };
        let result = match requests.as_deref().and_then(RequestStream::fault) {
            Some(fault) => Err(fault),
            None => result,
        };
        let AttemptResponse { mut response, pass, from, shard } = match result {
            Ok(result) => result,
            Err(status) => return refuse(status, &mut recorder, call_id),
        };
        let slot = shard.unwrap_or(self.slot);
        if let Some(pass) = &pass
            && self.arrival.hops > 0
        {
            headers::write_epoch(response.headers_mut(), pass.epoch(), slot.shard().fence());
        }
        let of_node = headers::is_of_a_node(response.headers());
        let may_be_endless = read_head(&slot, response.headers_mut(), &mut recorder);
        let passes_through = from.is_some() && !method.unary;
        if passes_through
            && may_be_endless
            && let Some(in_flight) = &mut self.in_flight
        {
            in_flight.pass_through();
        }
        let response = response.map(|body| {
            let mut body = CallBody::new(body, slot, path, context);
            body.from = from;
            body.passes_through = passes_through;
            body.may_be_endless = may_be_endless;
            body.pass = pass;
            body.ongoing = ongoing;
            body.requests = requests;
            body.in_flight = self.in_flight;
            body.client = self.client;
            body.recorder = Some(recorder);
            Body::new(body)
        });
        let response = if of_node { with_call_id(response, call_id) } else { response };
        if method.unary && self.origin == Origin::Client { response::drain(response).await } else { response }
    }

    /// Returns whether this node retries the call if its response is lost. Only the node where a call begins does.
    fn may_retry(&self, method: MethodDelivery) -> bool {
        method.delivery != Delivery::Once && self.arrival.hops == 0
    }

    fn recorder(&mut self, path: &str, method: MethodDelivery) -> CallRecorder {
        let source = if self.slot.is_built_in() { None } else { self.source.take() };
        let unary = method.unary || self.slot.service.is_web;
        self.slot.recorder(path, self.origin, unary, source.as_ref().map(Source::as_str))
    }

    /// Finds the context of the call, begins to observe it, and sheds it if the node is overloaded.
    fn begin(
        &mut self,
        path: &str,
        method: MethodDelivery,
        recorder: &mut CallRecorder,
    ) -> Result<CallTerms, CallError> {
        let timeout = self.request.headers().get(deadline::NAME).map(HeaderValue::as_bytes);
        // A module's call inherits the current call context. A call from another node, or of a known client, brings its
        // own.
        let (context, deadline) = match (self.arrival.hops, self.arrival.baggage) {
            (0, None) => CallContext::of_call(timeout)?,
            (_, baggage) => {
                let outer = CallContext::arrived(self.arrival.depth, self.arrival.call_path, baggage);
                outer.enter(|| CallContext::of_call(timeout))?
            }
        };
        let context = if self.observation.is_some() || self.slot.is_built_in() {
            recorder.share(context, self.observation.take())
        } else {
            recorder.observe(path, context, self.request.headers_mut(), || self.slot.target().callee())
        };
        // A call that begins here belongs to work that is half done, or to an operator.
        if self.origin != Origin::Here && context.deadline.is_some() {
            self.slot.facts().host.shed(self.slot.module(), recorder.began(), Instant::now(), context.deadline)?;
        }
        let kept = method.delivery == Delivery::Dedupe;
        delivery::identify(self.request.headers_mut(), kept)?;
        let call_id = if kept { self.request.headers().get(CALL_ID).cloned() } else { None };
        Ok(CallTerms { context, deadline, call_id })
    }

    /// Waits for the message of a method that takes one, and returns its reservation. Or returns the stream of requests.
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
                    // A module that reads on gets an error, and the client a status. Any other would keep its memory.
                    end_stream_at(stream.evicted.clone().cancelled_owned().then(|()| sleep(LAST_WORDS)).boxed());
                }
                Ok((None, Some(stream)))
            }
        }
    }

    /// Finds the shards that the call is for, and goes on to the slot of its shard. Returns `None` for an unknown method.
    async fn address(&mut self, path: &str) -> Result<Option<Address>, Status> {
        let Some(router) = self.slot.router() else { return Ok(None) };
        let Some(lookup) = router.methods.get(path) else { return Ok(None) };
        let address = match lookup {
            Lookup::Each => Address::Each(self.arrival.range.unwrap_or(self.slot.shard().range)),
            Lookup::Any => {
                Address::Any(self.arrival.range.map_or_else(|| self.slot.near_hash(), |range| range.first()))
            }
            Lookup::Key(reader) => {
                let message = match &self.upload {
                    Upload::Whole(whole) if whole.len() - PREFIX <= router.max_message => Some(whole.slice(PREFIX..)),
                    _ => first_message::peek(&mut self.request, router.max_message).await?,
                };
                let key = reader.read(&message.ok_or_else(|| reader.fault("is missing: the call has no message"))?)?;
                // A handle that has found the shard has counted the key too.
                if self.arrival.hops == 0 && !self.slot.module().is_shard() {
                    self.slot.facts().hot_keys.count(key.as_bytes());
                }
                Address::Key(key.key_hash())
            }
        };
        if let Some(hash) = address.hash() {
            self.slot = Arc::clone(self.slot.shard_of(hash));
        }
        Ok(Some(address))
    }

    /// Makes the first attempt on the fast path, if the call can take it.
    async fn attempt(
        &mut self,
        path: &str,
        method: MethodDelivery,
        context: CallContext,
        deadline: Option<Instant>,
        location: &CallLocation,
    ) -> Result<Attempt, Status> {
        let may_repeat = self.may_retry(method);
        let Self { slot, request, arrival, origin, task, .. } = self;
        let upload = mem::take(&mut self.upload);
        let is_forwarded = arrival.hops > 0;
        let requester = arrival.requester;
        let target = Guard::into_inner(slot.target());
        let message = match (&*target, upload) {
            (Target::Hosts(hosts), _) if !is_forwarded => {
                let Some(path) = FastPath::to(slot, hosts, method, context) else { return Ok(NOT_SENT) };
                return deadline::within(deadline, pin!(path.forward(request, requester, location))).await;
            }
            (Target::External(external), Upload::Whole(message))
                if is_direct(method) && !is_forwarded && external.limiter.is_none() =>
            {
                let call = ExternalCall { slot, upstream: &external.upstream, method, context, location };
                // The future is boxed, so that other calls do not carry its size.
                let mut attempt = Box::pin(call.unary(head_of(request), message, requester));
                return deadline::within(deadline, attempt.as_mut()).await;
            }
            (Target::Local(_), Upload::Whole(message)) if is_direct(method) => message,
            _ => return Ok(NOT_SENT),
        };
        // The call may wait, and must not keep an instance that has left.
        drop(target);
        let admission = slot.admission(path, context, *origin, Claim { requester, is_stream: false }, location);
        let attempt = LocalAttempt { slot, admission, message, is_forwarded, may_repeat };
        deadline::within(deadline, pin!(attempt.make(request, task))).await
    }
}

/// Serves a call that begins in this process.
pub(crate) async fn serve_local(call: IncomingCall) -> Response {
    let mut response = call.serve().await;
    // Extensions do not cross a call.
    response.extensions_mut().clear();
    response
}

/// Tells the recorder what the head of an answer says. Returns whether the body may have no end.
fn read_head(slot: &Slot, head: &mut HeaderMap, recorder: &mut CallRecorder) -> bool {
    head.remove(header::CONTENT_LENGTH);
    let page = if slot.service.is_web { Page::of(head) } else { None };
    if let Some(page) = page {
        recorder.responded(page, |route| slot.service.route(route));
    }
    // A page, and an error without a body, have their code in the headers. Other errors have it in the trailers.
    if let Some(code) = code_in(head) {
        recorder.close_with(code, head);
    }
    page.is_none_or(|page| page.is_endless)
}

/// Counts a call that ends without a module's response, and returns its error as a response.
fn refuse(status: Status, recorder: &mut CallRecorder, call_id: Option<HeaderValue>) -> Response {
    recorder.close(status.code());
    with_call_id(status.into_http(), call_id)
}

fn with_call_id(mut response: Response, call_id: Option<HeaderValue>) -> Response {
    if let Some(call_id) = call_id {
        response.headers_mut().insert(CALL_ID, call_id);
    }
    response
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use futures_util::future::BoxFuture;
    use hyper::rt::Executor as _;
    use tokio::{sync::oneshot, task::yield_now, time::timeout};

    use super::*;
    use crate::{
        BoxError,
        executor::{ConnectionTask, StreamExecutor},
        host::local::GrpcService,
    };

    struct Here;

    impl GrpcService for Here {
        fn call(&self, _: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
            yield_now().map(|()| Ok(Response::default())).boxed()
        }
    }

    #[tokio::test]
    async fn call_to_local_module_leaves_its_connection_task() {
        let slot = Arc::new(Slot::built_in("a.B", Box::new(Here)));
        let streams = StreamExecutor::staying();
        let task = CallTask::WithConnection(streams.clone());
        let (response_tx, responded) = oneshot::channel();
        let call = IncomingCall { task, ..IncomingCall::new(slot, Request::default()) };
        streams.execute(call.serve().map(|response| drop(response_tx.send(response))));
        let mut together = ConnectionTask::new(pending::<()>(), streams);
        assert!((&mut together).now_or_never().is_none());
        let responded = timeout(Duration::from_secs(30), responded).await;
        assert!(responded.is_ok(), "it waits for its connection to be polled");
    }
}
