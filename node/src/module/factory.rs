//! Defines factories: async functions whose parameters declare what a module needs.

use std::{
    any::{Any, TypeId, type_name},
    future::Future,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use outpost_placement::StateClass;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tonic::{body::Body, server::NamedService};

use super::{
    Broadcast, Config, Context, direct_of,
    resource::{Resource, Resources},
    state_maker::StateMaker,
};
use crate::{
    BoxError,
    broadcast::hub::Hub,
    call::{handle::Handle, route::Route, table::Table},
    config::ModuleConfig,
    host::local::{Local, Tonic},
    state::snapshot::{ErasedState, Snapshot, State},
    store::shard_store::ShardStore,
};

/// The needs of a module, collected from the parameters of its factory.
#[derive(Debug, Default)]
pub struct Needs {
    /// Full names of the services that the module calls.
    pub(crate) services: Vec<&'static str>,
    /// The reader of the module's configuration.
    pub(crate) config: Option<ModuleConfig>,
    /// A constructor for each parameter that is a state.
    pub(crate) states: Vec<StateMaker>,
    /// The type of each resource that the module takes, with its name.
    pub(crate) resources: Vec<(TypeId, &'static str)>,
    /// The full names of the events that the module publishes.
    pub(crate) events: Vec<String>,
    /// Whether the module makes one-way calls.
    pub(crate) sends: bool,
}

/// The source of the parameters for one instance of a module.
#[derive(Debug)]
pub struct Supply {
    pub(crate) context: Context,
    pub(crate) table: Arc<Table>,
    /// The module's configuration: a `T` if the factory takes `Config<T>`. Each instance of the module gets a copy.
    pub(crate) config: Option<Arc<Mutex<Box<dyn Any + Send>>>>,
    /// The state of this instance: a `T` if the factory takes `State<T>`.
    pub(crate) state: Option<ErasedState>,
    pub(crate) class: StateClass,
    /// The instance's rows in the node's store, if the module keeps its state there.
    pub(crate) rows: Option<Arc<ShardStore>>,
    /// The values that several parameters of this instance share.
    pub(crate) extensions: http::Extensions,
    pub(crate) resources: Resources,
    pub(crate) topics: Arc<Hub>,
}

/// A type that a factory may take as a parameter: a generated handle, [`Config`], [`State`],
/// [`Entities`](crate::Entities), [`Durable`](crate::Durable), [`DurableMap`](crate::DurableMap),
/// [`Outbox`](crate::Outbox), [`Topic`](crate::Topic), [`Broadcast`],
/// [`Resource`] or [`Context`].
///
/// `S` supplies the parameter. The functions of [`App::provide`](crate::App::provide) and
/// [`App::command`](crate::App::command) belong to no module, and have other parameters.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be a parameter here",
    label = "this function takes a `{Self}`",
    note = "a module's factory takes generated handles (`CartHandle`), `outpost::Config<T>` where T: Serialize + \
            Deserialize + Clone, `outpost::State<T>` where T: Snapshot, `outpost::Entities<T>`, `outpost::Durable<T>`, \
            `outpost::DurableMap<T>`, `outpost::Outbox`, `outpost::Topic<M>`, \
            `outpost::Broadcast<M>`, `outpost::Resource<T>`, and `outpost::Context`",
    note = "a stored `T` needs `Clone`, `Default` and serde's traits, and `M` is a protobuf message with `prost::Name`",
    note = "the factory of a resource takes `Config<T>`, `Resource<T>` or `Metrics`; a command takes `Resource<T>` or `Arguments`"
)]
pub trait Parameter<S = Supply>: Sized + Send {
    #[doc(hidden)]
    fn declare(needs: &mut Needs);
    #[doc(hidden)]
    fn take(supply: &mut S) -> Self;
}

// Or the compiler would say of each wrong parameter that it is no handle.
#[diagnostic::do_not_recommend]
impl<H: Handle> Parameter for H {
    fn declare(needs: &mut Needs) {
        needs.services.push(H::SERVICE);
    }

    fn take(supply: &mut Supply) -> Self {
        let slot = supply.table.service(H::SERVICE).expect("the program was checked to have the service");
        // Policies and figures know modules, and not their shards.
        let module = outpost_proto::id::ModuleName::parse(supply.context.module().module())
            .expect("a shard is named after its module");
        H::from_route(Route::of_module(module, Arc::clone(slot)))
    }
}

