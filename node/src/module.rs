//! Module registration: [`Module`] and the options that can be declared on it.
//!
//! ```text
//! Module::new("cart", cart::new) ─▶ Program (validates names and dependencies) ─▶ start: run factories concurrently
//!                 │                                                                 │
//!                 └─ factory parameters declare the module's dependencies           └─▶ slots: ready for calls
//! ```
//!
//! **Invariant:** a module's name, services and dependencies are known before any of its code runs, because they are
//! derived from the registration and the factory's signature.

mod doubles;
#[cfg(feature = "entities")]
mod entities;
mod jobs;
#[cfg(not(feature = "entities"))]
mod no_entities;
pub(crate) mod program;
mod public;
#[cfg(feature = "sqlx")]
mod schema;
mod web;

use std::{any::TypeId, sync::Arc};

use outpost_call::{context::delivery::RecordedKeys, routing::handle::Handle};
use outpost_core::debug_fields;
use outpost_jobs::queue_options::{self, QueueOptions};
use outpost_module::{
    Budget, BuiltService, ErasedFactory, Factory, FactoryInputs, Requirements, ServiceSet, Shards, StateClass,
    StateFactory, StateParameter,
    builder_call::{BuilderCall, ModuleOption},
    data::DataOptions,
    factory::{self, Constructor, EventType, IntoServices, ParameterList, Parameters},
    service::definition::{MethodDefinition, ServiceDefinition},
};
use outpost_placement::{HostingKind, ReplicaCount};

use program::Dependency;
use public::Exposure;
use web::WebOptions;

