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
        // Each call comes here, and `rsplit_once` takes more instructions than this search.
        let slash = path.bytes().rposition(|byte| byte == b'/').unwrap_or_default();
        let (service, method) = path.split_at(slash);
        let service = match service.strip_prefix('/') {
            Some(service) if method != "/" => service,
            _ => return Err(CallError::InvalidPath(path.to_owned())),
        };
        self.service(service).map_err(|unknown| match service.contains('/') {
            true => CallError::InvalidPath(path.to_owned()),
            false => unknown,
        })
    }

    /// Returns the slot of a service, by the service's full name.
    pub(crate) fn service(&self, name: &str) -> Result<&Arc<Slot>, CallError> {
        self.slots.get(name).ok_or_else(|| CallError::UnknownService(name.to_owned()))
    }

    pub(crate) fn has(&self, service: &str) -> bool {
        self.slots.contains_key(service)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.slots.values()
    }
}
