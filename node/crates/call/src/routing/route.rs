//! The runtime support behind generated handles.
//!
//! Each kind of streaming call has a dedicated function here. Unary calls are instead started and driven by the
//! generated method itself, because requests and responses are large and every intermediate function would copy them
//! again.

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
use bytes::Bytes;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use http::uri::PathAndQuery;
use outpost_proto::{id::ModuleName, shard::AsKey};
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
    target::SlotTarget,
};
use crate::{
    auth::callers::CallingModule,
    context::{
        CallContext, chain, deadline, delivery,
        direct_response::{BoxStream, CallFuture, strip_reserved},
        error::{CallError, cause},
        headers,
        message::{AnyMessage, PREFIX},
        open_transactions,
        origin::CallOrigin,
        reads::ReadLog,
        trace::{TRACEPARENT, Trace},
        wire::{Decode, Encode},
    },
    host::{
        admission::BufferedRequest,
        gate::{Gate, GateGuard, GateTicket},
    },
    observe::{interceptor::Interceptors, observation::Observation, recorder::CallRecorder, stats::sample},
};
use transport::{HandleTransport, SlotTransport, TransportKind};

/// A pointer to a method of a service's local trait.
pub type Method<L, Req, Res> = for<'a> fn(&'a L, Req) -> CallFuture<'a, Res>;

/// Decodes a response message into a variable of the caller.
type DecodeInto<'a> = dyn FnMut(Bytes) -> Result<(), Status> + Send + 'a;

/// Boxes a response stream. This allocates once per call, not once per message.
pub fn box_stream<T>(stream: impl Stream<Item = Result<T, Status>> + Send + 'static) -> BoxStream<T> {
    Box::pin(stream)
}

/// The route from a handle to its service. Cloning a `Route` is cheap.
#[derive(Debug, Clone)]
pub struct Route {
    pub(super) slot: Arc<Slot>,
    /// Module that owns the handle, or `None` if the handle is used outside of a module.
    from: Option<Arc<CallingModule>>,
    interceptors: Option<Arc<Interceptors>>,
    /// Whether the handle has interceptors or the target module has layers.
    is_intercepted: bool,
}

/// A reference to the slot of the shard that owns a key.
#[derive(Debug, Clone, Copy)]
pub struct ShardSlot<'a>(&'a Arc<Slot>);

impl Route {
    #[doc(hidden)]
    pub fn new(slot: Arc<Slot>) -> Self {
        Self { is_intercepted: !slot.module_info().observer.layers.is_empty(), slot, from: None, interceptors: None }
    }

    /// Creates a route for a handle owned by the module `from`.
    #[doc(hidden)]
    pub fn of_module(from: ModuleName, slot: Arc<Slot>) -> Self {
        Self { from: Some(Arc::new(CallingModule::new(from))), ..Self::new(slot) }
    }

