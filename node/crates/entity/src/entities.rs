//! Starts the entities of a module instance, and declares the limits that apply to them.

use std::{
    any::TypeId,
    marker::PhantomData,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_core::util::Opaque;
use outpost_module::{
    Context, EntityLimits, FactoryInputs, Parameter, Requirements, RestartPolicy, StateFactory, StateParameter,
    broadcast::hub::BroadcastHub,
    state::snapshot::{ErasedState, State},
};
use outpost_placement::StateClass;
use outpost_store::shard_store::ShardStore;
use tokio::sync::Mutex;

use crate::{
    delivery::{events::Dispatcher, reminders::Reminders},
    erased::StateCodec,
    import,
    instance::EntityRuntime,
    memory::NodeMemory,
    model::VisibleModels,
    table::EntityTable,
    transaction::storage::EntityStorage,
    value::EntityState,
    versions::Versions,
};

/// A factory parameter with everything that is needed to start an `EntityRuntime` for entities of type `T`.
pub struct EntitySetup<T>(RuntimeParts, PhantomData<fn() -> T>);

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
pub fn state_factory<T: EntityState>(versions: Versions<T>) -> StateFactory {
    let versions = Arc::new(versions);
    StateFactory { versions: Some(Arc::clone(&versions) as _), ..erased_state_factory(TypeId::of::<T>(), versions) }
}

fn erased_state_factory(state_type: TypeId, codec: Arc<dyn StateCodec>) -> StateFactory {
    let described = Arc::clone(&codec);
    let schema = Arc::new(move || Some(described.schema().clone()));
    let table_codec = Arc::clone(&codec);
    let make = Arc::new(move |limits| {
        let table = Arc::new(EntityTable::new(Arc::clone(&table_codec), limits));
        ErasedState::of(Arc::clone(&table), Some(table))
    });
    StateFactory {
        parameter: StateParameter::Entities,
        entity_type: Some(state_type),
        codec: Some(Arc::new(codec)),
        versions: None,
        limits: EntityLimits::default(),
        make,
        schema,
    }
}

impl<T: EntityState> Parameter for EntitySetup<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.states.push(state_factory(Versions::<T>::default()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(RuntimeParts::take(inputs), PhantomData)
    }
}

impl<T> EntitySetup<T> {
    /// Creates a service that dispatches each call to `methods`, along with the entity for the call's key.
    pub(crate) fn serve<S: Send + Sync + 'static>(self, methods: S) -> KeyedService<S, T> {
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
        let model = context.shared.get::<VisibleModels>().and_then(|models| Some(models.own.as_ref()?.attach(&topics)));
        let storage = rows.clone().zip(model).map(|(rows, model)| {
            EntityStorage::new(&context, rows, model, dispatcher, limits.store_timeout, limits.max_loads)
        });
        let entities = Arc::new(EntityRuntime {
            table,
            context: context.clone(),
            storage,
            notices: crate::query::notices::open_topic(&topics),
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
        context.supervise_fenced("maintenance", RestartPolicy::Always, move || {
            maintain(Arc::clone(&maintained), Arc::clone(&topics)).boxed()
        });
        Reminders::start(&context, schedule, Arc::clone(&entities) as _, rows, limits.reminder_rate);
        entities
    }
}

/// Runs eviction, store maintenance and operator imports. Never returns.
async fn maintain(entities: Arc<EntityRuntime>, topics: Arc<BroadcastHub>) -> Result<(), outpost_core::BoxError> {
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
pub struct KeyedParts<S> {
    pub(crate) methods: S,
    pub(crate) entities: Opaque<EntityRuntime>,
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
