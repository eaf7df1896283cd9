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

mod checkpoint_requests;
mod context;
mod direct_access;
mod doubles;
pub(crate) mod entities;
pub(crate) mod factory;
pub mod fence;
pub(crate) mod program;
mod sharding;
mod snapshot;
mod start;
mod tasks;

use std::{sync::Arc, time::Duration};

use outpost_proto::routing::Routing;

use crate::{
    call::handle::Handle,
    placement::{Budget, Count, Kind, RestartLimit, StateClass},
    security::Exposed,
};
pub(crate) use context::Ownership;
pub use context::{Config, Context};
pub(crate) use direct_access::direct_of;
pub use direct_access::{Limits, Reach, built};
pub(crate) use entities::Throttles;
pub use entities::{Entities, Entity, EntityState, Keyed, Reminder, Store, Stored};
pub use error::StartError;
pub(crate) use factory::{Built, ErasedFactory, Needs, Supply};
pub use factory::{Factory, Parameter, ServiceSet, Services, services};
pub use program::ProgramError;
use program::Question;
pub(crate) use program::{Answer, Declared, Dependency, Program};
pub(crate) use snapshot::{Held, Hooks};
pub use snapshot::{Json, Snapshot, SnapshotError, SnapshotReader, SnapshotWriter, State};
pub(crate) use start::start;
pub use tasks::Restart;
pub(crate) use tasks::{Replacement, Tasks};

/// The name of a factory that holds a thread.
pub(crate) const FACTORY: &str = "the factory";
/// The name of a hook of [`Context::on_activate`] that holds a thread.
pub(crate) const ACTIVATION: &str = "the activation";

/// A module of an application: a name, and a factory that builds its services.
///
/// ```
/// # use outpost::{Module, BoxError};
/// # use tonic_health::server::HealthReporter;
/// # async fn health()
/// # -> Result<tonic_health::pb::health_server::HealthServer<impl tonic_health::pb::health_server::Health>, BoxError> {
/// #     Ok(tonic_health::server::health_reporter().1)
/// # }
/// let module = Module::new("health", health).depends_on("cart");
/// ```
pub struct Module {
    pub(crate) name: String,
    pub(crate) services: Vec<&'static str>,
    pub(crate) depends_on: Vec<Dependency>,
    pub(crate) descriptors: Vec<&'static [u8]>,
    pub(crate) kind: Kind,
    /// The class of the module's state, if the registration declares one.
    state: Option<StateClass>,
    /// The answers that the registration has given, in their order. A start refuses two answers to one question.
    pub(crate) answers: Vec<Answer>,
    /// A constructor for each `State` parameter of the factory.
    pub(crate) states: Vec<fn() -> Held>,
    /// The time between two checkpoints.
    pub(crate) checkpoint_every: Duration,
    pub(crate) exposed: Exposed,
    pub(crate) budget: Budget,
    pub(crate) sharding: Option<sharding::Registration>,
    pub(crate) factory: Arc<dyn ErasedFactory>,
}

