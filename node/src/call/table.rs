//! Finds the slot of a service by the path of a request.

use std::{collections::HashMap, sync::Arc};

use super::slot::Slot;
use crate::context::error::CallError;

/// The services of a node. The table does not change while the node runs, but its slots do.
#[derive(Debug, Default)]
pub(crate) struct Table {
    slots: HashMap<String, Arc<Slot>, foldhash::fast::FixedState>,
}

impl Table {
    pub(crate) fn new(slots: impl IntoIterator<Item = Arc<Slot>>) -> Self {
        Self { slots: slots.into_iter().map(|slot| (slot.service().to_owned(), slot)).collect() }
    }

    /// Returns the slot for a path `/package.Service/Method`.
    pub(crate) fn find(&self, path: &str) -> Result<&Arc<Slot>, CallError> {
        // The search begins at the end, since the name of a method is shorter than that of its service.
        let (service, method) = path.strip_prefix('/').and_then(|path| path.rsplit_once('/')).unwrap_or_default();
        match self.slots.get(service) {
            Some(slot) if !method.is_empty() => Ok(slot),
            None if !method.is_empty() && !service.contains('/') => Err(CallError::UnknownService(service.to_owned())),
            _ => Err(CallError::NotAMethod(path.to_owned())),
        }
    }

    /// Returns the slot of a service, by the service's full name.
    pub(crate) fn service(&self, name: &str) -> Result<&Arc<Slot>, CallError> {
        self.slots.get(name).ok_or_else(|| CallError::UnknownService(name.to_owned()))
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.slots.values()
    }
}
