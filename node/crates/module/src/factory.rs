//! Module factories: async functions whose parameters declare a module's dependencies.

use std::{
    any::{Any, TypeId, type_name},
    future::Future,
    marker::PhantomData,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{self, BoxFuture},
};
use outpost_call::{
    context::wire::Event,
    host::local::{Local, TonicService},
    routing::{handle::Handle, route::Route, table::ServiceTable},
};
use outpost_core::{BoxError, config::ModuleConfig};
use outpost_placement::StateClass;
use outpost_store::shard_store::ShardStore;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tonic::{body::Body, server::NamedService};

use crate::{
    Broadcast, Config, Context,
    broadcast::hub::BroadcastHub,
    data::StateType,
    direct_of,
    resource::{Resource, Resources},
    service::definition::ServiceDefinition,
    state::snapshot::{ErasedState, Snapshot, State},
    state_factory::StateFactory,
};

/// A module's requirements, collected from its factory's parameter types.
#[derive(Debug, Default)]
pub struct Requirements {
    /// Fully qualified names of the services that the module calls.
    #[doc(hidden)]
    pub services: Vec<&'static str>,
    /// Deserializer for the module's configuration, if the factory takes a `Config`.
    #[doc(hidden)]
    pub config: Option<ModuleConfig>,
    /// Type ID and type name of the `T` in each `Config<T>` parameter.
    #[doc(hidden)]
    pub config_types: Vec<(TypeId, &'static str)>,
    /// A constructor for each state parameter.
    #[doc(hidden)]
    pub states: Vec<StateFactory>,
    /// Type ID and type name of each resource that the factory requires.
    #[doc(hidden)]
    pub resources: Vec<(TypeId, &'static str)>,
    /// Fully qualified names of the events that the module publishes.
    #[doc(hidden)]
    pub events: Vec<String>,
    /// The type of each event that the module publishes or broadcasts.
    #[doc(hidden)]
    pub event_types: Vec<EventType>,
    /// Whether the module makes one-way calls.
    #[doc(hidden)]
    pub sends: bool,
    /// Whether the module enqueues jobs, or writes or reads their output.
    #[doc(hidden)]
    pub uses_jobs: bool,
    /// Whether the module takes a `Db`.
    #[doc(hidden)]
    pub uses_db: bool,
    /// The state type of each `Queries` parameter.
    #[doc(hidden)]
    pub queried: Vec<StateType>,
}

/// The Rust type behind the name of an event.
#[derive(Debug, Clone)]
pub struct EventType {
    pub name: String,
    pub id: TypeId,
    pub type_name: &'static str,
    pub is_serde: bool,
}

impl EventType {
    pub fn of<M: Event>() -> Self {
        Self { name: M::event_name(), id: TypeId::of::<M>(), type_name: type_name::<M>(), is_serde: M::IS_SERDE }
    }
}

/// The inputs from which the factory parameters of one module instance are extracted.
#[derive(Debug)]
pub struct FactoryInputs {
    #[doc(hidden)]
    pub context: Context,
    #[doc(hidden)]
    pub table: Arc<ServiceTable>,
    /// The module's configuration, holding a `T` if the factory takes `Config<T>`. Cloned for each instance.
    #[doc(hidden)]
    pub config: Option<Arc<Mutex<Box<dyn Any + Send>>>>,
    /// The instance's state, holding a `T` if the factory takes `State<T>`.
    #[doc(hidden)]
    pub state: Option<ErasedState>,
    #[doc(hidden)]
    pub class: StateClass,
    /// Access to the instance's rows in the store, if the module is durable.
    #[doc(hidden)]
    pub rows: Option<Arc<ShardStore>>,
    /// Values shared between multiple parameters of the same instance.
    #[doc(hidden)]
    pub extensions: http::Extensions,
    #[doc(hidden)]
    pub resources: Resources,
    #[doc(hidden)]
    pub topics: Arc<BroadcastHub>,
}

/// A type that can be used as a factory parameter.
///
/// This trait is implemented for generated handles, [`Config`], [`State`], `Outbox`,
/// `Topic`, `JobQueue`, `JobOutput`, `Queries`,
/// `PrefixDeleter`, [`Broadcast`], [`Resource`] and [`Context`]. To take a struct of them, derive `Dependencies`.
///
/// `S` is the source that the parameter is extracted from. Functions passed to `App::provide`
/// and `App::command` do not belong to a module, so they use a different source and accept a
/// different set of parameters.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a parameter of this function",
    label = "this function takes a `{Self}`",
    note = "a module factory can take generated handles (such as `CartHandle`), `outpost::Config<T>`, \
         `outpost::State<T>` where `T: Snapshot`, `outpost::Outbox<H>`, `outpost::Topic<M>`, \
         `outpost::JobQueue<H>`, `outpost::JobOutput<T>`, `outpost::Queries<T>`, `outpost::PrefixDeleter`, \
         `outpost::Broadcast<M>`, `outpost::Presence<T>`, `outpost::Db`, `outpost::Resource<T>`, `outpost::Context`, and structs that derive `outpost::Dependencies`",
    note = "the `T` of a `Config<T>` must implement `Clone`, `Serialize` and `Deserialize`",
    note = "the `M` of a `Topic<M>` or a `Broadcast<M>` must derive `outpost::Event`, or be a protobuf message",
    note = "a resource factory can take `Config<T>`, `Resource<T>` or `Metrics`, and a command can take `Resource<T>` or \
         `Arguments`"
)]
pub trait Parameter<S = FactoryInputs>: Sized + Send {
    #[doc(hidden)]
    fn declare(requirements: &mut Requirements);
    #[doc(hidden)]
    fn take(inputs: &mut S) -> Self;
}

