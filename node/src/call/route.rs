//! Makes the calls of a handle.
//!
//! Each streaming kind has a function of its own. A unary call is begun, and then made, by the generated method itself:
//! requests and responses are large, and each function in between would copy them once more.

mod budgeted;
mod observed;

use std::{
    error::Error as _,
    fmt,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use arc_swap::Guard;
use futures_util::future::BoxFuture;
use http::uri::PathAndQuery;
use outpost_proto::{id::ModuleName, shard::AsKey};
use prost::Message;
use tokio::time::{Instant, Sleep};
use tonic::{
    Code, Request, Response, Status, body::Body, client::Grpc, codec::Codec, codegen::tokio_stream::Stream,
    metadata::MetadataMap,
};

use super::{
    fast_path, incoming,
    shard::key_field,
    slot::Slot,
    stream::{
        LocalStream, Streaming,
        request_stream::{self, CallEnd},
    },
    target::{RemoteTransport, Target},
};
use crate::{
    BoxError,
    context::{
        CallContext, deadline, delivery,
        direct_answer::{BoxStream, CallFuture, as_from_wire, without_reserved},
        error::CallError,
        headers, message,
        origin::Origin,
        trace::{TRACEPARENT, Trace},
    },
    host::{
        gate::{CutWait, Gate, GateEntry, Pass, Refusal},
        local::Direct,
        panics,
    },
    machine::probes,
    observe::{
        figures::{Locality, Source, sample},
        interceptor::Interceptors,
        observation::Observation,
        recorder::CallRecorder,
    },
    security::CallingModule,
};

/// A method of a service's local trait.
pub(crate) type Method<L, Req, Res> = for<'a> fn(&'a L, Req) -> CallFuture<'a, Res>;

/// Boxes a response stream: once for each call, not for each message.
pub fn box_stream<T>(stream: impl Stream<Item = Result<T, Status>> + Send + 'static) -> BoxStream<T> {
    Box::pin(stream)
}

/// The route from a handle to its service. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Route {
    pub(super) slot: Arc<Slot>,
    /// The module that holds the handle, if a module does.
    from: Option<Arc<CallingModule>>,
    interceptors: Option<Arc<Interceptors>>,
    /// Whether the handle has interceptors, or the module has layers.
    is_intercepted: bool,
}

/// The slot of a key's shard.
#[derive(Debug, Clone, Copy)]
pub struct ShardSlot<'a>(&'a Arc<Slot>);

impl Route {
    pub(crate) fn new(slot: Arc<Slot>) -> Self {
        Self { is_intercepted: !slot.facts().observer.layers.is_empty(), slot, from: None, interceptors: None }
    }

    /// Returns the route of a module's handle.
    pub(crate) fn of_module(from: ModuleName, slot: Arc<Slot>) -> Self {
        Self { from: Some(Arc::new(CallingModule::new(from))), ..Self::new(slot) }
    }

