//! Hides the fields of a type from the compiler's proofs of `Send` and `Sync`.

use std::{borrow::Borrow, fmt, ops::Deref, sync::Arc};

/// An `Arc<T>` that is known to be `Send` and `Sync`. Each access costs an indirect call.
///
/// The compiler proves `Send` anew for each kind of `async_trait` method, through every type that the method's service
/// can reach. The types of tokio's runtime, hyper, rustls and Raft are large and refer to each other. Behind a handle,
/// they cost the application half a second for each proof.
pub(crate) struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new(value))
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