    /// Starts a call.
    ///
    /// This authorizes the caller, determines the deadline, and resolves the service's current location. It also
    /// removes everything from the request that would not survive a network hop, including extensions.
    ///
    /// `L` is the trait that will be passed to [`HandleCall::local`].
    ///
    /// # Errors
    ///
    /// Returns an error if the calling module is not authorized, the call ID is invalid, the deadline has already
    /// passed, or the maximum call depth is exceeded.
    #[inline]
    pub fn begin<L: ?Sized + 'static, T>(
        &self,
        path: &'static str,
        request: &mut Request<T>,
    ) -> Result<HandleCall<'_>, Status> {
        self.begin_at::<L, T>(ShardSlot(&self.slot), path, request)
    }

    /// Returns the shard for a call that any of them can serve, preferring one on this node.
    #[inline]
    #[must_use]
    pub fn any_shard(&self) -> ShardSlot<'_> {
        match self.slot.router() {
            None => ShardSlot(&self.slot),
            Some(_) => ShardSlot(self.slot.shard_of(self.slot.near_hash())),
        }
    }

    /// Returns the shard that owns `key`. `field` is the name of the key field, for use in error messages.
    ///
    /// # Errors
    ///
    /// Returns an error if the module is sharded and the key is missing, empty or too long.
    #[inline]
    pub fn shard(&self, field: &str, key: Option<&impl AsKey>) -> Result<ShardSlot<'_>, Status> {
        if self.slot.router().is_none() {
            return Ok(ShardSlot(&self.slot));
        }
        key.ok_or_else(|| key_field::fault(field, "is missing"))?.with_bytes(|key| {
            key_field::check(field, key)?;
            self.slot.module_info().hot_keys.count(key);
            if let Some(reads) = ReadLog::current()
                && let Some(changes) = self.slot.module_info().entity_changes.get()
            {
                reads.add_entity(&self.slot.module_info().name, key, changes);
            }
            Ok(ShardSlot(self.slot.shard_of(key.key_hash())))
        })
    }

    /// Returns a route to the given shard.
    #[must_use]
    pub fn to(&self, ShardSlot(slot): ShardSlot<'_>) -> Self {
        Self { slot: Arc::clone(slot), from: self.from.clone(), interceptors: self.interceptors.clone(), ..*self }
    }

    /// Starts a call to a specific shard.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Route::begin`].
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
        // Keep observation off the hot path. An unobserved call pays only for these checks (INV-10).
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
        open_transactions::check_call(path);
        if let Some(from) = &self.from {
            let module = self.slot.module_info();
            module
                .callers
                .authorize_caller(from, &module.name, path)
                .map_err(|denied| self.refused(path, CallError::from(denied)))?;
        }
        let (context, deadline) = match metadata {
            None => CallContext::for_call(None).map_err(|error| self.refused(path, error))?,
            Some(metadata) => context_of(metadata).map_err(|error| self.refused(path, error))?,
        };
        let target = slot.target();
        // Entering the gate now keeps the instance from being drained before the direct call completes. If the gate is
        // closed, the call takes the general path and waits there. So does a call that has to wait for a commit.
        let is_inside = match &**target {
            SlotTarget::Local(local) if !chain::is_output_held() => {
                local.gate.enter(context.call_path, CallOrigin::Here).is_some()
            }
            _ => false,
        };
        let is_inside = AtomicBool::new(is_inside);
        Ok(HandleCall { route: self, slot, path, context, deadline, target, is_inside, observation: None })
    }

    /// Makes a server-streaming call.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Route::begin`] and [`HandleCall::unary`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future or the returned stream cancels the call.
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
        let response = call.over_wire(call.via(), request, None, async move |transport, request| {
            transport.client().await?.server_streaming(request, PathAndQuery::from_static(path), codec).await
        });
        Ok(response.await?.map(|stream| call.streaming(StreamSource::Wire(Box::new(stream)), None)))
    }

    /// Makes a client-streaming call.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Route::begin`] and [`HandleCall::unary`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call. Request messages that the module has not read yet are not sent.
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
        call.over_wire(call.via(), request, Some(ended), async move |transport, request| {
            transport.client().await?.client_streaming(request, PathAndQuery::from_static(path), codec).await
        })
        .await
    }

    /// Makes a bidirectional streaming call.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Route::begin`] and [`HandleCall::unary`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future or the returned stream cancels the call.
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
        let response = call.over_wire(call.via(), request, Some(ended), async move |transport, request| {
            transport.client().await?.streaming(request, PathAndQuery::from_static(path), codec).await
        });
        Ok(response.await?.map(|stream| call.streaming(StreamSource::Wire(Box::new(stream)), Some(ongoing))))
    }
}

/// An in-progress call made through a handle.
#[derive(Debug)]
pub struct HandleCall<'a> {
    route: &'a Route,
    slot: &'a Arc<Slot>,
    path: &'static str,
    context: CallContext,
    /// Deadline to enforce, or `None` if there is no deadline or an outer call already enforces it.
    deadline: Option<Instant>,
    target: Guard<Arc<SlotTarget>>,
    /// Whether the call has entered the target's gate.
    ///
    /// This is never accessed concurrently. It is an atomic rather than a `Cell` only because the call's future borrows
    /// it and must be `Send`.
    is_inside: AtomicBool,
    observation: Option<Arc<Observation>>,
}

impl Drop for HandleCall<'_> {
    #[inline]
    fn drop(&mut self) {
        self.leave(CallOrigin::Here);
    }
}