    /// Begins a call: checks that the module may make it, finds its deadline, removes what would not cross a wire, and
    /// looks up where the service is. Extensions are facts of one process, and never cross a call.
    ///
    /// `L` is the trait that the caller asks [`HandleCall::local`] for, or `()` if the call is never direct.
    ///
    /// # Errors
    /// The module may not make the call, its id is not valid, its deadline has passed, or calls are nested too deep.
    #[inline]
    pub fn begin<L: ?Sized + 'static, T>(
        &self,
        path: &'static str,
        request: &mut Request<T>,
    ) -> Result<HandleCall<'_>, Status> {
        self.begin_at::<L, T>(ShardSlot(&self.slot), path, request)
    }

    /// Finds the shard of a key. `field` names the key for people.
    ///
    /// # Errors
    /// The module is sharded, and the key is missing, empty or too long.
    #[inline]
    pub fn shard(&self, field: &str, key: Option<&impl AsKey>) -> Result<ShardSlot<'_>, Status> {
        if self.slot.router().is_none() {
            return Ok(ShardSlot(&self.slot));
        }
        key.ok_or_else(|| key_field::fault(field, "is missing"))?.with_bytes(|key| {
            key_field::check(field, key)?;
            self.slot.facts().hot_keys.count(key);
            Ok(ShardSlot(self.slot.shard_of(key.key_hash())))
        })
    }

    /// Returns the route to one shard.
    #[must_use]
    pub fn to(&self, ShardSlot(slot): ShardSlot<'_>) -> Self {
        Self { slot: Arc::clone(slot), from: self.from.clone(), interceptors: self.interceptors.clone(), ..*self }
    }

    /// Begins a call at a shard, as [`Route::begin`] does.
    ///
    /// # Errors
    /// The errors of [`Route::begin`].
    #[inline]
    pub fn begin_at<'a, L: ?Sized + 'static, T>(
        &'a self,
        ShardSlot(slot): ShardSlot<'a>,
        path: &'static str,
        request: &mut Request<T>,
    ) -> Result<HandleCall<'a>, Status> {
        request.extensions_mut().clear();
        let metadata = request.metadata_mut();
        let is_bare = metadata.is_empty();
        if sample::is_due()
            || self.is_intercepted
            || CallContext::is_recorded()
            || !is_bare && metadata.as_ref().contains_key(TRACEPARENT)
        {
            let (call, extensions) = self.begin_observed(slot, path, metadata, |call| call.local::<L>().is_some())?;
            *request.extensions_mut() = extensions;
            return Ok(call);
        }
        self.enter(slot, path, (!is_bare).then_some(metadata))
    }

    #[inline(always)]
    fn enter<'a>(
        &'a self,
        slot: &'a Arc<Slot>,
        path: &'static str,
        metadata: Option<&mut MetadataMap>,
    ) -> Result<HandleCall<'a>, Status> {
        let refused = |error: CallError| self.refused(path, error);
        if let Some(from) = &self.from {
            let module = self.slot.facts();
            module.callers.admits_caller(from, &module.name, path).map_err(|denied| refused(denied.into()))?;
        }
        let (context, deadline) = match metadata {
            None => CallContext::of_call(None).map_err(refused)?,
            Some(metadata) => context_of(metadata).map_err(refused)?,
        };
        let target = slot.target();
        let entered = match &**target {
            Target::Local(local) => local.gate.enter(context.call_path, Origin::Here),
            _ => None,
        };
        Ok(HandleCall {
            route: self,
            slot,
            path,
            context,
            deadline,
            target,
            entered: GateEntry::new(entered),
            observation: None,
        })
    }

    /// Makes a call with one request and a stream of responses.
    ///
    /// # Errors
    /// The errors of [`Route::begin`] and [`HandleCall::unary`].
    /// # Cancel safety
    /// Dropping the future, or the stream that it returned, ends the call.
    pub async fn server_stream<L, Req, Res, C>(
        &self,
        path: &'static str,
        mut request: Request<Req>,
        codec: C,
        direct: Method<L, Request<Req>, BoxStream<Res>>,
    ) -> Result<Response<Streaming<Res>>, Status>
    where
        L: ?Sized + 'static,
        Req: Send + Sync + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        let call = self.begin::<L, _>(path, &mut request)?;
        if let Some(service) = call.local::<L>() {
            let response = call.direct(|| direct(service, request)).await?;
            return Ok(response.map(|stream| {
                Streaming::local(call.stream(stream), call.context.deadline, None).observed(&call.observation)
            }));
        }
        let response = call.over_wire(request, None, async move |mut grpc, request| {
            grpc.ready().await.map_err(Status::from_error)?;
            grpc.server_streaming(request, PathAndQuery::from_static(path), codec).await
        });
        Ok(response
            .await?
            .map(|stream| Streaming::wire(stream, call.context.deadline, None).observed(&call.observation)))
    }

    /// Makes a call with a stream of requests and one response.
    ///
    /// # Errors
    /// The errors of [`Route::begin`] and [`HandleCall::unary`].
    /// # Cancel safety
    /// Dropping the future ends the call. Requests that the module has not read are not sent.
    pub async fn client_stream<L, S, Res, C>(
        &self,
        path: &'static str,
        mut request: Request<S>,
        codec: C,
        direct: Method<L, Request<tonic::Streaming<S::Item>>, Res>,
    ) -> Result<Response<Res>, Status>
    where
        L: ?Sized + 'static,
        S: Stream<Item: Send + Sync + 'static> + Send + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = S::Item, Decode = Res> + Send + 'static,
    {
        let call = self.begin::<L, _>(path, &mut request)?;
        let (_ongoing, ended) = request_stream::ongoing();
        if let Some(service) = call.local::<L>() {
            let request = request.map(|messages| request_stream::streaming(messages, ended));
            return call.direct(|| direct(service, request)).await;
        }
        call.over_wire(request, Some(ended), async move |mut grpc, request| {
            grpc.ready().await.map_err(Status::from_error)?;
            grpc.client_streaming(request, PathAndQuery::from_static(path), codec).await
        })
        .await
    }

    /// Makes a call with a stream of requests and a stream of responses.
    ///
    /// # Errors
    /// The errors of [`Route::begin`] and [`HandleCall::unary`].
    /// # Cancel safety
    /// Dropping the future, or the stream that it returned, ends the call.
    pub async fn bidi<L, S, Res, C>(
        &self,
        path: &'static str,
        mut request: Request<S>,
        codec: C,
        direct: Method<L, Request<tonic::Streaming<S::Item>>, BoxStream<Res>>,
    ) -> Result<Response<Streaming<Res>>, Status>
    where
        L: ?Sized + 'static,
        S: Stream<Item: Send + Sync + 'static> + Send + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = S::Item, Decode = Res> + Send + 'static,
    {
        let call = self.begin::<L, _>(path, &mut request)?;
        let (ongoing, ended) = request_stream::ongoing();
        if let Some(service) = call.local::<L>() {
            let request = request.map(|messages| request_stream::streaming(messages, ended));
            let response = call.direct(|| direct(service, request)).await?;
            return Ok(response.map(|stream| {
                Streaming::local(call.stream(stream), call.context.deadline, Some(ongoing)).observed(&call.observation)
            }));
        }
        let response = call.over_wire(request, Some(ended), async move |mut grpc, request| {
            grpc.ready().await.map_err(Status::from_error)?;
            grpc.streaming(request, PathAndQuery::from_static(path), codec).await
        });
        Ok(response
            .await?
            .map(|stream| Streaming::wire(stream, call.context.deadline, Some(ongoing)).observed(&call.observation)))
    }
}