/// An application module, consisting of a name and a factory that builds the module's services.
///
/// ```
/// # use outpost_docs::{hello::{HelloReply, HelloRequest, greeter_server::{Greeter, GreeterServer}}, v1::{CounterHandle, Name}};
/// use outpost::{BoxError, Budget, Module};
/// use tonic::{Request, Response, Status};
///
/// struct Greetings {
///     counter: CounterHandle,
/// }
///
/// #[tonic::async_trait]
/// impl Greeter for Greetings {
///     async fn say_hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
///         let visits = self.counter.add(Name { name: request.into_inner().name }).await?.into_inner();
///         Ok(Response::new(HelloReply { message: format!("This is visit {}", visits.value) }))
///     }
/// }
///
/// /// The factory's parameters declare the module's dependencies.
/// async fn new(counter: CounterHandle) -> Result<GreeterServer<Greetings>, BoxError> {
///     Ok(GreeterServer::new(Greetings { counter }))
/// }
///
/// let module = Module::new("greeter", new).stateless().budget(Budget::new().concurrency(8).queue(100));
/// ```
///
/// # Options
///
/// Every option has a default. If an option is set twice with different values, the application fails to start.
///
/// | Option | Methods | Default |
/// |---|---|---|
/// | State class | [`state`](Module::state), [`stateless`](Module::stateless) | Entities are durable, and a [`State`](crate::State) moves with its module. Other modules stay on their node |
/// | State versions | [`versions`](Module::versions) | Version 1 only |
/// | Queries | [`index`](Module::index), [`collection`](Module::collection), [`readable_by`](Module::readable_by) | Only the module itself can list its keys |
/// | Number of hosts | [`replicated`](Module::replicated), [`on_every_node`](Module::on_every_node), [`on_one_node`](Module::on_one_node) | Every node for a router or a Rust service without state, otherwise one |
/// | HTTP routes | [`routes`](Module::routes), [`at`](Module::at), [`host`](Module::host) | None |
/// | Sharding | [`sharded`](Module::sharded), [`unsharded`](Module::unsharded) | 16 shards for entities, otherwise not sharded |
/// | Entity limits | [`idle_timeout`](Module::idle_timeout), [`memory_limit`](Module::memory_limit), [`max_wait`](Module::max_wait), [`max_loads`](Module::max_loads), [`reminder_rate`](Module::reminder_rate), [`store_timeout`](Module::store_timeout) | See each method |
/// | Resource limits | [`budget`](Module::budget) | Unlimited |
/// | Client access | [`public`](Module::public), [`public_methods`](Module::public_methods) | Private |
pub struct Module {
    pub(crate) name: String,
    pub(crate) services: Vec<String>,
    /// The services that are defined in Rust.
    pub(crate) definitions: Vec<&'static ServiceDefinition>,
    pub(crate) depends_on: Vec<Dependency>,
    /// Type ID and type name of each resource that the factory requires.
    pub(crate) resources: Vec<(TypeId, &'static str)>,
    /// Fully qualified names of the events that the module publishes.
    pub(crate) events: Vec<String>,
    /// The type of each event that the module publishes, broadcasts or subscribes to.
    event_types: Vec<EventType>,
    /// Type ID and type name of the `T` in each `Config<T>` parameter.
    config_types: Vec<(TypeId, &'static str)>,
    /// Whether the module makes one-way calls.
    sends: bool,
    /// Whether the factory takes a `JobQueue` or a `JobOutput`.
    has_job_parameter: bool,
    /// Whether a factory takes a `Db`.
    has_db_parameter: bool,
    #[cfg(feature = "sqlx")]
    pub(crate) schema: Option<outpost_sqlx::ModuleSchema>,
    /// Each view that the module publishes, with a module that may read it.
    pub(crate) view_readers: Vec<(String, String)>,
    /// The delivery settings of the module's methods.
    pub(crate) queues: Vec<Arc<QueueOptions>>,
    pub(crate) descriptors: Vec<&'static [u8]>,
    pub(crate) kind: HostingKind,
    /// The module's state class, if one was declared.
    state: Option<StateClass>,
    /// Builder methods called so far, in order. Used to detect conflicting options at startup.
    builder_calls: Vec<BuilderCall>,
    /// A constructor for each `State` parameter of the factory.
    pub(crate) states: Vec<StateFactory>,
    /// Type ID and type name of the latest state version, if versions were declared.
    versioned: Option<(TypeId, &'static str)>,
    pub(crate) data: DataOptions,
    exposure: Exposure,
    pub(crate) budget: outpost_placement::Budget,
    pub(crate) sharding: Option<Shards>,
    web: WebOptions,
    /// The factory of the module's services.
    factory: ErasedFactory,
    /// The factory of the module's router, if it has one.
    routes: Option<ErasedFactory>,
}

impl Module {
    /// Creates a module with the given name and factory.
    ///
    /// The factory is an async function whose parameters declare what the module needs. It can take any of the
    /// following, in any order:
    ///
    /// - A generated handle, such as `CartHandle`, for calling another module's service. This also declares a
    ///   dependency on that module.
    /// - [`Config`](crate::Config), for the module's configuration.
    /// - [`State`](crate::State), for state that moves with the module.
    /// - [`Outbox`](crate::Outbox) or [`Topic`](crate::Topic), for one-way calls and events that are committed together
    ///   with a state change.
    /// - [`Queries`](crate::Queries), for reading indexes and collections, or
    ///   [`PrefixDeleter`](crate::PrefixDeleter), for deleting a tenant.
    /// - [`Broadcast`](crate::Broadcast), for in-memory pub/sub.
    /// - [`Resource`](crate::Resource), for a value shared by all modules on a node.
    /// - [`Context`](crate::Context), for background tasks, shutdown signals and the current epoch.
    /// - A struct of these that derives [`Dependencies`](crate::Dependencies).
    ///
    /// For per-key state that is persisted in the store, use [`Module::entities`].
    ///
    /// The factory returns a tonic server or a [Rust service](macro@crate::service). To return more than one, combine them with [`services`](crate::services).
    ///
    /// The registration is validated when the application starts. Startup fails if the name is invalid or already in
    /// use, or if the options conflict with each other or with the factory's parameters.
    pub fn new<F, P>(name: &str, factory: F) -> Self
    where
        F: Factory<P, Output: ServiceSet>,
    {
        let services = F::Output::names().into_iter().map(str::to_owned).collect();
        let mut module = Self::of(name, factory, services, ServiceSet::into_built);
        for definition in F::Output::definitions() {
            module.definitions.push(definition);
            module.descriptors.push(definition.descriptors());
            let subscriptions = definition.methods.iter().filter_map(|method| method.subscription);
            module.event_types.extend(subscriptions.map(|subscription| (subscription.event)()));
        }
        let is_rust_only = !module.services.is_empty() && module.definitions.len() == module.services.len();
        if is_rust_only && module.states.is_empty() {
            module.kind = HostingKind::Replicated(ReplicaCount::Every);
        }
        module
    }

    /// Creates a module from the constructor of a [Rust service](macro@crate::service).
    ///
    /// `constructor` takes the same parameters as a [factory](Module::new), and returns the service. It can be async, and
    /// can return a `Result`. To return several services, combine them with [`services`](crate::services).
    ///
    /// Unless the module has a [`State`](crate::State), it runs on every node, and **each node has its own copy of the
    /// service's fields**. If they hold data that all callers must see, call [`on_one_node`](Module::on_one_node), or keep
    /// the data in [entities](Module::entities) or in a database.
    ///
    /// # Examples
    ///
    /// ```
    /// use outpost::prelude::*;
    /// # use outpost_docs::tickets::{MailCall, MailHandle};
    ///
    /// #[derive(Dependencies)]
    /// struct Accounts {
    ///     jobs: JobQueue<MailHandle>,
    /// }
    ///
    /// #[outpost::service]
    /// impl Accounts {
    ///     pub async fn sign_up(&self, email: String) -> outpost::Result<()> {
    ///         self.jobs.enqueue(MailCall::send(email, "Welcome!".into())).await?;
    ///         Ok(())
    ///     }
    /// }
    ///
    /// let module = Module::service("accounts", |accounts: Accounts| accounts);
    /// ```
    pub fn service<C, P, S, K>(name: &str, constructor: C) -> Self
    where
        C: Constructor<P, Output = S>,
        P: Parameters<FactoryInputs> + Send + 'static,
        S: IntoServices<K>,
        K: 'static,
    {
        let constructor = Arc::new(constructor);
        Self::new(name, move |parameters: ParameterList<P>| {
            let constructor = Arc::clone(&constructor);
            // The node's message size limits only apply to a server that is built inside the future.
            async move {
                let services = constructor.construct(parameters.0).into_services();
                services.await
            }
        })
    }

    /// Creates a module that only runs background [tasks](crate::Context::supervise) and has no services.
    ///
    /// The factory starts the tasks and returns `Ok(())`. Like any other module, a worker runs on a single node unless
    /// it is replicated. If it has no state, the cluster may move it at any time.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use outpost::{BoxError, Context, Module};
    /// # async fn send_digests() {}
    ///
    /// async fn new(ctx: Context) -> Result<(), BoxError> {
    ///     ctx.every("digests", Duration::from_secs(60), send_digests);
    ///     Ok(())
    /// }
    ///
    /// let module = Module::worker("mailer", new);
    /// ```
    pub fn worker<F: Factory<P, Output = ()>, P>(name: &str, factory: F) -> Self {
        let module = Self::of(name, factory, Vec::new(), |()| Vec::new());
        Self { state: module.state.or(Some(StateClass::None)), ..module }
    }

    /// Creates a module that provides `services`. `into_built` converts the factory's output into those services.
    fn of<F: Factory<P>, P>(
        name: &str,
        factory: F,
        services: Vec<String>,
        into_built: impl FnOnce(F::Output) -> Vec<BuiltService> + Clone + Send + Sync + 'static,
    ) -> Self {
        let mut requirements = Requirements::default();
        F::declare(&mut requirements);
        let mut module = Self {
            name: name.to_owned(),
            services,
            definitions: Vec::new(),
            resources: Vec::new(),
            depends_on: Vec::new(),
            events: Vec::new(),
            event_types: Vec::new(),
            config_types: Vec::new(),
            sends: false,
            has_job_parameter: false,
            has_db_parameter: false,
            #[cfg(feature = "sqlx")]
            schema: None,
            view_readers: Vec::new(),
            queues: Vec::new(),
            descriptors: Vec::new(),
            kind: HostingKind::Exclusive,
            state: None,
            versioned: None,
            builder_calls: Vec::new(),
            states: Vec::new(),
            data: DataOptions::default(),
            exposure: Exposure::Private,
            budget: outpost_placement::Budget::default(),
            sharding: None,
            web: WebOptions::default(),
            factory: ErasedFactory::new(factory, requirements.config, into_built),
            routes: None,
        };
        module.require(requirements);
        module
    }

    /// Adds what one of the module's factories takes as parameters.
    fn require(&mut self, requirements: Requirements) {
        if let Some(state) = requirements.states.first() {
            if !self.builder_calls.iter().any(|call| call.option == ModuleOption::State) {
                self.state = Some(state.parameter.default_class());
            }
            self.default_to_one_node();
        }
        self.resources.extend(requirements.resources);
        self.depends_on.extend(requirements.services.into_iter().map(Dependency::Service));
        self.events.extend(requirements.events);
        self.event_types.extend(requirements.event_types);
        self.config_types.extend(requirements.config_types);
        self.sends |= requirements.sends;
        self.has_db_parameter |= requirements.uses_db;
        self.has_job_parameter |= requirements.uses_jobs;
        self.states.extend(requirements.states);
        self.data.queried.extend(requirements.queried);
    }

    /// Declares a gRPC service that is implemented outside this application, in any language, and is called through the
    /// handle `H`.
    ///
    /// The service's address is taken from the `external.MODULE.address` setting or from the placement. Other modules
    /// call it by taking `H` as a factory parameter, just as they would for any other module.
    ///
    /// This declaration is not needed to replace one of the application's own modules with an external service. To do
    /// that, run `outpost move NAME --to external`.
    #[must_use]
    pub fn external<H: Handle>(name: &str) -> Self {
        // External modules are never hosted on a node, so this factory never runs.
        let mut empty = Self::new(name, async || {
            Err::<factory::NoServices, outpost_core::BoxError>("an external module cannot run on a node".into())
        });
        empty.record_builder_call(ModuleOption::Hosts, "Module::external".to_owned());
        empty.descriptors.extend(H::descriptors());
        Self { services: vec![H::SERVICE.to_owned()], kind: HostingKind::External, ..empty }
    }

    /// Declares a dependency on the module with the given name.
    ///
    /// Taking a handle as a factory parameter declares the dependency automatically. This method is only needed for
    /// other kinds of calls, such as those made by a regular tonic client over [`Context::channel`](crate::Context::channel).
    #[must_use]
    pub fn depends_on(mut self, module: &str) -> Self {
        self.depends_on.push(Dependency::Module(module.to_owned()));
        self
    }

    /// Sets the module's state class, which determines what happens to its state when the module moves or its node
    /// crashes.
    ///
    /// If the module has a [`State`](crate::State) or [entities](Module::entities), the class must be one that
    /// transfers state during a move. Otherwise, the application fails to start.
    #[must_use]
    pub fn state(self, class: StateClass) -> Self {
        self.declare_state(class, format!(".state(StateClass::{class:?})"))
    }

    /// Declares that the module has no in-memory state that needs to be preserved, so the cluster may move it at any
    /// time.
    ///
    /// This is shorthand for [`StateClass::None`].
    #[must_use]
    pub fn stateless(self) -> Self {
        self.declare_state(StateClass::None, ".stateless()".to_owned())
    }

    /// Runs the module on `hosts` nodes at the same time.
    ///
    /// The cluster chooses the nodes, and the placement can override the count. Only modules that are stateless or
    /// store their state externally can be replicated.
    #[must_use]
    pub fn replicated(mut self, hosts: u16) -> Self {
        self.record_builder_call(ModuleOption::Hosts, format!(".replicated({hosts})"));
        self.kind = HostingKind::Replicated(ReplicaCount::Exactly(hosts));
        self
    }

    /// Runs the module on every node, unless the placement specifies a number of hosts.
    ///
    /// Only modules that are stateless or store their state externally can be replicated.
    #[must_use]
    pub fn on_every_node(mut self) -> Self {
        self.record_builder_call(ModuleOption::Hosts, ".on_every_node()".to_owned());
        self.kind = HostingKind::Replicated(ReplicaCount::Every);
        self
    }

    /// Runs the module on a single node at a time.
    ///
    /// This is the default, except for a web module or a Rust service that has no state.
    #[must_use]
    pub fn on_one_node(mut self) -> Self {
        self.record_builder_call(ModuleOption::Hosts, ".on_one_node()".to_owned());
        self.kind = HostingKind::Exclusive;
        self
    }

    /// Splits the module into shards, which are distributed across the cluster.
    ///
    /// The factory runs once per shard, and each shard has its own [`State`](crate::State). Calls are routed to the
    /// shard that owns their key.
    ///
    /// If the module is already deployed unsharded, it stays that way until an operator runs `outpost module split`.
    #[must_use]
    pub fn sharded(mut self, shards: Shards) -> Self {
        if !self.builder_calls.iter().any(|call| call.option == ModuleOption::Shards) {
            self.builder_calls.extend_from_slice(&shards.builder_calls);
        }
        self.record_builder_call(ModuleOption::Shards, format!(".sharded({})", shards.describe()));
        self.sharding = Some(shards);
        self.default_to_one_node();
        self
    }

    /// Runs the module as a single instance that owns every key.
    ///
    /// This is the default, except for a module of [entities](Module::entities).
    #[must_use]
    pub fn unsharded(mut self) -> Self {
        self.record_builder_call(ModuleOption::Shards, ".unsharded()".to_owned());
        self.sharding = None;
        self
    }

    /// Sets the module's [`Budget`], which controls its concurrency and queue limits, dedicated threads and restart
    /// limit.
    #[must_use]
    pub fn budget(mut self, budget: Budget) -> Self {
        self.record_builder_call(ModuleOption::Budget, format!(".budget({})", budget.describe()));
        self.budget = budget.into();
        self
    }

    /// Registers an encoded `FileDescriptorSet` for the module's services. The set must include all imports.
    ///
    /// Descriptors are used for server reflection and to check compatibility between application versions. This is only
    /// needed for services that were not generated by `outpost-build`.
    #[must_use]
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }

    fn declare_state(mut self, class: StateClass, code: String) -> Self {
        self.record_builder_call(ModuleOption::State, code);
        self.state = Some(class);
        if class != StateClass::None {
            self.default_to_one_node();
        }
        self
    }

    /// Makes the module exclusive, unless the application has chosen its hosts.
    fn default_to_one_node(&mut self) {
        if !self.builder_calls.iter().any(|call| call.option == ModuleOption::Hosts) {
            self.kind = HostingKind::Exclusive;
        }
    }

    /// Returns the factory that builds the module's services and its router.
    pub(crate) fn factory(&self) -> ErasedFactory {
        match &self.routes {
            Some(routes) => self.factory.clone().and(routes.clone()),
            None => self.factory.clone(),
        }
    }

    /// Returns the methods of the module's Rust services.
    pub(crate) fn rust_methods(&self) -> impl Iterator<Item = &'static MethodDefinition> {
        self.definitions.iter().flat_map(|definition| definition.methods)
    }

    fn record_builder_call(&mut self, option: ModuleOption, code: String) {
        self.builder_calls.push(BuilderCall { option, code });
    }

    /// Returns the module's state class as it is recorded in the placement log.
    pub(crate) fn class(&self) -> outpost_placement::StateClass {
        match self.state {
            Some(class) => class.into(),
            // An exclusive module that declares no class may still hold state in memory, so it is not safe to move.
            None if self.kind == HostingKind::Exclusive => outpost_placement::StateClass::Fixed,
            None => outpost_placement::StateClass::None,
        }
    }

    /// Returns `true` if the module persists its state in the store.
    pub(crate) fn uses_store(&self) -> bool {
        self.state == Some(StateClass::Durable)
            && self.states.iter().any(|state| state.parameter == StateParameter::Entities)
    }

    /// Returns the methods and routes that record idempotency keys.
    pub(crate) fn recorded_keys(&self) -> RecordedKeys {
        let mut methods: Vec<_> = self.rust_methods().filter(|it| it.takes_tx).map(|it| it.path.to_owned()).collect();
        for service in self.grpc_services() {
            if self.uses_store()
                && let Some(set) = self.descriptors_of(service)
            {
                // Invalid descriptors are reported at startup, so they can be skipped here.
                methods.extend(outpost_proto::options::entity_writers(set, service).unwrap_or_default());
            }
        }
        RecordedKeys { methods, routes: self.web.idempotent_routes.clone() }
    }

    /// Returns `true` if the module needs the jobs table for anything other than cron jobs.
    pub(crate) fn uses_jobs(&self) -> bool {
        let sends_from_sql = self.has_outbox() && (self.uses_db() || !self.uses_store());
        self.has_job_parameter || sends_from_sql || self.queues.iter().any(|queue| queue.is_limited())
    }

    /// Returns `true` if the module has tables or queries of its own.
    pub(crate) fn uses_db(&self) -> bool {
        let has_schema = self.builder_calls.iter().any(|call| call.option == ModuleOption::Schema);
        self.has_db_parameter || has_schema || self.rust_methods().any(|method| method.takes_tx)
    }

    /// Returns the event and the path of each method that subscribes to one.
    pub(crate) fn subscriptions(&self) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for service in &self.services {
            // Invalid descriptors are reported at startup, so they can be skipped here.
            let Some(set) = self.descriptors_of(service) else { continue };
            found.extend(outpost_proto::options::subscriptions(set, service).unwrap_or_default());
        }
        found
    }

