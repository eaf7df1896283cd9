//! Defines [`Module`]: how an application registers a module, and what a module declares about itself.
//!
//! ```text
//! Module::new("cart", cart::new) ─▶ Program (names, services and dependencies fit) ─▶ start: all factories at once
//!                 │                                                                      │
//!                 └─ parameters of the factory = what the module needs                   └─▶ slots: calls may come
//! ```
//!
//! **Invariant:** the name, services and dependencies of a module are known before any of its code runs. They come from the
//! registration and from the types of the factory.

pub(crate) mod error;

mod broadcast;
mod budget;
mod builder_call;
mod checkpoint_requests;
mod context;
mod direct_access;
mod doubles;
pub(crate) mod factory;
pub mod fence;
mod periodic;
pub(crate) mod program;
mod provider;
mod public;
mod resource;
mod sharding;
mod shared;
mod start;
mod state_class;
mod state_maker;
mod tasks;
mod web;

use std::{any::TypeId, time::Duration};

use outpost_placement::{Count, Kind};
use outpost_proto::options;

use crate::{call::handle::Handle, context::web::mount::Mount};
pub use broadcast::{Broadcast, Subscription};
pub use budget::Budget;
use builder_call::{BuilderCall, Question};
pub use context::{Config, Context};
pub(crate) use context::{Ownership, Propose, Proposer, callable};
pub(crate) use direct_access::direct_of;
pub use direct_access::{Limits, Reach, built};
pub use error::StartError;
pub(crate) use factory::{BuiltService, ErasedFactory, Needs, Supply};
pub use factory::{Factory, Parameter, ServiceSet, Services, services};
pub use program::ProgramError;
pub(crate) use program::{Dependency, Program};
pub use provider::Arguments;
pub(crate) use provider::{NodeFunction, NodeSupply, build_resources};
use public::Exposure;
pub use resource::Resource;
pub(crate) use resource::Resources;
pub use sharding::Shards;
pub(crate) use shared::Shared;
pub(crate) use start::start;
pub use state_class::StateClass;
pub(crate) use state_maker::{StateMaker, StateParameter};
pub use tasks::RestartPolicy;
pub(crate) use tasks::{Replacement, Tasks};

/// The name of a factory that holds a thread.
pub(crate) const FACTORY: &str = "the factory";
/// The name of a hook of [`Context::on_activate`] that holds a thread.
pub(crate) const ACTIVATION: &str = "the activation";

