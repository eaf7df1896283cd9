//! Defines [`StateMaker`]: what a module's registration knows of its state.

use std::{any::TypeId, sync::Arc};

use outpost_placement::StateSchema;

use super::StateClass;
use crate::state::snapshot::{ErasedState, Snapshot};

/// The parameters of a factory that are a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateParameter {
    State,
    Entities,
    DurableMap,
    Durable,
}

impl StateParameter {
    /// Returns whether a durable module keeps this state in the node's store.
    pub(crate) fn may_use_store(self) -> bool {
        self == Self::Entities || self.needs_store()
    }

    pub(crate) fn needs_store(self) -> bool {
        matches!(self, Self::DurableMap | Self::Durable)
    }

    /// Returns the class of a module that takes this parameter and declares no class.
    pub(super) fn default_class(self) -> StateClass {
        if self.needs_store() { StateClass::Durable } else { StateClass::Ephemeral }
    }
}

/// Makes the empty state of each new instance of a module. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateMaker {
    pub(crate) parameter: StateParameter,
    /// The type of each entity's state, if the state has entities.
    pub(crate) entity_type: Option<TypeId>,
    pub(crate) make: Arc<dyn Fn() -> ErasedState + Send + Sync>,
    pub(crate) schema: Arc<dyn Fn() -> Option<StateSchema> + Send + Sync>,
}

impl StateMaker {
    pub(crate) fn of<T: Snapshot>() -> Self {
        Self {
            parameter: StateParameter::State,
            entity_type: None,
            make: Arc::new(|| ErasedState::of(Arc::new(T::default()), None)),
            schema: Arc::new(T::schema),
        }
    }

    /// Returns the form of the state, if serde writes it.
    pub(crate) fn schema(&self) -> Option<StateSchema> {
        (self.schema)()
    }

    /// Runs the module's own code, which may panic.
    pub(crate) fn make(&self) -> ErasedState {
        (self.make)()
    }
}

debug_fields!(StateMaker { parameter });
