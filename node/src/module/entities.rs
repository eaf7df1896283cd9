//! Gives each key of a module a state of its own, with one writer at a time.
//!
//! ```text
//! call ─▶ table: the key's cell ─▶ turn: its lock ─▶ store: load, if it sleeps ─▶ the method ─▶ store: save, if durable
//!            ▲                                                                        │
//!            └─ eviction: idle, or over the budget          alarm ◀─ schedule ◀─ reminders
//! ```
//!
//! An entity is an entry in the table of its shard. It has no task, no mailbox and no timer. The table is the shard's
//! state, so it moves, splits and is checkpointed like any other.

mod alarm;
mod answers;
mod catalog;
mod doubt;
mod durable;
mod entity;
mod eviction;
mod inbox;
mod memory;
mod node_rows;
mod orders;
mod own_store;
mod paging;
mod parking;
mod reminder;
mod run_to_end;
mod schedule;
mod sizes;
mod snapshot;
mod store;
mod store_health;
mod table;
mod turn;
mod versions;

use std::{
    any::TypeId,
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_placement::StateClass;
use outpost_proto::id::Timestamp;
use tokio::sync::{Mutex, Semaphore};

use super::{
    Context, ErasedState, Needs, Parameter, Restart, State, StateMaker, StateParameter, Supply, courier::Courier,
};
use crate::{machine::ClusterClock, topics::hub::Hub};
use alarm::Pace;
pub(crate) use catalog::StoreCatalog;
use doubt::{Doubts, Gaps};
pub use durable::{Durable, DurableMap};
pub use entity::{Entity, EntityState};
use memory::NodeMemory;
use node_rows::NodeRows;
pub use own_store::{OwnStore, Store, StoredEntity};
pub use reminder::Reminder;
use sizes::Sizes;
use store::Backing;
use store_health::StoreHealth;
use table::Table;
pub use turn::EntityService;
pub use versions::Versions;

/// The entities of one shard, each with a state `T`. A parameter of the module's factory, in place of a [`State`].
///
/// The service sets `option (outpost.v1.entities) = true;`, and `outpost-build` generates the trait `KeyedFoo` for it.
/// The factory returns `FooServer::new(entities.serve(methods))`.
///
/// The entities of a [durable](crate::Module::durable) module are in the node's store. An entity is then loaded by its first
/// call, and each change is committed before its call is answered.
///
/// ```
/// # use std::time::Duration;
/// # use outpost::{BoxError, Entities, KeyedService, Module, Shards};
/// # use outpost_docs::{counter::{Counter, Tally}, v1::counter_server::CounterServer};
/// async fn new(tallies: Entities<Tally>) -> Result<CounterServer<KeyedService<Counter, Tally>>, BoxError> {
///     let tallies = tallies.idle(Duration::from_secs(60));
///     Ok(CounterServer::new(tallies.serve(Counter)))
/// }
///
/// let module = Module::new("counter", new).sharded(Shards::default()).durable();
/// ```
pub struct Entities<T> {
    table: State<Table<T>>,
    context: Context,
    class: StateClass,
    store: Option<Backing<T>>,
    /// The courier of the entities' calls, if the module sends some.
    courier: Option<Arc<Courier>>,
    topics: Arc<Hub>,
    store_timeout: Duration,
    health: StoreHealth,
    sizes: Sizes,
    doubts: Doubts,
    idle: Option<Duration>,
    memory: u64,
    max_wait: Duration,
    max_loads: u16,
    reminder_rate: u32,
    reminder_attempts: u32,
    throttles: Arc<OnceLock<Throttles>>,
    clock: ClusterClock,
    /// The time at which the factory ran.
    began: Timestamp,
    /// Held while entities are evicted.
    evicting: Mutex<()>,
}

/// The limits that all shards of a module share on one node.
#[derive(Debug)]
pub(crate) struct Throttles {
    memory: Arc<NodeMemory>,
    loads: Semaphore,
    reminders: Pace,
    /// Held by a reminder that was under way at a crash. So it takes no other such reminder down with it.
    suspect: Mutex<()>,
    gaps: Gaps,
}

/// The time without a call after which an entity with a store leaves memory.
const IDLE: Duration = Duration::from_secs(15 * 60);

/// Returns the maker of a module's tables.
pub(super) fn maker<T: EntityState>(parameter: StateParameter, versions: Versions<T>) -> StateMaker {
    let described = versions.clone();
    let schema = Arc::new(move || Some(described.schema().clone()));
    let make = move || {
        let table = Arc::new(Table::new(versions.clone(), parameter));
        ErasedState::of(Arc::clone(&table), Some(table))
    };
    StateMaker { parameter, entity_type: Some(TypeId::of::<T>()), make: Arc::new(make), schema }
}

impl<T: EntityState> Parameter for Entities<T> {
    fn declare(needs: &mut Needs) {
        needs.states.push(maker(StateParameter::Entities, Versions::<T>::default()));
    }

    fn take(supply: &mut Supply) -> Self {
        let table: State<Table<T>> = State::take(supply);
        let store = supply.rows.clone().map(|rows| Backing::Node(NodeRows(rows)));
        let courier = supply.courier();
        table.set_courier(courier.as_ref());
        if store.is_some() {
            table.become_cache();
        }
        Self {
            table,
            context: supply.context.clone(),
            class: supply.class,
            idle: store.is_some().then_some(IDLE),
            store,
            courier,
            topics: Arc::clone(&supply.topics),
            store_timeout: Duration::from_secs(10),
            health: StoreHealth::new(supply.context.clone()),
            sizes: Sizes::new(supply.context.clone()),
            doubts: Doubts::default(),
            memory: 256 << 20,
            max_wait: Duration::from_secs(5),
            max_loads: 64,
            reminder_rate: 1000,
            reminder_attempts: 20,
            throttles: Arc::clone(&supply.throttles),
            clock: supply.context.clock.clone(),
            began: supply.context.clock.now(),
            evicting: Mutex::default(),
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
    pub fn idle(self, after: Duration) -> Self {
        Self { idle: Some(after), ..self }
    }

    /// Limits the memory of the module's entities on a node, in bytes, for all its shards together. The default is 256 MiB.
    /// Each other module has a limit of its own. An entity counts with its fixed size and the length of its encoding, which
    /// is measured within a second of a change.
    ///
    /// Without a store, calls with new keys fail with RESOURCE_EXHAUSTED at the limit. With a store, each shard with more
    /// than an equal share then sends its least recently used entities there, within a second. Its new keys fail only if
    /// its entities are in use or can't be saved. The other shards may still grow to their share meanwhile, so new keys
    /// can take the node to about twice the limit.
    ///
    /// A shard that moves to the node brings all its entities along, even beyond the limit.
    #[must_use]
    pub fn memory(self, bytes: u64) -> Self {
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

    /// Limits the attempts of one firing of a reminder. After the last one, the reminder is parked. The default is 20, which
    /// take about an hour.
    #[must_use]
    pub fn reminder_attempts(self, attempts: u32) -> Self {
        Self { reminder_attempts: attempts.max(1), ..self }
    }

    /// Joins the entities with their methods. The result implements tonic's trait of the service.
    pub fn serve<S>(self, methods: S) -> KeyedService<S, T> {
        KeyedService(Arc::new(KeyedParts { methods, entities: self.start() }))
    }

    /// Registers the hooks and the tasks of the entities.
    fn start(self) -> Arc<Self> {
        let entities = Arc::new(self);
        let context = &entities.context;
        let activated = Arc::clone(&entities);
        let activate = move |epoch| Arc::clone(&activated).activate(epoch).boxed();
        match entities.store {
            Some(Backing::Node(_)) => context.before_activation(activate),
            None if !entities.is_durable() => {}
            Some(Backing::Own(_)) | None => context.after_activation(activate),
        }
        if entities.store.is_some() {
            let saved = Arc::clone(&entities);
            context.on_last_save(move || Arc::clone(&saved).save_all().boxed());
        }
        let swept = Arc::clone(&entities);
        context.supervise("eviction", Restart::Always, move || Arc::clone(&swept).sweep());
        let reminded = Arc::clone(&entities);
        context.supervise("reminders", Restart::Always, move || Arc::clone(&reminded).remind());
        entities
    }

    fn is_durable(&self) -> bool {
        self.class == StateClass::Durable
    }

    fn throttles(&self) -> &Throttles {
        self.throttles.get_or_init(|| Throttles {
            memory: Arc::new(NodeMemory::new(self.memory)),
            loads: Semaphore::new(self.max_loads.into()),
            reminders: Pace::new(self.reminder_rate),
            suspect: Mutex::default(),
            gaps: Gaps::default(),
        })
    }

    /// Runs work inside the gate, to its end even if the future is dropped. Returns `None` if the work panics, or is cut
    /// off. The caller must be inside the gate.
    async fn finish<R: Send + 'static>(&self, name: &'static str, work: BoxFuture<'static, R>) -> Option<R> {
        let tasks = &self.context.tasks;
        tasks.finish(name, tasks.gate().part(), tasks.own_context(), work).await.ok()?
    }
}

impl<T> fmt::Debug for Entities<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entities").field("shard", self.context.module()).finish_non_exhaustive()
    }
}

/// A service whose methods `S` each get the entity of their key. [`Entities::serve`] makes one.
#[derive(Debug)]
pub struct KeyedService<S, T>(Arc<KeyedParts<S, T>>);

#[derive(Debug)]
struct KeyedParts<S, T> {
    methods: S,
    entities: Arc<Entities<T>>,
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
