//! Values that are shared by all modules on a node.

use std::{
    any::{Any, TypeId},
    ops::Deref,
    sync::Arc,
};

use indexmap::IndexMap;

/// A value that is created once per node and shared by its modules, such as a connection pool.
///
/// Register a resource with `App::provide`, and then take it as a parameter in a factory or
/// command. `Resource` is cheap to clone.
///
/// Resources survive module restarts. Because every node has its own copy, they should not be used to hold application
/// state.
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
    /// Creates a `Resource` from a value, for use in unit tests.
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

/// A type-erased resource.
pub(crate) type AnyResource = Arc<dyn Any + Send + Sync>;

/// A node's resources, keyed by type. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Resources(Arc<IndexMap<TypeId, AnyResource>>);

impl Resources {
    pub fn add(&mut self, resource: AnyResource) {
        // Dereference first to get the `TypeId` of the value rather than that of the `Arc`.
        Arc::make_mut(&mut self.0).insert((*resource).type_id(), resource);
    }

    pub fn get<T: Send + Sync + 'static>(&self) -> Resource<T> {
        let resource = self.0.get(&TypeId::of::<T>()).and_then(|resource| Arc::clone(resource).downcast().ok());
        Resource(resource.expect("required resources are validated before factories run"))
    }
}