impl HandleCall<'_> {
    /// Returns the service's local trait object if the call can be made directly.
    #[inline]
    #[must_use]
    pub fn local<L: ?Sized + 'static>(&self) -> Option<&L> {
        match &**self.target {
            SlotTarget::Local(local) if self.is_inside.load(Relaxed) => local.direct::<L>(),
            _ => None,
        }
    }

    /// Returns the gate if the call has entered it. The caller becomes responsible for leaving the gate.
    #[inline]
    fn take_gate(&self) -> Option<&Arc<Gate>> {
        // A separate load and store avoids the locked instruction that `swap` would require.
        let was_inside = self.is_inside.load(Relaxed);
        self.is_inside.store(false, Relaxed);
        match &**self.target {
            SlotTarget::Local(local) if was_inside => Some(&local.gate),
            _ => None,
        }
    }

    #[inline]
    fn leave(&self, counted_as: CallOrigin) {
        if let Some(gate) = self.take_gate() {
            gate.leave(GateTicket(counted_as));
        }
    }

    /// Leaves the admission gate without counting the call. The call will pass through a gate again on the node that
    /// eventually serves it.
    fn leave_uncounted(&self) {
        self.leave(CallOrigin::Part);
    }

    /// Makes a unary call through a tonic client, with any codec.
    ///
    /// # Errors
    ///
    /// Returns the error status from the module, or a status generated by the framework.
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
        // Boxed so that this path doesn't increase the size of the future for direct calls.
        Box::pin(self.over_wire(self.via(), request, None, async move |transport, request| {
            transport.client().await?.unary(request, PathAndQuery::from_static(self.path), codec).await
        }))
    }

    /// Makes a unary call with messages that Outpost encodes itself.
    ///
    /// This behaves like [`HandleCall::unary`], with two optimizations. A call to a remote module uses the [fast
    /// path](super::fast_path) when possible, and a call to a local module with a budget invokes `method` without
    /// encoding the messages.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`HandleCall::unary`].
    pub fn message<'c, L, Req, Res>(
        &'c self,
        mut request: Request<Req>,
        method: Method<L, Request<Req>, Res>,
    ) -> BoxFuture<'c, Result<Response<Res>, Status>>
    where
        L: ?Sized + Send + Sync + 'static,
        Req: Encode + 'static,
        Res: Decode + 'static,
    {
        if let SlotTarget::Local(local) = &**self.target
            && local.has_budget()
            && !chain::is_output_held()
            && let Some(service) = local.local_trait::<L>()
        {
            return Box::pin(async move {
                let size = request.get_ref().size_hint();
                let mut extensions = Extensions::default();
                let whole =
                    BufferedRequest { headers: request.metadata_mut().as_mut(), extensions: &mut extensions, size };
                // If the instance did not admit the call, let the general path locate the module.
                let Some(execution) = self.admit(local, whole).await? else { return self.encoded(request).await };
                *request.extensions_mut() = extensions;
                let service = Arc::clone(service);
                let work = Box::pin(async move { Ok(method(&service, request).await?.map(budgeted::erase)) });
                Ok(self.run(execution, work).await?.map(budgeted::restore))
            });
        }
        self.encoded(request)
    }

    /// Makes a unary call with messages that are always encoded, even if the module is local.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`HandleCall::unary`].
    pub fn encoded<Req, Res>(&self, request: Request<Req>) -> BoxFuture<'_, Result<Response<Res>, Status>>
    where
        Req: Encode + 'static,
        Res: Decode + 'static,
    {
        let (metadata, extensions, message) = request.into_parts();
        let request = message.into_message().map(|message| Request::from_parts(metadata, extensions, message));
        Box::pin(async move {
            let mut message = None;
            let mut decode = |encoded| Res::from_wire(encoded).map(|decoded| message = Some(decoded));
            let metadata = self.call_encoded(request?, &mut decode).await?;
            let message = message.expect("a call only succeeds if its response was decoded");
            Ok(Response::from_parts(metadata, message, Extensions::default()))
        })
    }

    /// Passes the encoded response to `decode`, and returns its metadata.
    ///
    /// The message types are erased so that this code is compiled only once instead of once per method.
    async fn call_encoded(
        &self,
        mut request: Request<Box<dyn AnyMessage>>,
        decode: &mut DecodeInto<'_>,
    ) -> Result<MetadataMap, Status> {
        let Some(fast_path) = self.fast_path(request.metadata()) else {
            return self.message_via(self.via(), request, decode).await;
        };
        let mut recorder = self.send(request.metadata_mut());
        let result =
            deadline::within(self.deadline, pin!(fast_path.call(self.path, &request, recorder.location()))).await;
        let Ok(Attempt::Message(fields, body)) = result else {
            return self.message_via(self.take_over(recorder, result), request, decode).await;
        };
        let decoded = decode(body.slice(PREFIX..));
        let code = decoded.as_ref().map_or_else(Status::code, |()| Code::Ok);
        self.slot.succeeded(&mut recorder, code, fast_path.idempotent);
        self.outcome(code);
        decoded?;
        Ok(MetadataMap::from_headers(fields))
    }

    fn fast_path(&self, metadata: &MetadataMap) -> Option<FastPath<'_>> {
        let SlotTarget::HostSet(hosts) = &**self.target else { return None };
        // Only the general path waits for the calling entity's commit.
        if chain::is_output_held() {
            return None;
        }
        FastPath::to(self.slot, hosts, self.slot.service.deliveries.of_call(self.path, metadata.as_ref()), self.context)
    }

    /// Propagates the trace context and opens a recorder for a call that is about to take the fast path.
    fn send(&self, metadata: &mut MetadataMap) -> CallRecorder {
        Trace::pass_on(self.context.baggage, metadata);
        let mut recorder = self.slot.recorder(self.path, CallOrigin::Here, true, Some(self.route.caller()));
        recorder.share(self.context, self.observation.clone());
        recorder
    }

    /// Hands the result of a fast-path attempt over to the general path.
    fn take_over(&self, recorder: CallRecorder, mut result: Result<Attempt, Status>) -> TransportKind {
        // Pin the response to this slot. The shard may be split before the response is read, and the fences of the new
        // shards don't apply to it.
        if let Ok(Attempt::Response(response)) = &mut result {
            response.shard = Some(Arc::clone(self.slot));
        }
        self.through_slot(Some(Box::new(FirstAttempt { recorder, result: Box::new(result) })))
    }

    fn through_slot(&self, first_attempt: Option<Box<FirstAttempt>>) -> TransportKind {
        let observation = self.observation.clone();
        TransportKind::Slot(SlotTransport {
            slot: Arc::clone(self.slot),
            source: self.route.source(),
            observation,
            first_attempt,
        })
    }

    /// Makes a unary call on the general path. The future is boxed to keep the fast path's future small.
    fn message_via<'c>(
        &'c self,
        via: TransportKind,
        request: Request<Box<dyn AnyMessage>>,
        decode: &'c mut DecodeInto<'_>,
    ) -> BoxFuture<'c, Result<MetadataMap, Status>> {
        let response = self.over_wire(via, request, None, move |transport, request| async move {
            let (metadata, message, extensions) = transport.message(self.path, request).await?.into_parts();
            decode(message)?;
            Ok(Response::from_parts(metadata, (), extensions))
        });
        Box::pin(response.map_ok(|response| response.into_parts().0))
    }

    fn local_stream<T>(&self, stream: BoxStream<T>) -> StreamSource<T> {
        // The stream outlives this `HandleCall`, so it takes over the gate pass.
        let pass = self.take_gate().map(|gate| GateGuard::of(gate, GateTicket(CallOrigin::Here)));
        let slot = Arc::clone(self.slot);
        StreamSource::Local(LocalStream::new(slot, self.path, self.route.source(), self.context, stream, pass))
    }

    /// Wraps `source` in the stream that is returned to the caller. The stream takes over the call's deadline and its
    /// `Observation`.
    fn streaming<T>(&self, source: StreamSource<T>, ongoing: Option<CallGuard>) -> Streaming<T> {
        // The call counts as cancelled unless the stream is read to the end, which overwrites this outcome.
        self.outcome(Code::Cancelled);
        Streaming::of_call(source, self.context.deadline, ongoing, self.observation.clone())
    }

    fn via(&self) -> TransportKind {
        match &**self.target {
            SlotTarget::Remote(remote) => TransportKind::Remote(remote.clone()),
            _ => self.through_slot(None),
        }
    }

    /// Makes the call as a gRPC request. The request stays in process if the service is local but cannot be called
    /// directly.
    async fn over_wire<Req, T, F>(
        &self,
        via: TransportKind,
        mut request: Request<Req>,
        ended: Option<CallEnd>,
        call: impl FnOnce(HandleTransport, Request<Req>) -> F,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.leave_uncounted();
        chain::wait_until_durable().await?;
        if let Some(deadline) = self.context.deadline {
            deadline::write(deadline, request.metadata_mut().as_mut());
        }
        Trace::pass_on(self.context.baggage, request.metadata_mut());
        let mut call = Box::pin(call(HandleTransport { via, ended }, request).map_err(map_timeout_status));
        let result = deadline::within(self.deadline, call.as_mut()).await;
        self.outcome(result.as_ref().map_or_else(Status::code, |_| Code::Ok));
        let mut response = result?;
        // Extensions wouldn't survive a network hop, so clear them even if the call stayed in process.
        response.extensions_mut().clear();
        Ok(response)
    }
}

/// Sanitizes and validates the request metadata, then builds the context with [`CallContext::for_call`].
fn context_of(metadata: &mut MetadataMap) -> Result<(CallContext, Option<Instant>), CallError> {
    strip_reserved(metadata, headers::strip_request);
    delivery::check_call_id(metadata.as_ref())?;
    match CallContext::for_call(metadata.get(deadline::HEADER).map(|timeout| timeout.as_encoded_bytes()))? {
        (_, Some(deadline)) if deadline <= Instant::now() => Err(CallError::DeadlineExceeded),
        started => Ok(started),
    }
}

/// Maps tonic's timeout error to `DEADLINE_EXCEEDED`.
///
/// A tonic channel also enforces the deadline, but reports `CANCELLED` if its timer fires before ours.
fn map_timeout_status(status: Status) -> Status {
    let is_late = cause::<tonic::TimeoutExpired>(&status).is_some();
    if is_late { CallError::DeadlineExceeded.into() } else { status }
}