    /// Returns the state type of the module's durable entities, if it has any.
    pub(crate) fn stored_type(&self) -> Option<TypeId> {
        if self.uses_store() { self.states.first()?.entity_type } else { None }
    }

    /// Returns `true` if the module writes to the transactional outbox.
    pub(crate) fn has_outbox(&self) -> bool {
        self.sends || !self.events.is_empty()
    }

    /// Checks that the declared options are consistent with each other and with the factory's state parameter. Returns
    /// the name and error message of each invalid option.
    fn option_errors(&self) -> Vec<(&'static str, String)> {
        let state = self.states.first();
        let parameter = state.map(|state| state.parameter);
        let mut option_errors = self.web_errors();
        option_errors.extend(self.data.errors(self.stored_type()));
        option_errors.extend(queue_options::errors(&self.queues, &self.services));
        #[cfg(feature = "sqlx")]
        option_errors.extend(self.schema_errors());
        if let Err(error) = self.resolve_exposure() {
            option_errors.push((self.exposure.declaration(), error.to_string()));
        }
        if let Some((id, first)) = self.config_types.first()
            && let Some((_, second)) = self.config_types.iter().find(|(other, _)| other != id)
        {
            let problem =
                format!("the module takes both `Config<{first}>` and `Config<{second}>`; merge them into one type");
            option_errors.push(("Config", problem));
        }
        if let Some((id, name)) = self.versioned
            && state.and_then(|state| state.entity_type) != Some(id)
        {
            option_errors.push((
                "versions",
                format!("the latest version is `{name}`, but the module does not have entities of that type"),
            ));
        }
        for call in &self.builder_calls {
            if let ModuleOption::EntityLimit(method) = call.option
                && self.data.service_type.is_none()
            {
                option_errors
                    .push((method, "this limit only applies to a module created with `Module::entities`".to_owned()));
            }
        }
        let needs_transaction = self.sends || self.has_outbox() && parameter == Some(StateParameter::Entities);
        if needs_transaction && !self.uses_store() && !self.uses_db() {
            let problem = "the factory takes an `Outbox` or a `Topic`, which requires a transaction; also take a `Db`, \
                 create the module with `Module::entities` and keep it durable, or take a `JobQueue` instead";
            option_errors.push(("state", problem.to_owned()));
        }
        option_errors
    }
}

debug_fields!(Module { name, services });