/// A call that a handle makes.
#[derive(Debug)]
pub struct HandleCall<'a> {
    route: &'a Route,
    slot: &'a Arc<Slot>,
    path: &'static str,
    context: CallContext,
    /// The deadline to enforce; `None` if an outer call enforces it.
    deadline: Option<Instant>,
    target: Guard<Arc<Target>>,
    /// The call's place at the gate, if the call is inside.
    entered: GateEntry,
    observation: Option<Arc<Observation>>,
}

impl Drop for HandleCall<'_> {
    #[inline]
    fn drop(&mut self) {
        self.leave();
    }
}

impl HandleCall<'_> {
    /// Returns the service's local trait, if the call can be made on that now.
    #[inline]
    #[must_use]
    pub fn local<L: ?Sized + 'static>(&self) -> Option<&L> {
        match &**self.target {
            Target::Local(local) if self.entered.is_some() => local.direct::<L>(),
            _ => None,
        }
    }

    #[inline]
    fn leave(&self) {
        if let (Some(entered), Target::Local(local)) = (self.entered.take(), &**self.target) {
            local.gate.leave(entered);
        }
    }

    /// Leaves the gate without being counted. The call enters a gate again where it is served.
    fn step_out(&self) {
        if let (Some(entered), Target::Local(local)) = (self.entered.take(), &**self.target) {
            local.gate.leave(entered.as_part());
        }
    }

    /// Makes the call on the local trait.
    #[inline]
    pub fn direct<'c, T>(&'c self, make: impl FnOnce() -> CallFuture<'c, T>) -> DirectCall<'c, T> {
        let timer = self.deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
        let gate = match &**self.target {
            Target::Local(local) => Some(&*local.gate),
            _ => None,
        };
        DirectCall {
            future: panics::catch(self.slot.shard(), self.path, make).ok(),
            timer,
            call: self,
            gate,
            waits: CutWait::default(),
        }
    }

    /// Makes the call through a tonic client: the module is on another node, or behind an interceptor, or has yet to
    /// start.
    ///
    /// # Errors
    /// The module's status, or one of the framework's.
    pub fn unary<'c, Req, Res, C>(
        &'c self,
        request: Request<Req>,
        codec: C,
    ) -> BoxFuture<'c, Result<Response<Res>, Status>>
    where
        Req: Send + Sync + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        self.unary_by(self.way(), request, codec)
    }

    /// Makes the call as [`HandleCall::unary`] does, for messages of prost. A call to a module on another node takes the
    /// [fast path](crate::call::fast_path) if it can. A call to a module here that has a budget is made on `method`.
    ///
    /// # Errors
    /// The errors of [`HandleCall::unary`].
    pub fn message<'c, L, Req, Res, C>(
        &'c self,
        mut request: Request<Req>,
        codec: C,
        method: Method<L, Request<Req>, Res>,
    ) -> BoxFuture<'c, Result<Response<Res>, Status>>
    where
        L: ?Sized + Send + Sync + 'static,
        Req: Message + 'static,
        Res: Message + Default + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        if let Target::Local(local) = &**self.target
            && let Some(bulkhead) = &local.bulkhead
            && let Some(service) = bulkhead.direct.as_ref().and_then(Direct::get::<L>)
        {
            return Box::pin(async move {
                let Some(pass) = self.admit(local, bulkhead, request.get_ref().encoded_len()).await? else {
                    return self.unary(request, codec).await;
                };
                *request.extensions_mut() = self.serve_directly(request.metadata_mut())?;
                let service = Arc::clone(service);
                let work = Box::pin(async move { Ok(method(&service, request).await?.map(budgeted::erase)) });
                Ok(self.run(bulkhead, pass, work).await?.map(budgeted::restore))
            });
        }
        Box::pin(async move {
            let Target::Hosts(hosts) = &**self.target else { return self.unary(request, codec).await };
            let mut recorder = self.send(request.metadata_mut());
            let short = fast_path::call(self.slot, self.path, self.context, hosts, &request);
            let tried = deadline::within(self.deadline, pin!(short)).await;
            let answer = match tried {
                Ok(fast_path::Tried::Answered(response)) => Ok(response),
                Ok(fast_path::Tried::NotRun) => {
                    recorder.forget();
                    return self.unary(request, codec).await;
                }
                Ok(fast_path::Tried::Other(answer)) => self.unary_by(Way::Answered(Some(answer)), request, codec).await,
                Err(status) => Err(status),
            };
            let code = answer.as_ref().map_or_else(Status::code, |_| Code::Ok);
            recorder.close(code);
            self.outcome(code);
            answer
        })
    }

    /// Opens the recorder of a call that is about to take the fast path.
    fn send(&self, metadata: &mut MetadataMap) -> CallRecorder {
        Trace::pass_on(self.context.baggage, metadata);
        let series = self.slot.service.series(self.path, self.route.caller());
        let mut recorder = CallRecorder::open(&self.slot.facts().observer, Origin::Here, true, Some(series));
        recorder.share(self.observation.clone());
        recorder.location().elsewhere(self.slot.shard().place(Locality::Remote));
        recorder
    }

    /// Makes a unary call through a tonic client. The future is boxed, so that direct calls do not carry its size.
    fn unary_by<'c, Req, Res, C>(
        &'c self,
        way: Way,
        request: Request<Req>,
        codec: C,
    ) -> BoxFuture<'c, Result<Response<Res>, Status>>
    where
        Req: Send + Sync + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        Box::pin(self.by(way, request, None, |grpc, request| one_message(grpc, request, self.path, codec)))
    }

    fn stream<T>(&self, stream: BoxStream<T>) -> LocalStream<T> {
        // The stream outlives this `HandleCall`, so it takes over the place at the gate.
        let pass = match (self.entered.take(), &**self.target) {
            (Some(entered), Target::Local(local)) => Some(Pass::of(&local.gate, entered)),
            _ => None,
        };
        LocalStream::new(Arc::clone(self.slot), self.path, self.route.source(), self.context, stream, pass)
    }

    /// Makes the call through a tonic client: within this process if the service is here, but can't be called directly.
    async fn over_wire<Req, T, F>(
        &self,
        request: Request<Req>,
        ended: Option<CallEnd>,
        call: impl FnOnce(Grpc<Transport>, Request<Req>) -> F,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.by(self.way(), request, ended, call).await
    }

    fn way(&self) -> Way {
        match &**self.target {
            Target::Remote(remote) => Way::Remote(remote.clone()),
            _ => Way::Local(Arc::clone(self.slot), self.route.source(), self.observation.clone()),
        }
    }

    async fn by<Req, T, F>(
        &self,
        way: Way,
        mut request: Request<Req>,
        ended: Option<CallEnd>,
        call: impl FnOnce(Grpc<Transport>, Request<Req>) -> F,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.step_out();
        if let Some(deadline) = self.context.deadline {
            write_deadline(deadline, request.metadata_mut());
        }
        Trace::pass_on(self.context.baggage, request.metadata_mut());
        let transport = Transport { way, ended };
        // A module of the same program is trusted to send messages of a reasonable size. The direct path has no limit
        // either.
        let call = call(Grpc::new(transport).max_decoding_message_size(usize::MAX), request);
        let answer = match self.deadline {
            None => Box::pin(call).await,
            Some(deadline) => match Box::pin(deadline::enforce(deadline, call)).await {
                Ok(answer) => answer.map_err(late_not_cancelled),
                Err(late) => Err(late.into()),
            },
        };
        self.outcome(answer.as_ref().map_or_else(Status::code, |_| Code::Ok));
        let mut response = answer?;
        response.extensions_mut().clear();
        Ok(response)
    }
}

