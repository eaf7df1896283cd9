//! Defines [`Resource`]: a value that all modules of a node share.

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    ops::Deref,
    sync::Arc,
};

/// A value that a node builds once, such as a pool of connections: see [`App::provide`](crate::App::provide). A parameter
/// of factories and commands. Cheap to clone.
///
/// Each node has its own, so a resource is no place for state. It outlives the restarts of modules.
///
/// ```
/// use outpost::{App, BoxError, Module, Resource};
///
/// struct Prices(Vec<u32>);
///
/// async fn report(prices: Resource<Prices>) -> Result<(), BoxError> {
///     println!("{} prices", prices.0.len());
///     Ok(())
/// }
///
/// let app = App::new("shop", "1.0.0")
///     .provide("prices", async || Ok::<_, BoxError>(Prices(vec![500, 700])))
///     .add(Module::worker("report", report));
/// ```
#[derive(Debug)]
pub struct Resource<T>(Arc<T>);

impl<T> Resource<T> {
    /// Wraps a value, for a module's own tests.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Resource<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Resource<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// A resource without its type.
pub(crate) type AnyResource = Arc<dyn Any + Send + Sync>;

/// The resources of a node, by their types. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resources(Arc<BTreeMap<TypeId, AnyResource>>);

impl Resources {
    pub(super) fn add(&mut self, resource: AnyResource) {
        Arc::make_mut(&mut self.0).insert((*resource).type_id(), resource);
    }

    pub(super) fn get<T: Send + Sync + 'static>(&self) -> Resource<T> {
        let resource = self.0.get(&TypeId::of::<T>()).and_then(|resource| Arc::clone(resource).downcast().ok());
        Resource(resource.expect("the program was checked to provide it"))
    }
}
