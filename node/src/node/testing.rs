//! The hooks of the crate `outpost-testkit`. They are no part of the public API.

use std::{
    any::{TypeId, type_name},
    sync::{Arc, atomic::AtomicI64},
};

use parking_lot::Mutex;

use super::App;
use crate::module::ServiceSet;
pub use crate::{machine::Switch, module::factory::Nothing, store::database::StoreFaults};

/// Puts a switch between the node and the other nodes.
pub fn set_switch(app: &mut App, switch: Arc<dyn Switch>) {
    app.switch = Some(switch);
}

/// Sets the clock by which the node fires reminders and ends pins ahead, by a number of milliseconds that may change.
pub fn set_clock_error(app: &mut App, error: Arc<AtomicI64>) {
    app.clock_error = error;
}

/// Turns the time of the cluster ahead, by a number of milliseconds that may grow. All nodes must get the same value.
pub fn set_clock_turned(app: &mut App, turned: tokio::sync::watch::Sender<u64>) {
    app.clock_turned = turned;
}

/// Puts faults, which may change, between the node and its store.
pub fn set_store_faults(app: &mut App, faults: Arc<Mutex<StoreFaults>>) {
    app.store_faults = faults;
}

/// Has each local call encoded and decoded.
pub fn encode_all_calls(app: &mut App) {
    for module in &mut app.modules {
        module.encode_all_calls();
    }
}

/// The reasons why a module or a resource can't be replaced.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// No module has all of these services.
    #[error("no module of the program serves {}", .0.join(" and "))]
    UnknownModule(Vec<String>),
    /// The fake lacks a service of the module.
    #[error("module `{module}` also serves {service}; fake all of it with `outpost::services(a).and(b)`")]
    MissingService {
        /// The module.
        module: String,
        /// The service that the fake lacks.
        service: String,
    },
    /// No resource has this type.
    #[error("the program provides no `{0}`")]
    UnknownResource(&'static str),
}

/// Replaces the module that has these services.
///
/// # Errors
/// No module has exactly these services.
pub fn fake<S: ServiceSet + Clone + Sync>(app: &mut App, servers: S) -> Result<(), ReplaceError> {
    let services: Vec<String> = S::names().into_iter().map(str::to_owned).collect();
    let module = app.modules.iter_mut().find(|module| services.iter().all(|service| module.services.contains(service)));
    let module = module.ok_or_else(|| ReplaceError::UnknownModule(services.clone()))?;
    if let Some(other) = module.services.iter().find(|service| !services.contains(service)) {
        return Err(ReplaceError::MissingService { module: module.name.clone(), service: other.clone() });
    }
    module.fake(servers);
    Ok(())
}

/// Replaces the resource of a type by a value.
///
/// # Errors
/// The program provides no resource of this type.
pub fn provide<T: Send + Sync + 'static>(app: &mut App, value: Arc<T>) -> Result<(), ReplaceError> {
    let provider = app.providers.iter_mut().find(|provider| provider.output.0 == TypeId::of::<T>());
    provider.ok_or(ReplaceError::UnknownResource(type_name::<T>()))?.replace(value);
    Ok(())
}