/// Checks the metadata of a call, and returns what [`CallContext::of_call`] does.
fn context_of(metadata: &mut MetadataMap) -> Result<(CallContext, Option<Instant>), CallError> {
    without_reserved(metadata, headers::strip_request);
    delivery::check_call_id(metadata)?;
    match CallContext::of_call(metadata.get(deadline::HEADER).map(|timeout| timeout.as_encoded_bytes()))? {
        (_, Some(deadline)) if deadline <= Instant::now() => Err(CallError::DeadlineExceeded),
        begun => Ok(begun),
    }
}

/// Makes a unary call through a tonic client.
async fn one_message<Req, Res, C>(
    mut grpc: Grpc<Transport>,
    request: Request<Req>,
    path: &'static str,
    codec: C,
) -> Result<Response<Res>, Status>
where
    Req: Send + Sync + 'static,
    Res: Send + Sync + 'static,
    C: Codec<Encode = Req, Decode = Res> + Send + 'static,
{
    grpc.ready().await.map_err(Status::from_error)?;
    grpc.unary(request, PathAndQuery::from_static(path), codec).await
}

/// A call on a service's local trait. Panics are caught, the deadline holds, and what would not cross a wire does not
/// cross here either. Dropping the future ends the call.
pub struct DirectCall<'a, T> {
    /// The method's future. `None` after its end, or if the method panicked before it returned one.
    future: Option<CallFuture<'a, T>>,
    timer: Option<Pin<Box<Sleep>>>,
    call: &'a HandleCall<'a>,
    /// The gate that the call is inside.
    gate: Option<&'a Gate>,
    waits: CutWait,
}

