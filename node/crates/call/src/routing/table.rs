//! Maps request paths to service slots.

use std::{collections::HashMap, sync::Arc};

use super::slot::Slot;
use crate::context::error::CallError;

/// A node's service table. The set of services is fixed at startup, and only the slots' targets change afterward.
#[derive(Debug, Default)]
pub struct ServiceTable {
    slots: HashMap<String, Arc<Slot>, foldhash::fast::FixedState>,
}

impl ServiceTable {
    pub fn new(slots: impl IntoIterator<Item = Arc<Slot>>) -> Self {
        Self { slots: slots.into_iter().map(|slot| (slot.service().to_owned(), slot)).collect() }
    }

    /// Returns the slot for a path of the form `/package.Service/Method`.
    pub fn find(&self, path: &str) -> Result<&Arc<Slot>, CallError> {
        // This runs on every call, and a byte search takes fewer instructions than `rsplit_once`.
        let slash = path.bytes().rposition(|byte| byte == b'/').unwrap_or_default();
        let (service, method) = path.split_at(slash);
        let service = match service.strip_prefix('/') {
            Some(service) if method != "/" => service,
            _ => return Err(CallError::InvalidPath(path.to_owned())),
        };
        // Checking for extra path segments only after a failed lookup keeps the common case fast.
        self.service(service).map_err(|unknown| match service.contains('/') {
            true => CallError::InvalidPath(path.to_owned()),
            false => unknown,
        })
    }

    /// Returns the slot for the service with the given fully qualified name.
    pub fn service(&self, name: &str) -> Result<&Arc<Slot>, CallError> {
        self.slots.get(name).ok_or_else(|| CallError::UnknownService(name.to_owned()))
    }

    pub fn has(&self, service: &str) -> bool {
        self.slots.contains_key(service)
    }

    pub fn slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.slots.values()
    }
}
