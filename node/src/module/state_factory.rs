//! Type-erased information about a module's state, captured when the module is registered.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use outpost_placement::StateSchema;

use super::StateClass;
use crate::state::snapshot::{ErasedState, Snapshot};

/// The kinds of factory parameter that hold module state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateParameter {
    State,
    Entities,
    DurableMap,
    Durable,
}

impl StateParameter {
    /// Returns `true` if this kind of state is persisted in the store when the module is durable.
    pub(crate) fn may_use_store(self) -> bool {
        self == Self::Entities || self.needs_store()
    }

    pub(crate) fn needs_store(self) -> bool {
        matches!(self, Self::DurableMap | Self::Durable)
    }

    /// Returns the state class to use if the module takes this parameter and does not declare a class.
    pub(super) fn default_class(self) -> StateClass {
        if self.needs_store() { StateClass::Durable } else { StateClass::Ephemeral }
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
    pub(crate) make: Arc<dyn Fn() -> ErasedState + Send + Sync>,
    pub(crate) schema: Arc<dyn Fn() -> Option<StateSchema> + Send + Sync>,
}

impl StateFactory {
    pub(crate) fn of<T: Snapshot>() -> Self {
        Self {
            parameter: StateParameter::State,
            entity_type: None,
            versions: None,
            make: Arc::new(|| ErasedState::of(Arc::new(T::default()), None)),
            schema: Arc::new(T::schema),
        }
    }

    /// Returns the state's schema, if the state is serialized with serde.
    pub(crate) fn schema(&self) -> Option<StateSchema> {
        (self.schema)()
    }

    /// Creates an empty state. This runs module code, which may panic.
    pub(crate) fn make(&self) -> ErasedState {
        (self.make)()
    }
}

debug_fields!(StateFactory { parameter });