/// The functions of a [`Parameter`].
pub struct ParameterFunctions<P> {
    pub declare: fn(&mut Requirements),
    pub take: fn(&mut FactoryInputs) -> P,
}

/// Returns the functions of a field of a `Dependencies` struct. Going through here reports an invalid field only once.
pub fn parameter<P: Parameter>() -> ParameterFunctions<P> {
    ParameterFunctions { declare: P::declare, take: P::take }
}

// Without this attribute, the compiler would report every invalid parameter as not implementing `Handle`.
#[diagnostic::do_not_recommend]
impl<H: Handle> Parameter for H {
    fn declare(requirements: &mut Requirements) {
        requirements.services.push(H::SERVICE);
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        let slot = inputs.table.service(H::SERVICE).expect("dependencies are validated before factories run");
        // Policies and metrics identify the caller by module, so strip the shard suffix.
        let module = outpost_proto::id::ModuleName::parse(inputs.context.module().module())
            .expect("a shard name always starts with a valid module name");
        H::from_route(Route::of_module(module, Arc::clone(slot)))
    }
}

impl Parameter for Context {
    fn declare(_: &mut Requirements) {}

    fn take(inputs: &mut FactoryInputs) -> Self {
        inputs.context.clone()
    }
}

impl<T> Parameter for Config<T>
where
    T: Serialize + DeserializeOwned + Clone + Send + 'static,
{
    fn declare(requirements: &mut Requirements) {
        requirements.config = Some(ModuleConfig::of::<T>());
        requirements.config_types.push((TypeId::of::<T>(), type_name::<T>()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        let config = inputs.config.as_ref().and_then(|config| config.lock().downcast_ref::<T>().cloned());
        Self::new(config.expect("the config was deserialized as the type declared by this parameter"))
    }
}

impl<T: Send + Sync + 'static> Parameter for Resource<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.resources.push((TypeId::of::<T>(), type_name::<T>()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        inputs.resources.get()
    }
}

impl<M: Event> Parameter for Broadcast<M> {
    fn declare(requirements: &mut Requirements) {
        requirements.event_types.push(EventType::of::<M>());
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self::of(&inputs.topics).owned_by(inputs.class.is_some().then(|| inputs.context.clone()))
    }
}

impl<T: Snapshot> Parameter for State<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.states.push(StateFactory::of::<T>());
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        let state = inputs.state.as_ref().and_then(ErasedState::state);
        state.expect("validation ensures that this is the factory's only state parameter")
    }
}

/// An async function that builds a module's services or a resource.
///
/// This trait is implemented for async functions with up to 12 parameters. `P` is the tuple of parameter types.
pub trait Factory<P, S = FactoryInputs>: Send + Sync + 'static {
    /// The type of value that the factory produces.
    type Output: Send + 'static;
    #[doc(hidden)]
    fn declare(requirements: &mut Requirements);
    #[doc(hidden)]
    fn build(&self, inputs: &mut S) -> BoxFuture<'static, Result<Self::Output, BoxError>>;
}

// Use separate bounds for the function's signature and its parameters, so that compiler errors point at the one that is
// not satisfied.
impl<F: AsyncFunction<P>, P: Parameters<S>, S> Factory<P, S> for F {
    type Output = F::Built;