impl<T> Drop for DirectCall<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if let Some(gate) = self.gate {
            self.waits.end(gate);
        }
        if self.future.is_some() {
            self.end(Code::Cancelled);
        }
    }
}

impl<T> DirectCall<'_, T> {
    #[cold]
    fn fail(&mut self, error: CallError) -> Poll<Result<Response<T>, Status>> {
        let status = Status::from(error);
        self.end(status.code());
        Poll::Ready(Err(status))
    }

    #[cold]
    fn end(&mut self, code: Code) {
        panics::discard(self.call.slot.shard(), self.call.path, self.future.take());
        self.call.failed(code);
    }
}

// A response is never pinned.
impl<T> Unpin for DirectCall<'_, T> {}

impl<T> Future for DirectCall<'_, T> {
    type Output = Result<Response<T>, Status>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.future.is_none() {
            return this.fail(CallError::Panicked);
        }
        if let Some(gate) = this.gate.filter(|gate| gate.is_cut(false)) {
            return this.fail(Refusal::Cut.of(this.call.slot.module(), gate.epoch()));
        }
        let mut polled =
            match panics::poll(this.call.slot.shard(), this.call.path, this.call.context, &mut this.future, cx) {
                Ok(polled) => polled,
                Err(panic) => return this.fail(panic),
            };
        if polled.is_ready()
            && let Some(gate) = this.gate
            && let Err(refusal) = gate.may_answer()
        {
            return this.fail(refusal.of(this.call.slot.module(), gate.epoch()));
        }
        match &mut polled {
            Poll::Ready(Ok(response)) => {
                if let Some(gate) = this.gate {
                    probes::passes(this.call.slot.module(), gate.epoch(), None, None);
                }
                response.extensions_mut().clear();
                if !response.metadata().is_empty() {
                    without_reserved(response.metadata_mut(), headers::strip);
                }
                polled
            }
            Poll::Ready(Err(_)) => polled.map_err(|status| {
                let status = as_from_wire(status);
                this.call.failed(status.code());
                status
            }),
            Poll::Pending => {
                if this.timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
                    return this.fail(CallError::DeadlineExceeded);
                }
                match this.gate {
                    Some(gate) if this.waits.poll_cut(gate, false, cx).is_ready() => {
                        this.fail(Refusal::Cut.of(this.call.slot.module(), gate.epoch()))
                    }
                    _ => Poll::Pending,
                }
            }
        }
    }
}

