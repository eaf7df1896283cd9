//! `Module::entities`, which registers an entity service.
//!
//! It is an ordinary factory underneath. It finds the server through an impl that is generated for every `KeyedFoo`, and
//! for every Rust service whose methods take an `Entity`.

use std::{marker::PhantomData, sync::Arc};

use futures_util::future::{self, BoxFuture};
use outpost_core::BoxError;
use outpost_module::{
    Factory, FactoryInputs, ServiceSet, Services,
    factory::{Async, Constructor, Fallible, NoServices, ParameterList, Parameters},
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

/// Builds the server of the service with the handle `H` from an `M` that implements it for entities of type `T`.
///
/// If `T` were an associated type, it would have to be as visible as `M`.
pub trait EntityServer<H, M, T> {
    /// The generated server.
    type Server: ServiceSet;

    /// Wraps the service in its server.
    fn server(service: KeyedService<M, T>) -> Self::Server;
}

/// The implementation of several entity services that share their entities. `H` is a tuple of their handles.
///
/// Return this from the constructor of `Module::entities` if `M` implements more than one `KeyedFoo` trait. The
/// module serves the listed services, of which there can be up to four.
///
/// ```
/// use outpost::{Module, WithServices};
/// # use outpost_docs::{proto_counter::Counter, v1::CounterHandle};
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
    note = "add `#[outpost::service]` to an `impl` block whose methods take an `Entity`, or implement the `KeyedFoo` \
         trait that is generated for a service with `option (outpost.v1.entities) = true;`",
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

/// Marks the implementation of a single service, which has the handle `H` and entities of type `T`.
#[derive(Debug)]
pub struct Single<H, T>(PhantomData<(H, T)>);
/// Marks a [`WithServices`] that has entities of type `T`.
#[derive(Debug)]
pub struct Listed<T>(PhantomData<T>);
impl<H, M: Send + Sync + 'static, T: EntityState> IntoEntityService<Single<H, T>> for M
where
    GeneratedServers: EntityServer<H, M, T>,
{
    type Methods = M;
    type State = T;
    type Servers = <GeneratedServers as EntityServer<H, M, T>>::Server;

    fn into_methods(self) -> BoxFuture<'static, Result<M, BoxError>> {
        Box::pin(future::ok(self))
    }

    fn servers(service: KeyedService<M, Self::State>) -> Self::Servers {
        <GeneratedServers as EntityServer<H, M, T>>::server(service)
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
        server_list!(Services<$list, <GeneratedServers as EntityServer<$next, M, T>>::Server> $(, $rest)*)
    };
}

macro_rules! with_services {
    ($first:ident $(, $other:ident)*) => {
        impl<M, T, $first $(, $other)*> IntoEntityService<Listed<T>> for WithServices<M, ($first, $($other),*)>
        where
            Self: 'static,
            M: Send + Sync + 'static,
            T: EntityState,
            GeneratedServers: EntityServer<$first, M, T> $(+ EntityServer<$other, M, T>)*,
        {
            type Methods = M;
            type State = T;
            type Servers =
                server_list!(Services<<GeneratedServers as EntityServer<$first, M, T>>::Server, NoServices> $(, $other)*);

            fn into_methods(self) -> BoxFuture<'static, Result<M, BoxError>> {
                Box::pin(future::ok(self.0))
            }

            fn servers(service: KeyedService<M, T>) -> Self::Servers {
                services(<GeneratedServers as EntityServer<$first, M, T>>::server(service.clone()))
                    $(.and(<GeneratedServers as EntityServer<$other, M, T>>::server(service.clone())))*
            }
        }
    };
}

with_services!(A);
with_services!(A, B);
with_services!(A, B, C);
with_services!(A, B, C, D);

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
