//! `Module::entities`, which registers an entity service.
//!
//! It is an ordinary factory underneath. It finds the server through an impl that is generated for every `KeyedFoo`, so
//! applications need neither a macro nor a second way to define a service.

use std::{marker::PhantomData, sync::Arc};

use futures_util::future::{self, BoxFuture};
use outpost_core::BoxError;
use outpost_module::{
    Factory, FactoryInputs, Parameter, Requirements, ServiceSet, Services,
    factory::{Constructor, NoServices, Parameters},
    services,
};

use crate::{
    entities::{EntitySetup, KeyedService},
    value::EntityState,
};

/// The type for which generated code implements [`EntityServer`].
///
/// The orphan rule doesn't allow an impl for every `M: KeyedFoo`, but it does allow one that has `M` as a parameter.
#[derive(Debug)]
pub enum GeneratedServers {}

/// Builds the server of the service with the handle `H` from an `M` that implements its `KeyedFoo` trait.
pub trait EntityServer<H, M> {
    /// The state of each entity.
    type State: EntityState;
    /// The generated tonic server.
    type Server: ServiceSet;

    /// Wraps the service in its server.
    fn server(service: KeyedService<M, Self::State>) -> Self::Server;
}

/// The implementation of several entity services that share their entities. `H` is a tuple of their handles.
///
/// Return this from the constructor of `Module::entities` if `M` implements more than one `KeyedFoo` trait. The
/// module serves the listed services, of which there can be up to four.
///
/// ```
/// use outpost::{Module, WithServices};
/// # use outpost_docs::{counter::Counter, v1::CounterHandle};
///
/// let module = Module::entities("counter", || WithServices::<_, (CounterHandle,)>::new(Counter));
/// ```
#[derive(Debug)]
pub struct WithServices<M, H>(M, PhantomData<fn() -> H>);

impl<M, H> WithServices<M, H> {
    /// Wraps a value that implements the `KeyedFoo` trait of each service in `H`.
    pub fn new(methods: M) -> Self {
        Self(methods, PhantomData)
    }
}

/// A value that the constructor of `Module::entities` can return.
///
/// The compiler infers `K`, which only serves to keep the impls from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not implement an entity service",
    label = "this returns a `{Self}`",
    note = "implement the generated `KeyedFoo` trait, which requires `option (outpost.v1.entities) = true;` on service \
         `Foo`",
    note = "`WithServices` lists handles, as in `WithServices<Shop, (CartHandle, WishlistHandle)>`",
    note = "the constructor can also be async, or return a `Result<_, E>` where `E: Into<outpost::BoxError>`"
)]
pub trait IntoEntityService<K>: Send + 'static {
    /// The type that implements the `KeyedFoo` traits.
    type Methods: Send + Sync + 'static;
    /// The state of each entity.
    type State: EntityState;
    /// The generated tonic servers.
    type Servers: ServiceSet;

    /// Finishes the construction.
    fn into_methods(self) -> BoxFuture<'static, Result<Self::Methods, BoxError>>;
    /// Wraps the service in its servers.
    fn servers(service: KeyedService<Self::Methods, Self::State>) -> Self::Servers;
}

/// Marks the implementation of a single service, which has the handle `H`.
#[derive(Debug)]
pub struct Single<H>(PhantomData<H>);
/// Marks a [`WithServices`].
#[derive(Debug)]
pub struct Listed;
/// Marks a `Result`.
#[derive(Debug)]
pub struct Fallible<K>(PhantomData<K>);
/// Marks a future.
#[derive(Debug)]
pub struct Async<K>(PhantomData<K>);

impl<H, M: Send + Sync + 'static> IntoEntityService<Single<H>> for M
where
    GeneratedServers: EntityServer<H, M>,
{
    type Methods = M;
    type State = <GeneratedServers as EntityServer<H, M>>::State;
    type Servers = <GeneratedServers as EntityServer<H, M>>::Server;

    fn into_methods(self) -> BoxFuture<'static, Result<M, BoxError>> {
        Box::pin(future::ok(self))
    }

    fn servers(service: KeyedService<M, Self::State>) -> Self::Servers {
        <GeneratedServers as EntityServer<H, M>>::server(service)
    }
}