impl Module {
    /// Creates a module from its name and its factory.
    ///
    /// The factory is an async function. Its parameters declare what the module needs, in any order:
    /// - a generated handle, such as `CartHandle`, to call a service of another module. That module becomes a declared
    ///   dependency;
    /// - [`Config`], the module's own configuration;
    /// - [`State`], the state that moves with the module, or [`Entities`], a state for each key;
    /// - [`Context`], for tasks, shutdown, and the epoch.
    ///
    /// The factory returns a tonic server, or several joined by [`services`].
    ///
    /// The start of the application reports an invalid or duplicate name, and a registration that contradicts itself or
    /// its factory.
    pub fn new<F, P>(name: &str, factory: F) -> Self
    where
        F: Factory<P>,
        P: Send + 'static,
    {
        let mut needs = Needs::default();
        F::declare(&mut needs);
        Self {
            name: name.to_owned(),
            services: F::Services::names(),
            depends_on: needs.services.into_iter().map(Dependency::Service).collect(),
            descriptors: Vec::new(),
            kind: Kind::Exclusive,
            state: (!needs.states.is_empty()).then_some(StateClass::Ephemeral),
            answers: Vec::new(),
            states: needs.states,
            checkpoint_every: Duration::ZERO,
            exposed: Exposed::Unmarked,
            budget: Budget::default(),
            sharding: None,
            factory: factory::erase(factory, needs.config),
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
        empty.answer(Question::Hosts, "Module::external".to_owned());
        Self { services: vec![H::SERVICE], kind: Kind::External, ..empty }
    }

    /// Declares that this module calls another module, by that module's name. A handle parameter declares this by itself.
    /// Other calls need this declaration, such as those of a stock tonic client on [`Context::channel`].
    #[must_use]
    pub fn depends_on(mut self, module: &str) -> Self {
        self.depends_on.push(Dependency::Module(module.to_owned()));
        self
    }

    /// Declares that the module keeps nothing in memory that callers would miss. The cluster may move the module at any
    /// time, and a placement may give it several hosts. By default, one node hosts it at a time.
    ///
    /// An exclusive module that declares nothing about its state stays where it is: it may hold data that exists nowhere
    /// else. A factory that takes a [`State`] or [`Entities`] contradicts this declaration, and the start fails.
    #[must_use]
    pub fn stateless(mut self) -> Self {
        self.answer(Question::State, ".stateless()".to_owned());
        self.state = Some(StateClass::None);
        self
    }

    /// Declares that the module keeps state in memory that can't move. One node hosts the module at a time, and no
    /// placement can make it replicated. The cluster moves the module only when its node stops, and an operator can move it
    /// only with `--lose-state`. The state is then lost.
    ///
    /// This is the default for an exclusive module that declares nothing about its state.
    #[must_use]
    pub fn stateful(mut self) -> Self {
        self.answer(Question::State, ".stateful()".to_owned());
        self.state = Some(StateClass::Fixed);
        self
    }

    /// Declares that the module's state moves with the module, and is lost when its node crashes. A [`State`] parameter of
    /// the factory implies this. Without one, only the replies that are kept for the module's `DEDUPE` methods move.
    #[must_use]
    pub fn ephemeral(mut self) -> Self {
        self.answer(Question::State, ".ephemeral()".to_owned());
        self.state = Some(StateClass::Ephemeral);
        self
    }

    /// Declares that the module's [`State`] moves with the module, and is also written to the object store of
    /// `checkpoints.url`: after each move, and then in intervals of `every`. A crash loses only the changes since the last
    /// checkpoint.
    #[must_use]
    pub fn checkpointed(mut self, every: Duration) -> Self {
        self.answer(Question::State, format!(".checkpointed({every:?})"));
        self.state = Some(StateClass::Checkpointed);
        self.checkpoint_every = every;
        self
    }

    /// Declares that the module keeps its state in a store of its own, such as a database, and fences its writes with
    /// [`Context::fence`]. A crash loses nothing, and neither a replaced owner nor another cluster can write.
    ///
    /// A [`State`] beside the store moves with the module, but is lost in a crash. Use it for a cache, for example.
    #[must_use]
    pub fn durable(mut self) -> Self {
        self.answer(Question::State, ".durable()".to_owned());
        self.state = Some(StateClass::Durable);
        self
    }

    /// Declares that several nodes may host the module at the same time. The cluster chooses `hosts` nodes, unless the
    /// placement sets another number. Only for modules that have no state, or keep it elsewhere.
    #[must_use]
    pub fn replicated(mut self, hosts: u16) -> Self {
        self.answer(Question::Hosts, format!(".replicated({hosts})"));
        self.kind = Kind::Replicated(Count::Exactly(hosts));
        self
    }

    /// Declares that every node hosts the module, unless the placement sets a number. Only for modules that have no state,
    /// or keep it elsewhere.
    #[must_use]
    pub fn on_every_node(mut self) -> Self {
        self.answer(Question::Hosts, ".on_every_node()".to_owned());
        self.kind = Kind::Replicated(Count::Every);
        self
    }

    /// Divides the module into 256 shards, which the cluster spreads over its nodes. The factory runs once for each shard,
    /// with a [`State`] of its own. Each call goes to the shard of its key: `option (outpost.v1.key) = "user_id";`.
    ///
    /// A module that a cluster has already hosted stays whole until an operator runs `outpost split`. A method without a
    /// key is reported when the application starts.
    #[must_use]
    pub fn sharded(mut self) -> Self {
        self.sharding.get_or_insert_default();
        self
    }

    /// Makes the module [`sharded`](Module::sharded), with 1 to 1,024 shards at first. From then on the cluster has the
    /// count, and only `outpost split` changes it.
    #[must_use]
    pub fn shards(mut self, count: u16) -> Self {
        self.answer(Question::Shards, format!(".shards({count})"));
        self.sharding.get_or_insert_default().count = count;
        self
    }

    /// Makes the module [`sharded`](Module::sharded) by a field of its requests, for a `.proto` file that can't change:
    /// `"user_id"`, or a path such as `"owner.id"`. Handles do not know this field, so local calls are encoded.
    #[must_use]
    pub fn keyed_by(mut self, field: &str) -> Self {
        self.answer(Question::Key, format!(".keyed_by({field:?})"));
        self.sharding.get_or_insert_default().key = Some(field.to_owned());
        self
    }

    /// Gives one method another key than [`Module::keyed_by`]. `method` is its name in the `.proto` file.
    #[must_use]
    pub fn method_keyed_by(self, method: &str, field: &str) -> Self {
        self.route(method, Routing::Key(field.to_owned()), format!(".method_keyed_by({method:?}, {field:?})"))
    }

    /// Lets any shard answer a method, as `option (outpost.v1.keyless) = ANY;` does.
    #[must_use]
    pub fn any_shard(self, method: &str) -> Self {
        self.route(method, Routing::Any, format!(".any_shard({method:?})"))
    }

    /// Lets all shards answer a method that returns a stream, as `option (outpost.v1.keyless) = EACH;` does.
    #[must_use]
    pub fn each_shard(self, method: &str) -> Self {
        self.route(method, Routing::Each, format!(".each_shard({method:?})"))
    }

    fn route(mut self, method: &str, routing: Routing, code: String) -> Self {
        self.answer(Question::Routing(method.to_owned()), code);
        self.sharding.get_or_insert_default().methods.insert(method.to_owned(), routing);
        self
    }

    /// Declares that clients may call the module, whatever `ingress.unmarked_modules` says.
    #[must_use]
    pub fn public(mut self) -> Self {
        self.answer(Question::Clients, ".public()".to_owned());
        self.exposed = Exposed::Public;
        self
    }

    /// Declares that clients can't call the module: each node's ingress refuses their calls, and server reflection does not
    /// list the module's services. Other modules, on any node, and the program itself can call the module.
    #[must_use]
    pub fn internal(mut self) -> Self {
        self.answer(Question::Clients, ".internal()".to_owned());
        self.exposed = Exposed::Internal;
        self
    }

    /// Sets the restart limit: the module's tasks may restart `max` times `within` this time, all together. One more failure
    /// restarts the module with its [`State`]. After `max` such restarts in a row, the module moves to another node. The
    /// default is 3 in 5 seconds.
    ///
    /// A [`stateful`](Module::stateful) module loses its memory in a restart. So it restarts only if it sets this limit.
    ///
    /// A placement document overrides this and the other values of the budget, under the same names. A value that is out of
    /// range is reported when the application starts.
    #[must_use]
    pub fn restart(mut self, max: u32, within: Duration) -> Self {
        self.budget.restart = Some(RestartLimit { max: max.into(), within });
        self
    }

    /// Limits the calls that the module runs at once on each node. A stream counts until it ends. Further calls wait in a
    /// queue. A call that the queue has no room or no time for fails with RESOURCE_EXHAUSTED, and has not run.
    #[must_use]
    pub fn concurrency(mut self, calls: u32) -> Self {
        self.budget.concurrency = Some(calls.into());
        self
    }

    /// Limits the calls that wait behind [`Module::concurrency`]. The default is `cluster.max_waiting_calls`.
    #[must_use]
    pub fn queue(mut self, calls: u32) -> Self {
        self.budget.queue = Some(calls.into());
        self
    }

    /// Limits how long a call waits behind [`Module::concurrency`]. The default is 5 seconds.
    #[must_use]
    pub fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.budget.queue_timeout = Some(timeout);
        self
    }

