//! Defines [`Shared`], which lets the layers above this one keep values for each module.

use std::sync::Arc;

use http::Extensions;
use parking_lot::Mutex;

/// The values that all instances of a module share on one node, by their type. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<Extensions>>);

impl Shared {
    pub(crate) fn get<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.0.lock().get().cloned()
    }

    pub(crate) fn get_or_insert_with<T: Send + Sync + 'static>(&self, make: impl FnOnce() -> T) -> Arc<T> {
        Arc::clone(self.0.lock().get_or_insert_with(|| Arc::new(make())))
    }
}
