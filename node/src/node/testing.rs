//! Hooks for the `outpost-testkit` crate. These are not part of the public API.

use std::{
    any::{TypeId, type_name},
    sync::{Arc, atomic::AtomicI64},
};

use outpost_module::ServiceSet;
use parking_lot::Mutex;

use super::{App, Node};
use crate::module::Module;
pub use outpost_core::machine::NetworkSwitch;
pub use outpost_module::factory::NoServices;
pub use outpost_store::{
    database::StoreFaults,
    migrations::{MIGRATIONS, Migration, postgres_script},
};

/// Routes this node's connections to other nodes through `switch`, so that tests can partition the network.
pub fn set_switch(app: &mut App, switch: Arc<dyn NetworkSwitch>) {
    app.switch = Some(switch);
}

/// Skews the clock that the node uses to fire reminders and expire pins.
///
/// `error` is the offset in milliseconds and can be changed while the node is running.
pub fn set_clock_error(app: &mut App, error: Arc<AtomicI64>) {
    app.clock_error = error;
}

/// Advances cluster time by the number of milliseconds in `offset_ms`.
///
/// The value can increase while the node is running. All nodes must be given the same value.
pub fn set_clock_offset(app: &mut App, offset_ms: tokio::sync::watch::Sender<u64>) {
    app.clock_offset = offset_ms;
}

/// Injects faults between the node and its store. The faults can be changed while the node is running.
pub fn set_store_faults(app: &mut App, faults: Arc<Mutex<StoreFaults>>) {
    app.store_faults = faults;
}

/// Delays the first placement until `count` nodes have joined, so that the modules are spread across them.
pub fn set_initial_nodes(app: &mut App, count: usize) {
    app.initial_nodes = count;
}

/// Makes a new module of entities in-memory and unsharded, while still letting a test choose its class and shards.
#[must_use]
pub fn clear_entity_defaults(mut module: Module) -> Module {
    module.clear_entity_defaults();
    module
}

/// Brings the node's view of the cluster's jobs up to date.
pub async fn settle_jobs(node: &Node) {
    outpost_jobs::runner::tasks::settle(&node.jobs).await;
}

/// Forces local calls to be encoded and decoded as if they were remote.
pub fn encode_all_calls(app: &mut App) {
    for module in &mut app.modules {
        module.encode_all_calls();
    }
}

/// Error returned when a module or resource cannot be replaced with a fake.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// No single module provides all of the fake's services.
    #[error("no module in this program provides {}", .0.join(" and "))]
    UnknownModule(Vec<String>),
    /// The fake does not implement all of the module's services.
    #[error(
        "fake for module `{module}` is missing service `{service}`; combine services with \
         `outpost::services(a).and(b)`"
    )]
    MissingService {
        /// Name of the module being replaced.
        module: String,
        /// Name of the missing service.
        service: String,
    },
    /// The program has no resource of the given type.
    #[error("resource of type `{0}` not found")]
    UnknownResource(&'static str),
}

/// Replaces the module that provides the same services as `servers` with a fake.
///
/// # Errors
/// Returns an error if no module provides exactly this set of services.
pub fn fake<S: ServiceSet + Clone + Sync>(app: &mut App, servers: S) -> Result<(), ReplaceError> {
    let services: Vec<String> = S::names().into_iter().map(str::to_owned).collect();
    let module = app.modules.iter_mut().find(|module| services.iter().all(|service| module.services.contains(service)));
    let module = module.ok_or_else(|| ReplaceError::UnknownModule(services.clone()))?;
    if let Some(other) = module.grpc_services().find(|service| !services.contains(service)) {
        return Err(ReplaceError::MissingService { module: module.name.clone(), service: other.clone() });
    }
    module.fake(servers);
    Ok(())
}

/// Replaces the resource of type `T` with `value`.
///
/// # Errors
/// Returns an error if the program has no resource of type `T`.
pub fn provide<T: Send + Sync + 'static>(app: &mut App, value: Arc<T>) -> Result<(), ReplaceError> {
    let provider = app.providers.iter_mut().find(|provider| provider.output.0 == TypeId::of::<T>());
    provider.ok_or(ReplaceError::UnknownResource(type_name::<T>()))?.replace(value);
    Ok(())
}
