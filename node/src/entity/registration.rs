//! [`Module::entities`], which registers an entity service without a hand-written factory.

use std::{any::TypeId, sync::Arc};

use super::{
    entities::{Entities, KeyedParts, KeyedService},
    value::EntityState,
};
use crate::{
    BoxError,
    module::{
        FactoryInputs, Module, Parameter, Requirements, ServiceSet, Shards,
        factory::{Constructor, Parameters},
    },
};

/// Number of shards for a module that doesn't specify any. Each shard costs memory and startup time, and an operator
/// can split them later.
const DEFAULT_SHARDS: u16 = 16;

/// The type for which generated code implements [`EntityServer`].
///
/// The orphan rule doesn't allow an impl for every `M: KeyedFoo`, but it does allow one that has `M` as a parameter.
#[derive(Debug)]
pub enum GeneratedServers {}

/// Builds the server of the service with the handle `H` from an `M` that implements its `KeyedFoo` trait.
#[diagnostic::on_unimplemented(
    message = "`{M}` does not implement an entity service",
    label = "this returns a `{M}`",
    note = "implement the generated `KeyedFoo` trait, which requires `option (outpost.v1.entities) = true;` on service \
         `Foo`"
)]
pub trait EntityServer<H, M> {
    /// The state of each entity.
    type State: EntityState;
    /// The generated tonic server.
    type Server: ServiceSet;

    /// Wraps the service in its server.
    fn server(service: KeyedService<M, Self::State>) -> Self::Server;
}

/// A tuple of parameters that is taken as one.
struct ParameterList<P>(P);

impl<P: Parameters<FactoryInputs> + Send> Parameter for ParameterList<P> {
    fn declare(requirements: &mut Requirements) {
        P::declare(requirements);
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(P::take(inputs))
    }
}

impl Module {
    /// Creates a module that serves an entity service.
    ///
    /// `constructor` returns a value that implements the service's generated `KeyedFoo` trait. It runs once per shard,
    /// and can take the same parameters as a [factory](Module::new). Their types are inferred from how they are used.
    ///
    /// The module is [durable](Module::durable) and has 16 shards, unless you call [`state`](Module::state) or
    /// [`sharded`](Module::sharded).
    ///
    /// Use [`Module::new`] with an [`Entities`] parameter instead if the setup is async or can fail, if one type
    /// implements several services, or to change settings such as the [idle timeout](Entities::idle_timeout).
    ///
    /// # Examples
    ///
    /// ```
    /// use outpost::prelude::*;
    /// # use outpost_docs::v1::{Count, KeyedCounter, Name};
    ///
    /// struct Counter {
    ///     changes: Broadcast<Count>,
    /// }
    ///
    /// impl KeyedCounter for Counter {
    ///     type State = Count;
    ///
    ///     async fn get(&self, count: &Entity<Count>, _: Name) -> Result<Count, Status> {
    ///         Ok(**count)
    ///     }
    ///
    ///     async fn add(&self, count: &mut Entity<Count>, _: Name) -> Result<Count, Status> {
    ///         count.value += 1;
    ///         self.changes.send(count.key(), **count)?;
    ///         Ok(**count)
    ///     }
    /// }
    ///
    /// let module = Module::entities("counter", |changes| Counter { changes });
    /// ```
    pub fn entities<C, P, H, T>(name: &str, constructor: C) -> Self
    where
        C: Constructor<P, Output: Send + Sync + 'static>,
        P: Parameters<FactoryInputs> + Send + 'static,
        T: EntityState,
        GeneratedServers: EntityServer<H, C::Output, State = T>,
    {
        let constructor = Arc::new(constructor);
        let factory = move |entities: Entities<T>, parameters: ParameterList<P>| {
            let constructor = Arc::clone(&constructor);
            // The node's message size limits only apply to a server that is built inside the future.
            async move {
                let service = entities.serve(constructor.construct(parameters.0));
                Ok::<_, BoxError>(<GeneratedServers as EntityServer<H, C::Output>>::server(service))
            }
        };
        let mut module = Self::new(name, factory).durable_by_default(Shards::new(DEFAULT_SHARDS));
        module.data.service_type = Some(TypeId::of::<KeyedParts<C::Output>>());
        module
    }
}
