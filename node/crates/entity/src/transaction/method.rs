//! Connects the methods of an entity service to their entities.
//!
//! These functions are instantiated for every method of the application, so they leave as much as possible to the
//! non-generic steps in [`turn`](crate::transaction::turn).

use std::pin::pin;

use outpost_call::context::wire::{Decode, Encode};
use outpost_proto::shard::AsKey;
use tonic::{Extensions, Request, Response, Status};

use super::run_to_end::RunToEnd;
use crate::{
    entities::KeyedService,
    value::{Entity, EntityState},
};

/// A static description of an entity service, emitted by generated code.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "generated code constructs this in a constant")]
pub struct EntityService {
    /// The fully qualified service name.
    pub name: &'static str,
    /// Returns the service's encoded descriptors.
    pub descriptors: fn() -> Option<&'static [u8]>,
    /// The name and key field path of each method.
    pub methods: &'static [(&'static str, &'static str)],
}

/// An async method of `S` that takes the entity reference `E`. Unlike `AsyncFn`, this requires a `Send` future.
pub trait EntityMethod<'a, S: 'a, E, Arg, Res>: Send + 'static {
    /// The future that the method returns.
    type Future: Future<Output = Result<Res, Status>> + Send;

    /// Calls the method.
    fn call(self, methods: &'a S, entity: E, argument: Arg) -> Self::Future;
}

impl<'a, S: 'a, E, Arg, Res, F, Fut> EntityMethod<'a, S, E, Arg, Res> for F
where
    F: FnOnce(&'a S, E, Arg) -> Fut + Send + 'static,
    Fut: Future<Output = Result<Res, Status>> + Send,
{
    type Future = Fut;

    #[inline]
    fn call(self, methods: &'a S, entity: E, argument: Arg) -> Fut {
        self(methods, entity, argument)
    }
}

/// Calls a read-only method, given its index in [`EntityService::methods`].
///
/// `key` returns the request's key field, and `decode` converts the request into the method's argument.
///
/// # Errors
///
/// Returns the method's error, or an error if the key is invalid or the entity cannot be locked or loaded.
///
/// # Cancel safety
///
/// Dropping the future cancels the method.
#[inline]
#[expect(clippy::manual_async_fn, reason = "callers cannot infer that the future is `Send`")]
pub fn read_entity<S, T, K, Req, Arg, Res>(
    keyed: &KeyedService<S, T>,
    service: &'static EntityService,
    index: u16,
    request: Request<Req>,
    key: fn(&Req) -> Option<&K>,
    decode: fn(Req) -> Result<Arg, Status>,
    method: impl for<'a> EntityMethod<'a, S, &'a Entity<T>, Arg, Res>,
) -> impl Future<Output = Result<Response<Res>, Status>> + Send
where
    S: Send + Sync + 'static,
    T: EntityState,
    K: AsKey + Sync,
    Req: Send + Sync,
    Arg: Send,
    Res: Send,
{
    async move {
        let visit = keyed.0.entities.visit(service, index, key(request.get_ref())).await?;
        let entity = visit.read().await?;
        let running = pin!(method.call(keyed.methods(), entity.downcast_ref(), decode(request.into_inner())?));
        Ok(Response::new(visit.run(running).await?))
    }
}

/// Calls a mutating method as a transaction. The arguments are the same as for [`read_entity`].
///
/// # Errors
///
/// Returns the same errors as [`read_entity`], or an error if the commit fails.
///
/// # Cancel safety
///
/// If the future is dropped after the method has started, the call continues in the background.
#[inline]
pub fn write_entity<'s, S, T, K, Req, Arg, Res>(
    keyed: &'s KeyedService<S, T>,
    service: &'static EntityService,
    index: u16,
    request: Request<Req>,
    key: fn(&Req) -> Option<&K>,
    decode: fn(Req) -> Result<Arg, Status>,
    method: impl for<'a> EntityMethod<'a, S, &'a mut Entity<T>, Arg, Res>,
) -> RunToEnd<'s, Result<Response<Res>, Status>>
where
    S: Send + Sync + 'static,
    T: EntityState,
    K: AsKey + Sync + 'static,
    Req: Encode + 'static,
    Arg: Send + 'static,
    Res: Encode + Decode + 'static,
{
    let owned = keyed.clone();
    let call = async move {
        let visit = owned.0.entities.visit(service, index, key(request.get_ref())).await?;
        let mut turn = visit.write(request.metadata()).await?;
        if turn.needs_recall(request.metadata())
            && let Some(cached) = turn.recall(request.metadata(), request.get_ref()).await?
        {
            let Ok(response) = Res::from_wire(cached) else {
                return Err(turn.response_not_cached().into_sourced_status());
            };
            return Ok(Response::new(response));
        }
        let result = match decode(request.into_inner()) {
            Ok(argument) => visit.run(pin!(method.call(owned.methods(), turn.entity().downcast_mut(), argument))).await,
            Err(status) => Err(status),
        };
        let mut response = None;
        let metadata = turn.end(result.map(|message| &*response.insert(message) as &dyn Encode)).await?;
        let response = response.expect("a call only succeeds if its method did");
        Ok(Response::from_parts(metadata, response, Extensions::default()))
    };
    RunToEnd::new(&keyed.0.entities.context.tasks, Box::pin(call))
}