impl<K, S: IntoEntityService<K>, E: Into<BoxError> + Send + 'static> IntoEntityService<Fallible<K>> for Result<S, E> {
    type Methods = S::Methods;
    type State = S::State;
    type Servers = S::Servers;

    fn into_methods(self) -> BoxFuture<'static, Result<S::Methods, BoxError>> {
        match self {
            Ok(service) => service.into_methods(),
            Err(error) => Box::pin(future::err(error.into())),
        }
    }

    fn servers(service: KeyedService<S::Methods, S::State>) -> S::Servers {
        S::servers(service)
    }
}

impl<K, S: IntoEntityService<K>, F: Future<Output = S> + Send + 'static> IntoEntityService<Async<K>> for F {
    type Methods = S::Methods;
    type State = S::State;
    type Servers = S::Servers;

    fn into_methods(self) -> BoxFuture<'static, Result<S::Methods, BoxError>> {
        Box::pin(async move {
            let methods = self.await.into_methods();
            methods.await
        })
    }

    fn servers(service: KeyedService<S::Methods, S::State>) -> S::Servers {
        S::servers(service)
    }
}

/// The type of `services(first).and(second)..`, given the type of the list so far and the remaining handles.
macro_rules! server_list {
    ($list:ty) => { $list };
    ($list:ty, $next:ident $(, $rest:ident)*) => {
        server_list!(Services<$list, <GeneratedServers as EntityServer<$next, M>>::Server> $(, $rest)*)
    };
}

macro_rules! with_services {
    ($first:ident $(, $other:ident)*) => {
        impl<M, T, $first $(, $other)*> IntoEntityService<Listed> for WithServices<M, ($first, $($other),*)>
        where
            Self: 'static,
            M: Send + Sync + 'static,
            T: EntityState,
            GeneratedServers: EntityServer<$first, M, State = T> $(+ EntityServer<$other, M, State = T>)*,
        {
            type Methods = M;
            type State = T;
            type Servers =
                server_list!(Services<<GeneratedServers as EntityServer<$first, M>>::Server, NoServices> $(, $other)*);

            fn into_methods(self) -> BoxFuture<'static, Result<M, BoxError>> {
                Box::pin(future::ok(self.0))
            }

            fn servers(service: KeyedService<M, T>) -> Self::Servers {
                services(<GeneratedServers as EntityServer<$first, M>>::server(service.clone()))
                    $(.and(<GeneratedServers as EntityServer<$other, M>>::server(service.clone())))*
            }
        }
    };
}

with_services!(A);
with_services!(A, B);
with_services!(A, B, C);
with_services!(A, B, C, D);

/// A tuple of parameters that is taken as one.
pub struct ParameterList<P>(P);

impl<P: Parameters<FactoryInputs> + Send> Parameter for ParameterList<P> {
    fn declare(requirements: &mut Requirements) {
        P::declare(requirements);
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(P::take(inputs))
    }
}

/// Returns the factory of a module whose entity service is built by `constructor`.
pub fn factory<C, P, S, K>(
    constructor: C,
) -> impl Factory<(EntitySetup<S::State>, ParameterList<P>), Output = S::Servers>
where
    C: Constructor<P, Output = S>,
    P: Parameters<FactoryInputs> + Send + 'static,
    S: IntoEntityService<K>,
    K: 'static,
{
    let constructor = Arc::new(constructor);
    move |entities: EntitySetup<S::State>, parameters: ParameterList<P>| {
        let constructor = Arc::clone(&constructor);
        // The node's message size limits only apply to a server that is built inside the future.
        async move {
            let methods = constructor.construct(parameters.0).into_methods();
            Ok::<_, BoxError>(S::servers(entities.serve(methods.await?)))
        }
    }
}
