//! A wrapper that reduces compile times by hiding a type from auto trait checks.

use std::{borrow::Borrow, fmt, ops::Deref, sync::Arc};

/// A type-erased `Arc<T>` that the compiler knows is `Send` and `Sync` without inspecting `T`.
///
/// For each kind of `async_trait` method, the compiler checks `Send` by walking every type reachable from the service.
/// The types in tokio's runtime, hyper and rustls are large and mutually recursive, so exposing them through a
/// handle adds about half a second to the application's build for each check.
///
/// The trade-off is a virtual call on every access.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T: Send + Sync + 'static> From<Arc<T>> for Opaque<T> {
    fn from(shared: Arc<T>) -> Self {
        Self(shared)
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        <dyn Borrow<T>>::borrow(&*self.0)
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