/// A module of an application: a name, and a factory that builds its services.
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
/// /// The factory. Its parameters are what the module needs.
/// async fn new(counter: CounterHandle) -> Result<GreeterServer<Greetings>, BoxError> {
///     Ok(GreeterServer::new(Greetings { counter }))
/// }
///
/// let module = Module::new("greeter", new).stateless().budget(Budget::new().concurrency(8).queue(100));
/// ```
///
/// Each question has a default, and takes one answer. Two different answers fail the start of the application.
///
/// | question | answer | default |
/// |---|---|---|
/// | What happens to its state? | [`state`](Module::state), [`durable`](Module::durable), [`stateless`](Module::stateless) | a [`State`](crate::State) moves; without one, the module stays on its node |
/// | Has its state had other forms? | [`versions`](Module::versions) | no: it has version 1 |
/// | How many nodes host it? | [`replicated`](Module::replicated), [`on_every_node`](Module::on_every_node) | one |
/// | Is it divided by key? | [`sharded`](Module::sharded) | no |
/// | How much of a node may it use? | [`budget`](Module::budget) | no limit |
/// | May clients call it? | [`public`](Module::public), [`public_methods`](Module::public_methods) | no |
pub struct Module {
    pub(crate) name: String,
    pub(crate) services: Vec<String>,
    pub(crate) depends_on: Vec<Dependency>,
    /// The type of each resource that the factory takes, with its name.
    pub(crate) resources: Vec<(TypeId, &'static str)>,
    /// The full names of the events that the module publishes.
    pub(crate) events: Vec<String>,
    /// Whether the module makes one-way calls.
    sends: bool,
    /// The module whose events this one delivers, if it is the courier of one with tables of its own.
    pub(crate) delivers_for: Option<String>,
    pub(crate) descriptors: Vec<&'static [u8]>,
    pub(crate) kind: Kind,
    /// The class of the module's state, if the registration declares one.
    state: Option<StateClass>,
    /// The answers that the registration has given, in their order. A start refuses two answers to one question.
    builder_calls: Vec<BuilderCall>,
    /// A constructor for each `State` parameter of the factory.
    pub(crate) states: Vec<StateMaker>,
    /// The type and its name, if the registration has versions.
    versioned: Option<(TypeId, &'static str)>,
    exposure: Exposure,
    pub(crate) budget: outpost_placement::Budget,
    pub(crate) sharding: Option<Shards>,
    /// The requests that are for the module, if it is a web module.
    pub(crate) mount: Option<Mount>,
    pub(crate) factory: ErasedFactory,
}

impl Module {
    /// Creates a module from its name and its factory.
    ///
    /// The factory is an async function. Its parameters declare what the module needs, in any order:
    /// - a generated handle, such as `CartHandle`, to call a service of another module. That module becomes a declared
    ///   dependency;
    /// - [`Config`], the module's own configuration;
    /// - [`State`](crate::State), the state that moves with the module, or [`Entities`](crate::Entities), a state for each key;
    /// - [`Durable`](crate::Durable) or [`DurableMap`](crate::DurableMap), a state in the node's store;
    /// - [`Outbox`](crate::Outbox) or [`Topic`](crate::Topic), for one-way calls and events that are saved with a change;
    /// - [`Broadcast`], a live topic;
    /// - [`Resource`], a value that all modules of a node share;
    /// - [`Context`], for tasks, shutdown, and the epoch.
    ///
    /// The factory returns a tonic server, or several joined by [`services`].
    ///
    /// The start of the application reports an invalid or duplicate name, and a registration that contradicts itself or
    /// its factory.
    pub fn new<F, P>(name: &str, factory: F) -> Self
    where
        F: Factory<P, Output: ServiceSet>,
    {
        let services = F::Output::names().into_iter().map(str::to_owned).collect();
        Self::of(name, factory, services, ServiceSet::into_built)
    }

    /// Creates a module without a service. Its factory starts [tasks](Context::supervise), and returns `Ok(())`.
    ///
    /// Like any module, it runs on one node unless it is replicated. Without a state, the cluster may move it at any time.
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

    /// Creates a module with these services, into which `into_built` turns what the factory builds.
    fn of<F: Factory<P>, P>(
        name: &str,
        factory: F,
        services: Vec<String>,
        into_built: impl FnOnce(F::Output) -> Vec<BuiltService> + Clone + Send + Sync + 'static,
    ) -> Self {
        let mut needs = Needs::default();
        F::declare(&mut needs);
        Self {
            name: name.to_owned(),
            services,
            resources: needs.resources,
            depends_on: needs.services.into_iter().map(Dependency::Service).collect(),
            events: needs.events,
            sends: needs.sends,
            delivers_for: None,
            descriptors: Vec::new(),
            kind: Kind::Exclusive,
            state: needs.states.first().map(|state| state.parameter.default_class()),
            versioned: None,
            builder_calls: Vec::new(),
            states: needs.states,
            exposure: Exposure::Private,
            budget: outpost_placement::Budget::default(),
            sharding: None,
            mount: None,
            factory: ErasedFactory::new(factory, needs.config, into_built),
        }
    }

    /// Creates a module that the program has no code for: a gRPC service in any language, with the handle `H`.
    ///
    /// The setting `external.MODULE.address` or the placement gives its address. Other modules take the handle as a parameter,
    /// as for any module. A module with code needs no declaration: `outpost move NAME --to external` takes it out.
    #[must_use]
    pub fn external<H: Handle>(name: &str) -> Self {
        // No node hosts a module of this kind, so the factory never runs.
        let mut empty =
            Self::new(name, async || Err::<factory::Nothing, crate::BoxError>("the program has no code for it".into()));
        empty.record_builder_call(Question::Hosts, "Module::external".to_owned());
        Self { services: vec![H::SERVICE.to_owned()], kind: Kind::External, ..empty }
    }

    /// Declares that this module calls another module, by that module's name. A handle parameter declares this by itself.
    /// Other calls need this declaration, such as those of a stock tonic client on [`Context::channel`].
    #[must_use]
    pub fn depends_on(mut self, module: &str) -> Self {
        self.depends_on.push(Dependency::Module(module.to_owned()));
        self
    }

    /// Declares what happens to the module's state in a move and in a crash.
    ///
    /// A factory that takes a [`State`](crate::State) or [`Entities`](crate::Entities) needs a class whose state moves, and [`StateClass::Checkpointed`]
    /// needs such a factory. Otherwise the start fails.
    #[must_use]
    pub fn state(self, class: StateClass) -> Self {
        self.declare_state(class, format!(".state(StateClass::{class:?})"))
    }

    /// Declares that a crash loses no change that was answered. This is short for [`StateClass::Durable`].
    ///
    /// The module's [`Entities`](crate::Entities) are then in the node's store, which the setting `store.url` names.
    ///
    /// ```
    /// # use outpost::{BoxError, Entities, Module, Shards};
    /// # use tonic_health::{pb::health_server::HealthServer as WalletServer, server::HealthService as Wallets};
    /// # type Money = u64;
    /// async fn new(wallets: Entities<Money>) -> Result<WalletServer<Wallets>, BoxError> {
    ///     // ...
    /// #   unimplemented!()
    /// }
    ///
    /// let module = Module::new("wallets", new).sharded(Shards::default()).durable();
    /// ```
    #[must_use]
    pub fn durable(self) -> Self {
        self.declare_state(StateClass::Durable, ".durable()".to_owned())
    }

    /// Records that the registration has versions for the type `T`. `code` is the call that has given them.
    pub(crate) fn declare_versions<T: 'static>(&mut self, code: String) {
        self.record_builder_call(Question::Versions, code);
        self.versioned = Some((TypeId::of::<T>(), std::any::type_name::<T>()));
    }

    /// Declares that the module keeps nothing in memory that callers would miss, so the cluster may move it at any time.
    /// This is short for [`StateClass::None`].
    #[must_use]
    pub fn stateless(self) -> Self {
        self.declare_state(StateClass::None, ".stateless()".to_owned())
    }

    /// Declares that several nodes may host the module at the same time. The cluster chooses `hosts` nodes, unless the
    /// placement sets another number. Only for modules that have no state, or keep it elsewhere.
    #[must_use]
    pub fn replicated(mut self, hosts: u16) -> Self {
        self.record_builder_call(Question::Hosts, format!(".replicated({hosts})"));
        self.kind = Kind::Replicated(Count::Exactly(hosts));
        self
    }

    /// Declares that every node hosts the module, unless the placement sets a number. Only for modules that have no state,
    /// or keep it elsewhere.
    #[must_use]
    pub fn on_every_node(mut self) -> Self {
        self.record_builder_call(Question::Hosts, ".on_every_node()".to_owned());
        self.kind = Kind::Replicated(Count::Every);
        self
    }

    /// Declares that one node hosts the module at a time. That is the default for all but web modules.
    #[must_use]
    pub fn on_one_node(mut self) -> Self {
        self.record_builder_call(Question::Hosts, ".on_one_node()".to_owned());
        self.kind = Kind::Exclusive;
        self
    }

    /// Divides the module into shards, which the cluster spreads over its nodes. The factory runs once for each shard, with
    /// a [`State`](crate::State) of its own. Each call goes to the shard of its key.
    ///
    /// A module that a cluster has already hosted stays whole until an operator runs `outpost module split`.
    #[must_use]
    pub fn sharded(mut self, shards: Shards) -> Self {
        self.record_builder_call(Question::Shards, format!(".sharded({})", shards.describe()));
        if self.sharding.is_none() {
            self.builder_calls.extend_from_slice(&shards.builder_calls);
        }
        self.sharding = Some(shards);
        self
    }

    /// Limits the calls that the module runs and queues, gives it threads of its own, and says how often it may restart.
    #[must_use]
    pub fn budget(mut self, budget: Budget) -> Self {
        self.record_builder_call(Question::Budget, format!(".budget({})", budget.describe()));
        self.budget = budget.0;
        self
    }

    /// Adds encoded file descriptors, with all their imports. Nodes use them for server reflection, and to compare versions
    /// of the program. Only services whose code was not generated by `outpost-build` need this.
    #[must_use]
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }

