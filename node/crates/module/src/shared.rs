//! A type map in which higher layers can store per-module values.

use std::sync::Arc;

use http::Extensions;
use parking_lot::Mutex;

/// Values shared by all instances of a module on one node, keyed by type. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SharedValues(Arc<Mutex<Extensions>>);

tokio::task_local! {
    static CURRENT: SharedValues;
}

impl SharedValues {
    /// Returns the values of the module whose services are being built, or `None` if that happens without a node.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub(crate) fn enter<T>(self, build: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, build)
    }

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
