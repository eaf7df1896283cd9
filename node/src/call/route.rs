//! Makes the calls of a handle.
//!
//! Each streaming kind has a function of its own. A unary call is begun, and then made, by the generated method itself:
//! requests and responses are large, and each function in between would copy them once more.

mod budgeted;
pub(crate) mod direct;
mod observed;
pub(crate) mod transport;

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use arc_swap::Guard;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use http::uri::PathAndQuery;
use outpost_proto::{id::ModuleName, shard::AsKey, v1::Delivery};
use prost::Message;
use tokio::time::Instant;
use tonic::{
    Code, Extensions, Request, Response, Status, codec::Codec, codegen::tokio_stream::Stream, metadata::MetadataMap,
};

use super::{
    attempt::Attempt,
    fast_path::FastPath,
    incoming::FirstAttempt,
    shard::key_field,
    slot::Slot,
    stream::{
        LocalStream, StreamSource, Streaming,
        request_stream::{self, CallEnd, CallGuard},
    },
    target::Target,
};
use crate::{
    context::{
        CallContext, deadline, delivery,
        direct_response::{BoxStream, CallFuture, without_reserved},
        error::{CallError, cause},
        headers,
        message::PREFIX,
        origin::Origin,
        trace::{TRACEPARENT, Trace},
    },
    host::{
        admission::WholeRequest,
        gate::{Gate, Pass, Ticket},
    },
    observe::{interceptor::Interceptors, observation::Observation, recorder::CallRecorder, stats::sample},
    security::CallingModule,
};
use transport::{SlotWay, Transport, Way};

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
        if let Some(from) = &self.from {
            let module = self.slot.facts();
            module
                .callers
                .admits_caller(from, &module.name, path)
                .map_err(|denied| self.refused(path, CallError::from(denied)))?;
        }
        let (context, deadline) = match metadata {
            None => CallContext::of_call(None).map_err(|error| self.refused(path, error))?,
            Some(metadata) => context_of(metadata).map_err(|error| self.refused(path, error))?,
        };
        let target = slot.target();
        let is_inside = match &**target {
            Target::Local(local) => local.gate.enter(context.call_path, Origin::Here).is_some(),
            _ => false,
        };
        let is_inside = AtomicBool::new(is_inside);
        Ok(HandleCall { route: self, slot, path, context, deadline, target, is_inside, observation: None })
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
            return Ok(response.map(|stream| call.streaming(call.local_stream(stream), None)));
        }
        let response = call.over_wire(call.way(), request, None, async move |transport, request| {
            transport.client().await?.server_streaming(request, PathAndQuery::from_static(path), codec).await
        });
        Ok(response.await?.map(|stream| call.streaming(StreamSource::Wire(Box::new(stream)), None)))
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
        call.over_wire(call.way(), request, Some(ended), async move |transport, request| {
            transport.client().await?.client_streaming(request, PathAndQuery::from_static(path), codec).await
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
            return Ok(response.map(|stream| call.streaming(call.local_stream(stream), Some(ongoing))));
        }
        let response = call.over_wire(call.way(), request, Some(ended), async move |transport, request| {
            transport.client().await?.streaming(request, PathAndQuery::from_static(path), codec).await
        });
        Ok(response.await?.map(|stream| call.streaming(StreamSource::Wire(Box::new(stream)), Some(ongoing))))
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
    /// Whether the call is inside the target's gate. An atomic and not a `Cell`, since the future of a call must be `Send`
    /// while it borrows this. No two threads use it at once.
    is_inside: AtomicBool,
    observation: Option<Arc<Observation>>,
}

impl Drop for HandleCall<'_> {
    #[inline]
    fn drop(&mut self) {
        self.leave(Origin::Here);
    }
}