impl<T> fmt::Debug for DirectCall<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DirectCall").finish_non_exhaustive()
    }
}

pub(crate) fn write_deadline(deadline: Instant, metadata: &mut MetadataMap) {
    let mut headers = std::mem::take(metadata).into_headers();
    deadline::write(deadline, &mut headers);
    *metadata = MetadataMap::from_headers(headers);
}

/// Turns CANCELLED into DEADLINE_EXCEEDED where a deadline has passed: tonic's channel enforces the deadline too, and
/// uses the wrong code if it comes first.
fn late_not_cancelled(status: Status) -> Status {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::TimeoutExpired>() {
            return CallError::DeadlineExceeded.into();
        }
        cause = error.source();
    }
    status
}

/// The transport of a handle's tonic client, for one call.
struct Transport {
    way: Way,
    /// The end of the call, if the call has a stream of requests.
    ended: Option<CallEnd>,
}

enum Way {
    Local(Arc<Slot>, Source, Option<Arc<Observation>>),
    Remote(RemoteTransport),
    /// The answer has arrived, and the client only reads it.
    Answered(Option<message::Response>),
}

impl tower::Service<message::Request> for Transport {
    type Response = message::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<message::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.way {
            Way::Local(..) | Way::Answered(_) => Poll::Ready(Ok(())),
            Way::Remote(remote) => remote.poll_ready(cx),
        }
    }

    fn call(&mut self, request: message::Request) -> Self::Future {
        let request = match self.ended.take() {
            Some(ended) => request.map(|body| Body::new(request_stream::ResettingBody::new(body, ended))),
            None => request,
        };
        match &mut self.way {
            Way::Local(slot, source, observation) => {
                let (slot, source, observation) = (Arc::clone(slot), source.clone(), observation.take());
                Box::pin(async move { Ok(incoming::serve_local(slot, request, source, observation).await) })
            }
            Way::Remote(remote) => remote.call(request),
            Way::Answered(response) => {
                let response = response.take().ok_or_else(|| "an answer is read once".into());
                Box::pin(std::future::ready(response))
            }
        }
    }
}