impl Parameter for Context {
    fn declare(_: &mut Needs) {}

    fn take(supply: &mut Supply) -> Self {
        supply.context.clone()
    }
}

impl<T> Parameter for Config<T>
where
    T: Serialize + DeserializeOwned + Clone + Send + 'static,
{
    fn declare(needs: &mut Needs) {
        needs.config = Some(ModuleConfig::of::<T>());
    }

    fn take(supply: &mut Supply) -> Self {
        let config = supply.config.as_ref().and_then(|config| config.lock().downcast_ref::<T>().cloned());
        Self::new(config.expect("the configuration was read as this type"))
    }
}

impl<T: Send + Sync + 'static> Parameter for Resource<T> {
    fn declare(needs: &mut Needs) {
        needs.resources.push((TypeId::of::<T>(), type_name::<T>()));
    }

    fn take(supply: &mut Supply) -> Self {
        supply.resources.get()
    }
}

impl<M: prost::Name + Default + 'static> Parameter for Broadcast<M> {
    fn declare(_: &mut Needs) {}

    fn take(supply: &mut Supply) -> Self {
        Self::of(&supply.topics).owned_by(supply.class.is_some().then(|| supply.context.clone()))
    }
}

impl<T: Snapshot> Parameter for State<T> {
    fn declare(needs: &mut Needs) {
        needs.states.push(StateMaker::of::<T>());
    }

    fn take(supply: &mut Supply) -> Self {
        let state = supply.state.as_ref().and_then(ErasedState::state);
        state.expect("the program was checked to have one state, of this type")
    }
}

/// An async function that builds a module's services, or a resource. `P` is the tuple of its parameters, which are 12 at
/// most.
pub trait Factory<P, S = Supply>: Send + Sync + 'static {
    /// The value that the factory builds.
    type Output: Send + 'static;
    #[doc(hidden)]
    fn declare(needs: &mut Needs);
    #[doc(hidden)]
    fn build(&self, supply: S) -> BoxFuture<'static, Result<Self::Output, BoxError>>;
}

// The shape of the function and its parameters are separate bounds, so that the compiler names the one that is wrong.
impl<F: AsyncFunction<P>, P: Parameters<S>, S> Factory<P, S> for F {
    type Output = F::Built;

    fn declare(needs: &mut Needs) {
        P::declare(needs);
    }

    fn build(&self, mut supply: S) -> BoxFuture<'static, Result<F::Built, BoxError>> {
        self.call_with(P::take(&mut supply))
    }
}

/// An async function that returns a `Result`. `P` is the tuple of its parameters.
#[diagnostic::on_unimplemented(
    message = "this is not a factory",
    note = "a factory is `async fn(..) -> Result<S, E>` with `E: Into<outpost::BoxError>`, and 12 parameters at the most"
)]
pub trait AsyncFunction<P>: Send + Sync + 'static {
    type Built: Send + 'static;

    fn call_with(&self, parameters: P) -> BoxFuture<'static, Result<Self::Built, BoxError>>;
}

/// A tuple of [`Parameter`]s.
pub trait Parameters<S> {
    fn declare(needs: &mut Needs);
    fn take(supply: &mut S) -> Self;
}

macro_rules! factory {
    ($($parameter:ident),*) => {
        impl<F, Fut, T, E, $($parameter),*> AsyncFunction<($($parameter,)*)> for F
        where
            F: Fn($($parameter),*) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<T, E>> + Send + 'static,
            T: Send + 'static,
            E: Into<BoxError>,
        {
            type Built = T;

            #[allow(non_snake_case, reason = "each value has the name of its type")]
            fn call_with(&self, ($($parameter,)*): ($($parameter,)*)) -> BoxFuture<'static, Result<T, BoxError>> {
                let built = self($($parameter),*);
                Box::pin(async move { built.await.map_err(Into::into) })
            }
        }

        #[allow(unused_variables, clippy::unused_unit, reason = "there may be no parameter")]
        impl<S, $($parameter: Parameter<S>),*> Parameters<S> for ($($parameter,)*) {
            fn declare(needs: &mut Needs) {
                $($parameter::declare(needs);)*
            }

            fn take(supply: &mut S) -> Self {
                ($($parameter::take(supply),)*)
            }
        }
    };
}

