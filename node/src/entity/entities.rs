//! Defines [`Entities`], the parameter by which a module gets a state for each key.

use std::{any::TypeId, fmt, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_placement::StateClass;
use tokio::sync::Mutex;

use super::{
    import, live::LiveEntities, memory::NodeMemory, storage::Storage, table::Table, value::EntityState,
    versions::Versions,
};
use crate::{
    broadcast::hub::Hub,
    delivery::{events::Dispatcher, reminders::Reminders},
    module::{Context, Module, Needs, Parameter, RestartPolicy, StateMaker, StateParameter, Supply},
    state::snapshot::{ErasedState, State},
    store::shard_store::ShardStore,
};

/// The entities of one shard, each with a state `T`. A parameter of the module's factory, in place of a [`State`].
///
/// The service sets `option (outpost.v1.entities) = true;`, and `outpost-build` generates the trait `KeyedFoo` for it.
/// The factory returns `FooServer::new(entities.serve(methods))`.
///
/// Each method that may change its entity is a transaction: see [`Entity`](crate::Entity).
///
/// The entities of a [durable](crate::Module::durable) module are in the node's store. An entity is then loaded by its first
/// call, and each change is committed before its call is answered.
///
/// ```
/// # use std::time::Duration;
/// # use outpost::{BoxError, Entities, KeyedService, Module, Shards};
/// # use outpost_docs::{counter::{Counter, Tally}, v1::counter_server::CounterServer};
/// async fn new(tallies: Entities<Tally>) -> Result<CounterServer<KeyedService<Counter, Tally>>, BoxError> {
///     let tallies = tallies.idle_timeout(Duration::from_secs(60));
///     Ok(CounterServer::new(tallies.serve(Counter)))
/// }
///
/// let module = Module::new("counter", new).sharded(Shards::default()).durable();
/// ```
pub struct Entities<T> {
    table: State<Table<T>>,
    context: Context,
    class: StateClass,
    /// The shard's rows in the node's store, if the module is durable.
    rows: Option<Arc<ShardStore>>,
    dispatcher: Option<Arc<Dispatcher>>,
    topics: Arc<Hub>,
    store_timeout: Duration,
    idle: Option<Duration>,
    memory: u64,
    max_wait: Duration,
    max_loads: u16,
    reminder_rate: u32,
}

/// The time without a call after which an entity with a store leaves memory.
const IDLE: Duration = Duration::from_secs(15 * 60);

/// Returns the maker of a module's tables.
pub(super) fn maker<T: EntityState>(parameter: StateParameter, versions: Versions<T>) -> StateMaker {
    let described = versions.clone();
    let schema = Arc::new(move || Some(described.schema().clone()));
    let make = Arc::new(move || {
        let table = Arc::new(Table::new(versions.clone(), parameter));
        ErasedState::of(Arc::clone(&table), Some(table))
    });
    StateMaker { parameter, entity_type: Some(TypeId::of::<T>()), make, schema }
}

impl Module {
    /// Declares the forms that the state of the module's entities has had, and how each becomes the next: see [`Versions`].
    ///
    /// The start fails unless the factory takes [`Entities`], [`Durable`](crate::Durable) or [`DurableMap`](crate::DurableMap) of
    /// the type `T`.
    #[must_use]
    pub fn versions<T: EntityState>(mut self, versions: Versions<T>) -> Self {
        self.declare_versions::<T>(format!(".versions({versions:?})"));
        for state in self.states.iter_mut().filter(|state| state.entity_type == Some(TypeId::of::<T>())) {
            *state = maker(state.parameter, versions.clone());
        }
        self
    }
}

impl<T: EntityState> Parameter for Entities<T> {
    fn declare(needs: &mut Needs) {
        needs.states.push(maker(StateParameter::Entities, Versions::<T>::default()));
    }

    fn take(supply: &mut Supply) -> Self {
        let table: State<Table<T>> = State::take(supply);
        if supply.rows.is_some() {
            table.become_cache();
        }
        Self {
            table,
            context: supply.context.clone(),
            class: supply.class,
            rows: supply.rows.clone(),
            dispatcher: Dispatcher::of(supply),
            topics: Arc::clone(&supply.topics),
            store_timeout: Duration::from_secs(10),
            idle: supply.rows.is_some().then_some(IDLE),
            memory: 256 << 20,
            max_wait: Duration::from_secs(5),
            max_loads: 64,
            reminder_rate: 1000,
        }
    }
}

impl<T: EntityState> Entities<T> {
    /// Limits how long a load or a save may take. The default is 10 seconds.
    ///
    /// A save that is given up may still arrive. The entity's next call finds out whether it has.
    #[must_use]
    pub fn store_timeout(self, limit: Duration) -> Self {
        Self { store_timeout: limit, ..self }
    }

    /// Ends an entity that has had no call for this long, or up to a quarter and a second longer. The time begins again
    /// after a move. With a store, the default is 15 minutes.
    ///
    /// Without a store, the entity's state is then gone, as suits a session. So there is no default, and an entity with
    /// reminders stays.
    #[must_use]
    pub fn idle_timeout(self, after: Duration) -> Self {
        Self { idle: Some(after), ..self }
    }

    /// Limits the memory of the module's entities on a node, in bytes, for all its shards together. The default is 256 MiB.
    /// Each other module has a limit of its own. An entity counts with its fixed size and the length of its encoding, which
    /// is measured within a second of a change.
    ///
    /// Without a store, calls with new keys fail with RESOURCE_EXHAUSTED at the limit. With a store, each shard with more
    /// than an equal share then evicts its least recently used entities, within a second. Its new keys fail only if
    /// all its entities are in use. The other shards may still grow to their share meanwhile, so new keys
    /// can take the node to about twice the limit.
    ///
    /// A shard that moves to the node brings all its entities along, even beyond the limit.
    #[must_use]
    pub fn memory_limit(self, bytes: u64) -> Self {
        Self { memory: bytes, ..self }
    }

    /// Limits how long a call waits for a busy entity, and for its turn to load one. The default is 5 seconds.
    #[must_use]
    pub fn max_wait(self, wait: Duration) -> Self {
        Self { max_wait: wait, ..self }
    }

    /// Limits the loads that run at once on a node, for all shards of the module together. The default is 64.
    #[must_use]
    pub fn max_loads(self, loads: u16) -> Self {
        Self { max_loads: loads.max(1), ..self }
    }

    /// Limits the reminders that fire in a second on a node, for all shards of the module together. The default is 1,000.
    #[must_use]
    pub fn reminder_rate(self, per_second: u32) -> Self {
        Self { reminder_rate: per_second.max(1), ..self }
    }

    /// Joins the entities with their methods. The result implements tonic's trait of the service.
    pub fn serve<S>(self, methods: S) -> KeyedService<S, T> {
        KeyedService(Arc::new(KeyedParts { methods, entities: self.start() }))
    }

    /// Registers the hooks and the tasks of the entities.
    pub(super) fn start(self) -> Arc<LiveEntities<T>> {
        let Self { table, context, class, rows, topics, .. } = self;
        let schedule = Arc::clone(&table.schedule);
        let has_methods = table.has_methods();
        let entities = Arc::new(LiveEntities {
            table,
            context: context.clone(),
            storage: rows
                .clone()
                .map(|rows| Storage::new(&context, rows, self.dispatcher, self.store_timeout, self.max_loads)),
            memory: context.shared.get_or_insert_with(|| NodeMemory::new(self.memory)),
            idle: self.idle,
            max_wait: self.max_wait,
            evicting: Mutex::default(),
        });
        if class == StateClass::Durable {
            let entities = Arc::clone(&entities);
            context.before_activation(move |_| Arc::clone(&entities).activate().boxed());
        }
        let maintained = Arc::clone(&entities);
        context.supervise("eviction", RestartPolicy::Always, move || {
            maintain(Arc::clone(&maintained), Arc::clone(&topics)).boxed()
        });
        if has_methods {
            let is_checkpointed = class == StateClass::Checkpointed;
            Reminders::start(&context, schedule, Arc::clone(&entities) as _, rows, self.reminder_rate, is_checkpointed);
        }
        entities
    }
}

/// Does the background work of the entities. Never returns.
async fn maintain<T: EntityState>(entities: Arc<LiveEntities<T>>, topics: Arc<Hub>) -> Result<(), crate::BoxError> {
    let imports =
        entities.table.imports.serve(|order| import::run(Arc::clone(&entities), Arc::clone(&topics), order).boxed());
    tokio::join!(Arc::clone(&entities).maintain(), imports);
    Ok(())
}

impl<T> fmt::Debug for Entities<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entities").field("shard", self.context.module()).finish_non_exhaustive()
    }
}

/// A service whose methods `S` each get the entity of their key. [`Entities::serve`] makes one.
#[derive(Debug)]
pub struct KeyedService<S, T>(pub(super) Arc<KeyedParts<S, T>>);

#[derive(Debug)]
pub(super) struct KeyedParts<S, T> {
    methods: S,
    pub(super) entities: Arc<LiveEntities<T>>,
}

impl<S, T> KeyedService<S, T> {
    /// Returns the methods.
    #[inline]
    pub fn methods(&self) -> &S {
        &self.0.methods
    }
}

impl<S, T> Clone for KeyedService<S, T> {
    #[inline]
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}