    fn declare(requirements: &mut Requirements) {
        P::declare(requirements);
    }

    fn build(&self, inputs: &mut S) -> BoxFuture<'static, Result<F::Built, BoxError>> {
        self.call_with(P::take(inputs))
    }
}

/// An async function that returns a `Result`. `P` is the tuple of its parameter types.
#[diagnostic::on_unimplemented(
    message = "this is not a valid factory function",
    note = "a factory must be an `async fn(..) -> Result<S, E>` with at most 12 parameters, where `E: \
         Into<outpost::BoxError>`"
)]
pub trait AsyncFunction<P>: Send + Sync + 'static {
    type Built: Send + 'static;

    fn call_with(&self, parameters: P) -> BoxFuture<'static, Result<Self::Built, BoxError>>;
}

/// A function that builds a value from factory parameters. `P` is the tuple of its parameter types.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a constructor",
    note = "pass a function or closure that returns the implementation of the service, such as `|| Counter` or \
         `|outbox| Orders {{ outbox }}`"
)]
pub trait Constructor<P>: Send + Sync + 'static {
    type Output;

    fn construct(&self, parameters: P) -> Self::Output;
}

/// A value that the constructor of `Module::service` can return.
///
/// The compiler infers `K`, which only serves to keep the impls from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service",
    label = "this returns a `{Self}`",
    note = "add `#[outpost::service]` to its `impl` block; if its methods take an `Entity`, register it with \
         `Module::entities`",
    note = "the constructor can also be async, or return a `Result<_, E>` where `E: Into<outpost::BoxError>`"
)]
pub trait IntoServices<K>: Send + 'static {
    type Services: ServiceSet;

    /// Finishes the construction.
    fn into_services(self) -> BoxFuture<'static, Result<Self::Services, BoxError>>;
}

/// Marks a value that needs no further construction.
#[derive(Debug)]
pub struct Ready;

/// Marks a `Result`.
#[derive(Debug)]
pub struct Fallible<K>(PhantomData<K>);

/// Marks a future.
#[derive(Debug)]
pub struct Async<K>(PhantomData<K>);

impl<S: ServiceSet> IntoServices<Ready> for S {
    type Services = S;

    fn into_services(self) -> BoxFuture<'static, Result<S, BoxError>> {
        Box::pin(future::ok(self))
    }
}

impl<K, S: IntoServices<K>, E: Into<BoxError> + Send + 'static> IntoServices<Fallible<K>> for Result<S, E> {
    type Services = S::Services;

    fn into_services(self) -> BoxFuture<'static, Result<S::Services, BoxError>> {
        self.map_or_else(|error| future::err(error.into()).boxed(), S::into_services)
    }
}

impl<K, S: IntoServices<K>, F: Future<Output = S> + Send + 'static> IntoServices<Async<K>> for F {
    type Services = S::Services;

    fn into_services(self) -> BoxFuture<'static, Result<S::Services, BoxError>> {
        Box::pin(async move {
            let services = self.await.into_services();
            services.await
        })
    }
}

/// A tuple of parameters that is taken as one.
pub struct ParameterList<P>(pub P);

impl<P: Parameters<FactoryInputs> + Send> Parameter for ParameterList<P> {
    fn declare(requirements: &mut Requirements) {
        P::declare(requirements);
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(P::take(inputs))
    }
}

/// A tuple of [`Parameter`]s.
pub trait Parameters<S> {
    fn declare(requirements: &mut Requirements);
    fn take(inputs: &mut S) -> Self;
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

