//! The calls behind the methods of a Rust service's handle.

use std::marker::PhantomData;

use bytes::{Buf as _, BufMut as _};
use outpost_call::{
    context::{
        direct_response::BoxStream,
        wire::{Decode as _, Encode as _},
    },
    routing::{
        route::{HandleCall, Method, Route},
        stream::Streaming,
    },
};
use tonic::{
    Request, Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::{
    envelope::{JsonRequest, JsonResponse, MethodArgs, Returns},
    refusal::{RefusalCodec, ServiceError},
};

/// Starts a call to a unary method. `L` is the service's local trait.
///
/// The rest of the call is generated inline, because another async function would copy the arguments again.
#[inline]
pub fn begin<'a, L: ?Sized + 'static, A: MethodArgs>(
    route: &'a Route,
    request: &mut Request<JsonRequest<A>>,
) -> Result<HandleCall<'a>, Status> {
    let message = request.get_ref();
    message.check()?;
    let shard = match message.key() {
        None => route.any_shard(),
        key => route.shard("key", key)?,
    };
    route.begin_at::<L, _>(shard, A::PATH, request)
}

/// Calls a method that returns a stream.
pub async fn open_stream<L, A, T, E>(
    route: &Route,
    message: JsonRequest<A>,
    method: Method<L, Request<JsonRequest<A>>, BoxStream<T>>,
    refusals: &RefusalCodec<E>,
) -> Result<Streaming<T>, ServiceError<E>>
where
    L: ?Sized + 'static,
    A: Returns<T>,
    T: Send + Sync + 'static,
{
    let route = checked_route(route, &message).map_err(ServiceError::Failed)?;
    let response = route.server_stream(A::PATH, Request::new(message), StreamCodec::new(), method).await;
    Ok(response.map_err(|status| refusals.error_of(status))?.into_inner())
}

/// Calls a method whose stream is reopened after an interruption. `advance` moves the arguments past an item.
pub async fn open_resumed_stream<L, A, T, E>(
    route: &Route,
    message: JsonRequest<A>,
    method: Method<L, Request<JsonRequest<A>>, BoxStream<T>>,
    refusals: &RefusalCodec<E>,
    advance: fn(&mut JsonRequest<A>, &T),
) -> Result<Streaming<T>, ServiceError<E>>
where
    L: ?Sized + 'static,
    A: Returns<T> + Clone,
    T: Send + Sync + 'static,
{
    let route = checked_route(route, &message).map_err(ServiceError::Failed)?;
    let response = route.resumed_stream(A::PATH, Request::new(message), StreamCodec::new, method, advance).await;
    Ok(response.map_err(|status| refusals.error_of(status))?.into_inner())
}

fn checked_route<A: MethodArgs>(route: &Route, message: &JsonRequest<A>) -> Result<Route, Status> {
    message.check()?;
    match message.key() {
        None => Ok(route.to(route.any_shard())),
        key => Ok(route.to(route.shard("key", key)?)),
    }
}

/// The tonic codec with which a handle sends the arguments `A` and receives items of type `T`.
struct StreamCodec<A, T>(PhantomData<fn(A) -> T>);

impl<A, T> StreamCodec<A, T> {
    fn new() -> Self {
        Self(PhantomData)
    }
}

impl<A: Returns<T>, T: Send + Sync + 'static> Codec for StreamCodec<A, T> {
    type Encode = JsonRequest<A>;
    type Decode = T;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::new()
    }

    fn decoder(&mut self) -> Self {
        Self::new()
    }
}

impl<A: MethodArgs, T> Encoder for StreamCodec<A, T> {
    type Item = JsonRequest<A>;
    type Error = Status;

    fn encode(&mut self, request: JsonRequest<A>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&request.to_wire()?);
        Ok(())
    }
}

impl<A: Returns<T>, T: Send + Sync> Decoder for StreamCodec<A, T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        Ok(Some(JsonResponse::<A, T>::from_wire(buffer.copy_to_bytes(buffer.remaining()))?.0))
    }
}
