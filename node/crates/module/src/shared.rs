//! A type map in which higher layers can store per-module values.

use std::sync::Arc;

use http::Extensions;
use parking_lot::Mutex;

/// Values shared by all instances of a module on one node, keyed by type. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SharedValues(Arc<Mutex<Extensions>>);

impl SharedValues {
    pub fn get<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.0.lock().get().cloned()
    }

    /// Adds a value that other modules share too.
    pub fn insert<T: Send + Sync + 'static>(&self, value: Arc<T>) {
        self.0.lock().insert(value);
    }

    pub fn get_or_insert_with<T: Send + Sync + 'static>(&self, make: impl FnOnce() -> T) -> Arc<T> {
        Arc::clone(self.0.lock().get_or_insert_with(|| Arc::new(make())))
    }
}