    fn declare_state(mut self, class: StateClass, code: String) -> Self {
        self.record_builder_call(Question::State, code);
        self.state = Some(class);
        self
    }

    fn record_builder_call(&mut self, question: Question, code: String) {
        self.builder_calls.push(BuilderCall { question, code });
    }

    /// Returns the class of the module's state, as the log has it.
    pub(crate) fn class(&self) -> outpost_placement::StateClass {
        match self.state {
            Some(StateClass::None) => outpost_placement::StateClass::None,
            Some(StateClass::Ephemeral) => outpost_placement::StateClass::Ephemeral,
            Some(StateClass::Checkpointed { .. }) => outpost_placement::StateClass::Checkpointed,
            Some(StateClass::Durable) => outpost_placement::StateClass::Durable,
            Some(StateClass::Fixed) => outpost_placement::StateClass::Fixed,
            None if self.kind == Kind::Exclusive => outpost_placement::StateClass::Fixed,
            None => outpost_placement::StateClass::None,
        }
    }

    /// Returns whether the module keeps its state in the node's store.
    pub(crate) fn uses_store(&self) -> bool {
        self.state == Some(StateClass::Durable) && self.states.iter().any(|state| state.parameter.may_use_store())
    }

    /// Returns whether the module writes entries of the outbox.
    pub(crate) fn has_outbox(&self) -> bool {
        self.sends || !self.events.is_empty()
    }