    /// Limits the bytes of the requests that wait behind [`Module::concurrency`]. The default is
    /// `cluster.max_waiting_bytes`.
    #[must_use]
    pub fn queue_bytes(mut self, bytes: u64) -> Self {
        self.budget.queue_bytes = Some(bytes);
        self
    }

    /// Gives the module threads of its own, for code that computes or blocks. The factory, the calls and the tasks of the
    /// module run there. On Linux, these threads have a lower priority than the shared ones.
    ///
    /// A task of `tokio::spawn` runs on the shared threads. Use [`Context::spawn`] for one that computes.
    #[must_use]
    pub fn threads(mut self, count: u16) -> Self {
        self.budget.threads = Some(count.into());
        self
    }

    fn answer(&mut self, question: Question, code: String) {
        self.answers.push(Answer { question, code });
    }

    /// Returns the class of the module's state. Without a declaration, a replicated module has no state, and the state of
    /// an exclusive module can't move.
    pub(crate) fn class(&self) -> StateClass {
        let unsaid = if self.kind == Kind::Exclusive { StateClass::Fixed } else { StateClass::None };
        self.state.unwrap_or(unsaid)
    }

    /// Adds encoded file descriptors, with all their imports. Nodes use them for server reflection, and to compare versions
    /// of the program. Only services whose code was not generated by `outpost-build` need this.
    #[must_use]
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }
}

debug_fields!(Module { name, services });
