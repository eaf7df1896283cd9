//! Finds the service trait inside a tonic server that a factory returned.
//!
//! A factory may return any tower service, so the type of the service tells nothing. A server that `outpost-build`
//! generated registers its type when it is built. If the factory returns that very type, and not one wrapped in a layer,
//! the registered function leads to the trait.

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
};

use parking_lot::RwLock;

use crate::host::local::Direct;

/// The way from a generated server to the trait inside it. `outpost-build` implements this for each `FooServer<T>`.
pub trait Reach: Sized + Send + Sync + 'static {
    /// Returns the trait in the server.
    fn direct(&self) -> Direct;
    /// Returns the server, with the node's limits in place of tonic's defaults.
    #[must_use]
    fn with_limits(self, limits: &Limits) -> Self;
}

/// The limits that a node sets for the servers that its factories build. The module may still change them.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Limits {
    /// The largest message that a server decodes, in bytes.
    pub max_message_bytes: usize,
}

type DirectAccessor<S> = fn(&S) -> Direct;

/// Functions `DirectAccessor<S>`, each under the id of `S`.
type DirectAccessors = BTreeMap<TypeId, Box<dyn Any + Send + Sync>>;

/// The registered types. This is a global, since facts about types hold for the whole process. It only grows, by an entry
/// for each type.
static ANNOUNCED: RwLock<DirectAccessors> = RwLock::new(BTreeMap::new());

tokio::task_local! {
    /// The limits for the servers that the running factory builds.
    pub(super) static LIMITS: Limits;
}

/// Registers the type of a server, and sets the node's limits. Generated code calls this for each server that it builds.
/// Outside of a node's factory, the server keeps its limits.
#[must_use]
pub fn built<S: Reach>(server: S) -> S {
    let direct: DirectAccessor<S> = S::direct;
    ANNOUNCED.write().insert(TypeId::of::<S>(), Box::new(direct));
    match LIMITS.try_with(|limits| *limits) {
        Ok(limits) => server.with_limits(&limits),
        Err(_) => server,
    }
}

/// Returns the trait in a server, if `outpost-build` generated the server and no layer wraps it.
pub(crate) fn direct_of<S: 'static>(server: &S) -> Option<Direct> {
    let announced = ANNOUNCED.read();
    let direct = announced.get(&TypeId::of::<S>())?.downcast_ref::<DirectAccessor<S>>()?;
    Some(direct(server))
}
