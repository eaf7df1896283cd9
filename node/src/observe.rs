//! Call instrumentation: metrics, spans and interceptors.
//!
//! This layer only interacts with modules through [`module::ModuleObserver`], and is independent of module placement.

pub(crate) mod app_metrics;
pub(crate) mod counters;
pub(crate) mod export;
pub(crate) mod interceptor;
pub(crate) mod module;
pub(crate) mod observation;
pub(crate) mod recorder;
pub(crate) mod stats;