    fn has_subscribers(&self) -> bool {
        self.services.iter().any(|service| {
            let subscriptions = self.descriptors_of(service).and_then(|set| options::subscriptions(set, service).ok());
            subscriptions.is_some_and(|subscriptions| !subscriptions.is_empty())
        })
    }

    /// Returns the declarations that do not fit the factory's state, each with its problem.
    fn misfits(&self) -> Vec<(&'static str, String)> {
        let state = self.states.first();
        let parameter = state.map(|state| state.parameter);
        let mut misfits = self.mount.as_ref().map(Mount::faults).unwrap_or_default();
        if let Err(error) = self.resolve_exposure() {
            misfits.push((self.exposure.declaration(), error.to_string()));
        }
        if self.mount.is_none()
            && self
                .builder_calls
                .iter()
                .any(|it| matches!(it.question, Question::Host | Question::Prefix | Question::Origins))
        {
            misfits.push(("at", "only a module of `Module::web` has a host, a prefix and allowed origins".to_owned()));
        }
        if let Some((id, name)) = self.versioned
            && state.and_then(|state| state.entity_type) != Some(id)
        {
            misfits
                .push(("versions", format!("they end with `{name}`, and the factory takes no entities of that type")));
        }
        if let Some(parameter) = parameter
            && parameter.needs_store()
            && !self.uses_store()
        {
            misfits.push((
                "state",
                format!("the factory takes a `{parameter:?}`, so the module is durable; remove the class"),
            ));
        }
        if !self.uses_store() && (self.sends || self.has_outbox() && parameter == Some(StateParameter::Entities)) {
            let problem = "the factory takes an `Outbox` or a `Topic`, whose calls are saved with a change in the node's \
                           store; take `Entities` and add `.durable()`, or take a `DurableMap`";
            misfits.push(("state", problem.to_owned()));
        }
        if self.class() == outpost_placement::StateClass::Checkpointed && self.has_subscribers() {
            let problem = "a checkpointed module can't subscribe to events, since a crash would lose events that it has \
                           acknowledged; make it durable";
            misfits.push(("state", problem.to_owned()));
        }
        if parameter == Some(StateParameter::Durable) && self.sharding.is_some() {
            misfits.push((
                "sharded",
                "a `Durable` is one value, which shards can't share; take a `DurableMap`".to_owned(),
            ));
        }
        misfits
    }

    /// Returns the time between two checkpoints, or zero if the module has none.
    pub(crate) fn checkpoint_every(&self) -> Duration {
        match self.state {
            Some(StateClass::Checkpointed { every }) => every,
            _ => Duration::ZERO,
        }
    }
}

debug_fields!(Module { name, services });
