//! Type-erased information about a module's state, captured when the module is registered.

use std::{
    any::{Any, TypeId},
    sync::Arc,
    time::Duration,
};

use outpost_placement::StateSchema;

use super::StateClass;
use crate::state::snapshot::{ErasedState, Snapshot};

/// The kinds of factory parameter that hold module state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateParameter {
    State,
    /// The entities of [`Module::entities`](super::Module::entities).
    Entities,
    /// The store access of a built-in module that delivers calls.
    CallStore,
}

impl StateParameter {
    /// Returns `true` if this kind of state is persisted in the store when the module is durable.
    pub(crate) fn may_use_store(self) -> bool {
        self != Self::State
    }

    /// Returns the state class to use if the module takes this parameter and does not declare a class.
    pub(super) fn default_class(self) -> StateClass {
        if self.may_use_store() { StateClass::Durable } else { StateClass::Ephemeral }
    }
}

/// The limits of a module's entities, each of which is documented on the builder method that sets it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntityLimits {
    pub(crate) store_timeout: Duration,
    /// `None` selects the default, which depends on the state class.
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) memory: u64,
    pub(crate) max_wait: Duration,
    pub(crate) max_loads: u16,
    pub(crate) reminder_rate: u32,
}

impl Default for EntityLimits {
    fn default() -> Self {
        Self {
            store_timeout: Duration::from_secs(10),
            idle_timeout: None,
            memory: 256 << 20,
            max_wait: Duration::from_secs(5),
            max_loads: 256,
            reminder_rate: 1000,
        }
    }
}

/// Creates the initial state for each new instance of a module. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateFactory {
    pub(crate) parameter: StateParameter,
    /// Type of the per-entity state, if the module has entities.
    pub(crate) entity_type: Option<TypeId>,
    /// The `Versions<T>` of the per-entity state, if the module has entities.
    pub(crate) versions: Option<Arc<dyn Any + Send + Sync>>,
    pub(crate) limits: EntityLimits,
    pub(crate) make: Arc<dyn Fn(EntityLimits) -> ErasedState + Send + Sync>,
    pub(crate) schema: Arc<dyn Fn() -> Option<StateSchema> + Send + Sync>,
}

impl StateFactory {
    pub(crate) fn of<T: Snapshot>() -> Self {
        Self {
            parameter: StateParameter::State,
            entity_type: None,
            versions: None,
            limits: EntityLimits::default(),
            make: Arc::new(|_| ErasedState::of(Arc::new(T::default()), None)),
            schema: Arc::new(T::schema),
        }
    }

    /// Returns the state's schema, if the state is serialized with serde.
    pub(crate) fn schema(&self) -> Option<StateSchema> {
        (self.schema)()
    }

    /// Creates an empty state. This runs module code, which may panic.
    pub(crate) fn make(&self) -> ErasedState {
        (self.make)(self.limits)
    }
}

debug_fields!(StateFactory { parameter });