impl HandleCall<'_> {
    /// Returns the service's local trait, if the call can be made on that now.
    #[inline]
    #[must_use]
    pub fn local<L: ?Sized + 'static>(&self) -> Option<&L> {
        match &**self.target {
            Target::Local(local) if self.is_inside.load(Relaxed) => local.direct::<L>(),
            _ => None,
        }
    }

    /// Returns the gate if the call is inside. From then on, the caller must make the call leave it.
    #[inline]
    fn take_gate(&self) -> Option<&Arc<Gate>> {
        // A swap would be a locked instruction.
        let was_inside = self.is_inside.load(Relaxed);
        self.is_inside.store(false, Relaxed);
        match &**self.target {
            Target::Local(local) if was_inside => Some(&local.gate),
            _ => None,
        }
    }

    #[inline]
    fn leave(&self, counted_as: Origin) {
        if let Some(gate) = self.take_gate() {
            gate.leave(Ticket(counted_as));
        }
    }

    /// Leaves the gate without being counted. The call enters a gate again where it is served.
    fn step_out(&self) {
        self.leave(Origin::Part);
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
        // The future is boxed, so that direct calls do not carry its size.
        Box::pin(self.over_wire(self.way(), request, None, async move |transport, request| {
            transport.client().await?.unary(request, PathAndQuery::from_static(self.path), codec).await
        }))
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
        Req: Message + Default + 'static,
        Res: Message + Default + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        if let Target::Local(local) = &**self.target
            && local.has_budget()
            && let Some(service) = local.local_trait::<L>()
        {
            return Box::pin(async move {
                let size = request.get_ref().encoded_len();
                let mut extensions = Extensions::default();
                let whole =
                    WholeRequest { headers: request.metadata_mut().as_mut(), extensions: &mut extensions, size };
                let Some(execution) = self.admit(local, whole).await? else { return self.unary(request, codec).await };
                *request.extensions_mut() = extensions;
                let service = Arc::clone(service);
                let work = Box::pin(async move { Ok(method(&service, request).await?.map(budgeted::erase)) });
                Ok(self.run(execution, work).await?.map(budgeted::restore))
            });
        }
        Box::pin(async move {
            let Some(path) = self.fast_path() else { return self.message_by(self.way(), request, codec).await };
            let mut recorder = self.send(request.metadata_mut());
            let result =
                deadline::within(self.deadline, pin!(path.call(self.path, &request, recorder.location()))).await;
            let Ok(Attempt::Message(fields, body)) = result else {
                return self.message_by(self.take_over(recorder, result), request, codec).await;
            };
            // tonic's client gives the same status.
            let message = Res::decode(body.slice(PREFIX..)).map_err(|error| Status::internal(error.to_string()));
            let code = message.as_ref().map_or_else(Status::code, |_| Code::Ok);
            self.slot.succeeded(&mut recorder, code, path.delivery != Delivery::Once);
            self.outcome(code);
            Ok(Response::from_parts(MetadataMap::from_headers(fields), message?, Extensions::default()))
        })
    }

    fn fast_path(&self) -> Option<FastPath<'_>> {
        let Target::Hosts(hosts) = &**self.target else { return None };
        FastPath::to(self.slot, hosts, self.slot.service.deliveries.of(self.path), self.context)
    }

    /// Opens the recorder of a call that is about to take the fast path.
    fn send(&self, metadata: &mut MetadataMap) -> CallRecorder {
        Trace::pass_on(self.context.baggage, metadata);
        let mut recorder = self.slot.recorder(self.path, Origin::Here, true, Some(self.route.caller()));
        recorder.share(self.context, self.observation.clone());
        recorder
    }

    /// Returns the way on which the general path takes over from an attempt of the fast path.
    fn take_over(&self, recorder: CallRecorder, mut result: Result<Attempt, Status>) -> Way {
        // The shard may be split before the answer is read, and the fences of the new shards do not apply to it.
        if let Ok(Attempt::Response(response)) = &mut result {
            response.shard = Some(Arc::clone(self.slot));
        }
        self.through_slot(Some(Box::new(FirstAttempt { recorder, result: Box::new(result) })))
    }

    fn through_slot(&self, first_attempt: Option<Box<FirstAttempt>>) -> Way {
        let observation = self.observation.clone();
        Way::Slot(SlotWay { slot: Arc::clone(self.slot), source: self.route.source(), observation, first_attempt })
    }

    /// Makes a unary call on the general path. The future is boxed, so that the fast path does not carry its size.
    fn message_by<'c, Req, Res, C>(
        &'c self,
        way: Way,
        request: Request<Req>,
        codec: C,
    ) -> BoxFuture<'c, Result<Response<Res>, Status>>
    where
        Req: Message + Default + 'static,
        Res: Message + Default + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        Box::pin(
            self.over_wire(way, request, None, move |transport, request| transport.message(self.path, request, codec)),
        )
    }

    fn local_stream<T>(&self, stream: BoxStream<T>) -> StreamSource<T> {
        // The stream outlives this `HandleCall`, so it takes over the place at the gate.
        let pass = self.take_gate().map(|gate| Pass::of(gate, Ticket(Origin::Here)));
        let slot = Arc::clone(self.slot);
        StreamSource::Local(LocalStream::new(slot, self.path, self.route.source(), self.context, stream, pass))
    }

    /// Returns the stream that the caller reads. It keeps the call's deadline and observation.
    fn streaming<T>(&self, source: StreamSource<T>, ongoing: Option<CallGuard>) -> Streaming<T> {
        self.outcome(Code::Cancelled);
        Streaming::new(source, self.context.deadline, ongoing, self.observation.clone())
    }

    fn way(&self) -> Way {
        match &**self.target {
            Target::Remote(remote) => Way::Remote(remote.clone()),
            _ => self.through_slot(None),
        }
    }

    /// Makes the call as a request of gRPC: within this process if the service is here, but can't be called directly.
    async fn over_wire<Req, T, F>(
        &self,
        way: Way,
        mut request: Request<Req>,
        ended: Option<CallEnd>,
        call: impl FnOnce(Transport, Request<Req>) -> F,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.step_out();
        if let Some(deadline) = self.context.deadline {
            deadline::write(deadline, request.metadata_mut().as_mut());
        }
        Trace::pass_on(self.context.baggage, request.metadata_mut());
        let mut call = Box::pin(call(Transport { way, ended }, request).map_err(late_not_cancelled));
        let result = deadline::within(self.deadline, call.as_mut()).await;
        self.outcome(result.as_ref().map_or_else(Status::code, |_| Code::Ok));
        let mut response = result?;
        response.extensions_mut().clear();
        Ok(response)
    }
}

/// Checks the metadata of a call, and returns what [`CallContext::of_call`] does.
fn context_of(metadata: &mut MetadataMap) -> Result<(CallContext, Option<Instant>), CallError> {
    without_reserved(metadata, headers::strip_request);
    delivery::identify(metadata.as_mut(), false)?;
    match CallContext::of_call(metadata.get(deadline::HEADER).map(|timeout| timeout.as_encoded_bytes()))? {
        (_, Some(deadline)) if deadline <= Instant::now() => Err(CallError::DeadlineExceeded),
        started => Ok(started),
    }
}

/// Turns CANCELLED into DEADLINE_EXCEEDED where a deadline has passed: tonic's channel enforces the deadline too, and
/// uses the wrong code if it comes first.
fn late_not_cancelled(status: Status) -> Status {
    let is_late = cause::<tonic::TimeoutExpired>(&status).is_some();
    if is_late { CallError::DeadlineExceeded.into() } else { status }
}