factory!();
factory!(P1);
factory!(P1, P2);
factory!(P1, P2, P3);
factory!(P1, P2, P3, P4);
factory!(P1, P2, P3, P4, P5);
factory!(P1, P2, P3, P4, P5, P6);
factory!(P1, P2, P3, P4, P5, P6, P7);
factory!(P1, P2, P3, P4, P5, P6, P7, P8);
factory!(P1, P2, P3, P4, P5, P6, P7, P8, P9);
factory!(P1, P2, P3, P4, P5, P6, P7, P8, P9, P10);
factory!(P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11);
factory!(P1, P2, P3, P4, P5, P6, P7, P8, P9, P10, P11, P12);

/// A service that a factory built.
#[derive(Debug)]
pub struct BuiltService {
    pub(crate) service: String,
    pub(crate) local: Local,
}

/// The services that a factory builds: one tonic server, or several joined by [`services`].
///
/// A server is anything that tonic's own `Router` takes: a generated `FooServer`, one with an interceptor, one in layers
/// (`tonic::service::LayerExt::named_layer` keeps its name), or one written by hand.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a tonic server",
    note = "a factory builds a `FooServer`, one in an interceptor or in layers with a name \
            (`tonic::service::LayerExt::named_layer`), or several: `outpost::services(a).and(b)`",
    note = "register a factory that returns a router with `Module::web`, and one that returns `()` with `Module::worker`"
)]
pub trait ServiceSet: Send + 'static {
    #[doc(hidden)]
    fn names() -> Vec<&'static str>;
    #[doc(hidden)]
    fn into_built(self) -> Vec<BuiltService>;
}

impl<S, B> ServiceSet for S
where
    S: tower::Service<http::Request<Body>, Response = http::Response<B>> + NamedService,
    S: Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    fn names() -> Vec<&'static str> {
        vec![S::NAME]
    }

    fn into_built(self) -> Vec<BuiltService> {
        let direct = direct_of(&self);
        vec![BuiltService { service: S::NAME.to_owned(), local: Local::new(direct, Box::new(Tonic(self))) }]
    }
}

/// Several services of one module, joined by [`services`]. They may share state.
#[derive(Debug, Clone)]
pub struct Services<A, B>(A, B);

/// The end of a list of services.
#[derive(Debug, Clone)]
pub struct Nothing;

impl ServiceSet for Nothing {
    fn names() -> Vec<&'static str> {
        Vec::new()
    }

    fn into_built(self) -> Vec<BuiltService> {
        Vec::new()
    }
}

/// Begins a list of a module's services.
///
/// ```
/// # use outpost::ServiceSet;
/// # use outpost_docs::{hello::greeter_server::{Greeter, GreeterServer}, v1::counter_server::{Counter, CounterServer}};
/// # fn both(greeter: impl Greeter, counter: impl Counter) -> impl ServiceSet {
/// outpost::services(GreeterServer::new(greeter)).and(CounterServer::new(counter))
/// # }
/// ```
pub fn services<S: ServiceSet>(first: S) -> Services<S, Nothing> {
    Services(first, Nothing)
}

impl<A: ServiceSet, B: ServiceSet> Services<A, B> {
    /// Adds a service to the list.
    #[must_use]
    pub fn and<C: ServiceSet>(self, next: C) -> Services<Self, C> {
        Services(self, next)
    }
}

impl<A: ServiceSet, B: ServiceSet> ServiceSet for Services<A, B> {
    fn names() -> Vec<&'static str> {
        [A::names(), B::names()].concat()
    }

    fn into_built(self) -> Vec<BuiltService> {
        self.0.into_built().into_iter().chain(self.1.into_built()).collect()
    }
}

/// A [`Factory`] without its type. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ErasedFactory {
    pub(super) build: Arc<Build>,
    pub(crate) config: Option<ModuleConfig>,
}

type Build = dyn Fn(Supply) -> BoxFuture<'static, Result<Vec<BuiltService>, BoxError>> + Send + Sync;

impl ErasedFactory {
    /// Erases the type of a factory. `services` turns what it builds into services.
    pub(super) fn new<F: Factory<P>, P>(
        factory: F,
        config: Option<ModuleConfig>,
        services: impl FnOnce(F::Output) -> Vec<BuiltService> + Clone + Send + Sync + 'static,
    ) -> Self {
        Self { build: Arc::new(move |supply| factory.build(supply).map_ok(services.clone()).boxed()), config }
    }
}