            #[allow(non_snake_case, reason = "the bindings reuse the type parameter names")]
            fn call_with(&self, ($($parameter,)*): ($($parameter,)*)) -> BoxFuture<'static, Result<T, BoxError>> {
                let built = self($($parameter),*);
                Box::pin(async move { built.await.map_err(Into::into) })
            }
        }

        impl<F, T, $($parameter),*> Constructor<($($parameter,)*)> for F
        where
            F: Fn($($parameter),*) -> T + Send + Sync + 'static,
        {
            type Output = T;

            #[allow(non_snake_case, reason = "the bindings reuse the type parameter names")]
            fn construct(&self, ($($parameter,)*): ($($parameter,)*)) -> T {
                self($($parameter),*)
            }
        }

        #[allow(unused_variables, clippy::unused_unit, reason = "the parameter list can be empty")]
        impl<S, $($parameter: Parameter<S>),*> Parameters<S> for ($($parameter,)*) {
            fn declare(requirements: &mut Requirements) {
                $($parameter::declare(requirements);)*
            }

            fn take(inputs: &mut S) -> Self {
                ($($parameter::take(inputs),)*)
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

/// A named service produced by a factory.
#[derive(Debug)]
pub struct BuiltService {
    #[doc(hidden)]
    pub service: String,
    #[doc(hidden)]
    pub local: Local,
}

/// One or more services returned by a factory. Use [`services`] to combine several.
///
/// `#[outpost::service]` implements this trait for its type. It is also implemented for any service that tonic's `Router` accepts, including generated servers such as
/// `FooServer`, servers with an interceptor, and hand-written services. To wrap a server in layers, use
/// `tonic::service::LayerExt::named_layer`, which preserves the service name.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service",
    note = "add `#[outpost::service]` to its `impl` block; if its methods take an `Entity`, register it with \
         `Module::entities`",
    note = "a factory can also return a tonic server such as `FooServer`, optionally wrapped in an interceptor or in \
         `tonic::service::LayerExt::named_layer`; to return several, use `outpost::services(a).and(b)`",
    note = "use `Module::web` for a factory that returns a router, or `Module::worker` for one that returns `()`"
)]
pub trait ServiceSet: Send + 'static {
    #[doc(hidden)]
    fn names() -> Vec<&'static str>;

    /// Returns those of the services that are defined in Rust.
    #[doc(hidden)]
    fn definitions() -> Vec<&'static ServiceDefinition> {
        Vec::new()
    }
    #[doc(hidden)]
    fn into_built(self) -> Vec<BuiltService>;
}

#[diagnostic::do_not_recommend]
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
        vec![BuiltService { service: S::NAME.to_owned(), local: Local::new(direct, Box::new(TonicService(self))) }]
    }
}

/// A list of services that belong to one module and can share state. Created by [`services`].
#[derive(Debug, Clone)]
pub struct Services<A, B>(A, B);

/// An empty list of services.
#[derive(Debug, Clone)]
pub struct NoServices;

impl ServiceSet for NoServices {
    fn names() -> Vec<&'static str> {
        Vec::new()
    }

    fn into_built(self) -> Vec<BuiltService> {
        Vec::new()
    }
}

/// Starts a list of services, for a factory that returns more than one.
///
/// ```
/// # use outpost::ServiceSet;
/// # use outpost_docs::{hello::greeter_server::{Greeter, GreeterServer}, v1::counter_server::{Counter, CounterServer}};
/// # fn both(greeter: impl Greeter, counter: impl Counter) -> impl ServiceSet {
/// outpost::services(GreeterServer::new(greeter)).and(CounterServer::new(counter))
/// # }
/// ```
pub fn services<S: ServiceSet>(first: S) -> Services<S, NoServices> {
    Services(first, NoServices)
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

    fn definitions() -> Vec<&'static ServiceDefinition> {
        [A::definitions(), B::definitions()].concat()
    }

    fn into_built(self) -> Vec<BuiltService> {
        self.0.into_built().into_iter().chain(self.1.into_built()).collect()
    }
}

/// A type-erased [`Factory`]. Cheap to clone.
#[derive(Clone)]
pub struct ErasedFactory {
    pub build: Arc<BuildFn>,
    pub config: Option<ModuleConfig>,
}

type BuildFn = dyn Fn(&mut FactoryInputs) -> BoxFuture<'static, Result<Vec<BuiltService>, BoxError>> + Send + Sync;

impl ErasedFactory {
    /// Erases the type of `factory`, using `services` to convert its output into a list of services.
    pub fn new<F: Factory<P>, P>(
        factory: F,
        config: Option<ModuleConfig>,
        services: impl FnOnce(F::Output) -> Vec<BuiltService> + Clone + Send + Sync + 'static,
    ) -> Self {
        let build = move |inputs: &mut FactoryInputs| {
            let shared = inputs.context.shared.clone();
            let services = services.clone();
            factory.build(inputs).map_ok(move |output| shared.enter(|| services(output))).boxed()
        };
        Self { build: Arc::new(build), config }
    }

    /// Returns a factory that builds the services of this one, and then those of `next`.
    #[must_use]
    pub fn and(self, next: Self) -> Self {
        let config = self.config.or(next.config);
        let build = move |inputs: &mut FactoryInputs| {
            let first = (self.build)(inputs);
            let second = (next.build)(inputs);
            async move {
                let mut services = first.await?;
                services.extend(second.await?);
                Ok(services)
            }
            .boxed()
        };
        Self { build: Arc::new(build), config }
    }
}
