//! Starts the entities of a module instance, and declares the limits that apply to them.

use std::{
    any::TypeId,
    marker::PhantomData,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_placement::StateClass;
use tokio::sync::Mutex;

use super::{
    erased::StateCodec, import, live::EntityRuntime, memory::NodeMemory, model::VisibleModels, storage::EntityStorage,
    table::EntityTable, value::EntityState, versions::Versions,
};
use crate::{
    broadcast::hub::BroadcastHub,
    delivery::{events::Dispatcher, reminders::Reminders},
    module::{
        Context, EntityLimits, FactoryInputs, Module, Parameter, Requirements, RestartPolicy, StateFactory,
        StateParameter,
    },
    state::snapshot::{ErasedState, State},
    store::shard_store::ShardStore,
    util::Opaque,
};

/// A factory parameter with everything that is needed to start an [`EntityRuntime`] for entities of type `T`.
pub(super) struct EntitySetup<T>(RuntimeParts, PhantomData<fn() -> T>);

/// A factory parameter for the built-in modules that store calls, but have no entities of their own.
pub(super) struct CallStore(pub(super) Opaque<EntityRuntime>);

/// The parts of [`EntitySetup`] that don't depend on the state type.
struct RuntimeParts {
    table: State<EntityTable>,
    context: Context,
    class: StateClass,
    /// The shard's view of the node's store, if the module is durable.
    rows: Option<Arc<ShardStore>>,
    dispatcher: Option<Arc<Dispatcher>>,
    topics: Arc<BroadcastHub>,
}

/// Default idle timeout for durable entities.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Returns a [`StateFactory`] that creates an empty entity table for each instance.
fn state_factory<T: EntityState>(parameter: StateParameter, versions: Versions<T>) -> StateFactory {
    erased_state_factory(parameter, TypeId::of::<T>(), Arc::new(versions))
}

fn erased_state_factory(parameter: StateParameter, state_type: TypeId, codec: Arc<dyn StateCodec>) -> StateFactory {
    let described = Arc::clone(&codec);
    let schema = Arc::new(move || Some(described.schema().clone()));
    let table_codec = Arc::clone(&codec);
    let make = Arc::new(move |limits| {
        let table = Arc::new(EntityTable::new(Arc::clone(&table_codec), parameter, limits));
        ErasedState::of(Arc::clone(&table), Some(table))
    });
    StateFactory {
        parameter,
        entity_type: Some(state_type),
        versions: Some(codec),
        limits: EntityLimits::default(),
        make,
        schema,
    }
}

impl Module {
    /// Declares the version history of the module's entity state, along with the upgrades between versions.
    ///
    /// See [`Versions`] for details. The module fails to start unless its entities have the state type `T`.
    #[must_use]
    pub fn versions<T: EntityState>(mut self, versions: Versions<T>) -> Self {
        self.declare_versions::<T>(format!(".versions({versions:?})"));
        for state in self.states.iter_mut().filter(|state| state.entity_type == Some(TypeId::of::<T>())) {
            *state = StateFactory { limits: state.limits, ..state_factory(state.parameter, versions.clone()) };
        }
        self
    }

    /// Sets the timeout for loading or saving an entity. Defaults to 10 seconds.
    ///
    /// A save that times out may still be committed. The next call reloads the entity from the store and sees the
    /// actual outcome.
    #[must_use]
    pub fn store_timeout(self, limit: Duration) -> Self {
        self.limit_entities("store_timeout", limit, |limits| limits.store_timeout = limit)
    }

    /// Sets how long an entity can go without being called before it is evicted from memory.
    ///
    /// Idle entities are collected periodically, so eviction can be late by up to 25% of the timeout plus one second.
    /// The timer restarts when the shard is moved.
    ///
    /// In a durable module, the default is 15 minutes, and evicted entities are reloaded from the store on demand.
    ///
    /// In any other module, eviction **discards the entity's state**, which is useful for short-lived data such as
    /// sessions. For this reason there is no timeout by default, and entities with pending reminders are never evicted.
    #[must_use]
    pub fn idle_timeout(self, after: Duration) -> Self {
        self.limit_entities("idle_timeout", after, |limits| limits.idle_timeout = Some(after))
    }

    /// Sets the maximum amount of memory used by the module's entities on each node, in bytes. Defaults to 256 MiB.
    ///
    /// The limit is shared by all of the module's shards on a node, and is independent of other modules' limits. An
    /// entity's size is estimated as a fixed overhead plus its serialized length, and is updated within a second of
    /// each change.
    ///
    /// What happens when the limit is reached depends on whether the module is durable:
    ///
    /// - In a non-durable module, calls for new keys fail with `RESOURCE_EXHAUSTED`.
    /// - In a durable module, every shard that uses more than an equal share of the limit evicts its least recently
    ///   used entities within a second. Calls for new keys fail only if all of the shard's entities are in use. Since
    ///   the other shards can keep growing up to their share in the meantime, total usage can reach about twice the
    ///   limit.
    ///
    /// A shard that is moved to the node keeps all of its entities, even if that exceeds the limit.
    #[must_use]
    pub fn memory_limit(self, bytes: u64) -> Self {
        self.limit_entities("memory_limit", bytes, |limits| limits.memory = bytes)
    }

    /// Sets how long a call waits for a busy entity or for a free load slot. Defaults to 5 seconds.
    ///
    /// A call that times out fails with `ABORTED` if it was waiting for the entity, or with `RESOURCE_EXHAUSTED` if it
    /// was waiting for a [load slot](Self::max_loads).
    #[must_use]
    pub fn max_wait(self, wait: Duration) -> Self {
        self.limit_entities("max_wait", wait, |limits| limits.max_wait = wait)
    }

    /// Sets the maximum number of entities that are loaded from the store concurrently. Defaults to 256.
    ///
    /// The limit is shared by all of the module's shards on a node. A value of 0 is treated as 1.
    #[must_use]
    pub fn max_loads(self, loads: u16) -> Self {
        self.limit_entities("max_loads", loads, |limits| limits.max_loads = loads.max(1))
    }

    /// Sets the maximum number of reminders fired per second. Defaults to 1,000.
    ///
    /// The limit is shared by all of the module's shards on a node, and reminders that exceed it are delayed. A value
    /// of 0 is treated as 1.
    #[must_use]
    pub fn reminder_rate(self, per_second: u32) -> Self {
        self.limit_entities("reminder_rate", per_second, |limits| limits.reminder_rate = per_second.max(1))
    }
}

impl<T: EntityState> Parameter for EntitySetup<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.states.push(state_factory(StateParameter::Entities, Versions::<T>::default()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(RuntimeParts::take(inputs), PhantomData)
    }
}

impl Parameter for CallStore {
    fn declare(requirements: &mut Requirements) {
        requirements.states.push(state_factory(StateParameter::CallStore, Versions::<()>::default()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(RuntimeParts::take(inputs).start().into())
    }
}

impl<T> EntitySetup<T> {
    /// Creates a service that dispatches each call to `methods`, along with the entity for the call's key.
    pub(super) fn serve<S: Send + Sync + 'static>(self, methods: S) -> KeyedService<S, T> {
        let parts = Arc::new(KeyedParts { methods, entities: self.0.start().into() });
        parts.entities.service.get_or_init(|| Arc::<KeyedParts<S>>::downgrade(&parts));
        KeyedService(parts, PhantomData)
    }
}

impl RuntimeParts {
    fn take(inputs: &mut FactoryInputs) -> Self {
        let table: State<EntityTable> = State::take(inputs);
        if inputs.rows.is_some() {
            table.become_cache();
        }
        Self {
            table,
            context: inputs.context.clone(),
            class: inputs.class,
            rows: inputs.rows.clone(),
            dispatcher: Dispatcher::of(inputs),
            topics: Arc::clone(&inputs.topics),
        }
    }

    /// Registers the activation hook and background tasks, and returns the entities' runtime state.
    fn start(self) -> Arc<EntityRuntime> {
        let Self { table, context, class, rows, dispatcher, topics } = self;
        let limits = table.limits;
        let schedule = Arc::clone(&table.schedule);
        let has_methods = table.has_methods();
        let model = context.shared.get::<VisibleModels>().and_then(|models| Some(models.own.as_ref()?.attach(&topics)));
        let storage = rows.clone().zip(model).map(|(rows, model)| {
            EntityStorage::new(&context, rows, model, dispatcher, limits.store_timeout, limits.max_loads)
        });
        let entities = Arc::new(EntityRuntime {
            table,
            context: context.clone(),
            storage,
            memory: context.shared.get_or_insert_with(|| NodeMemory::new(limits.memory)),
            idle: limits.idle_timeout.or(rows.is_some().then_some(DEFAULT_IDLE_TIMEOUT)),
            max_wait: limits.max_wait,
            service: OnceLock::new(),
            evicting: Mutex::default(),
        });
        if class == StateClass::Durable {
            let entities = Arc::clone(&entities);
            context.before_activation(move |_| Arc::clone(&entities).activate().boxed());
        }
        let maintained = Arc::clone(&entities);
        context.supervise("maintenance", RestartPolicy::Always, move || {
            maintain(Arc::clone(&maintained), Arc::clone(&topics)).boxed()
        });
        if has_methods {
            Reminders::start(&context, schedule, Arc::clone(&entities) as _, rows, limits.reminder_rate);
        }
        entities
    }
}

/// Runs eviction, store maintenance and operator imports. Never returns.
async fn maintain(entities: Arc<EntityRuntime>, topics: Arc<BroadcastHub>) -> Result<(), crate::BoxError> {
    let imports =
        entities.table.imports.serve(|order| import::run(Arc::clone(&entities), Arc::clone(&topics), order).boxed());
    tokio::join!(Arc::clone(&entities).maintain(), imports);
    Ok(())
}

/// A gRPC service backed by entities.
///
/// For each call, the service looks up the entity for the request's key and passes it to the corresponding method of
/// `S`.
#[derive(Debug)]
pub struct KeyedService<S, T>(pub(super) Arc<KeyedParts<S>>, PhantomData<fn() -> T>);

#[derive(Debug)]
pub(super) struct KeyedParts<S> {
    pub(super) methods: S,
    pub(super) entities: Opaque<EntityRuntime>,
}

impl<S, T> KeyedService<S, T> {
    /// Returns the value that the module's constructor has built.
    #[inline]
    pub fn methods(&self) -> &S {
        &self.0.methods
    }
}

impl<S, T> Clone for KeyedService<S, T> {
    #[inline]
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0), PhantomData)
    }
}
