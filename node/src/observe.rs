//! Shows calls to those who look: metrics, spans and interceptors.
//!
//! This room knows a module by its [`module::ModuleObserver`], and never where the module is.

pub(crate) mod counters;
pub(crate) mod export;
pub(crate) mod interceptor;
pub(crate) mod module;
pub(crate) mod observation;
pub(crate) mod own_metrics;
pub(crate) mod recorder;
pub(crate) mod stats;
