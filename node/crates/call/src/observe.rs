//! Call instrumentation: metrics, spans and interceptors.
//!
//! This layer only interacts with modules through `module::ModuleObserver`, and is independent of module placement.

pub mod app_metrics;
pub mod counters;
pub mod interceptor;
pub(crate) mod module;
pub(crate) mod observation;
pub(crate) mod recorder;
pub mod stats;
