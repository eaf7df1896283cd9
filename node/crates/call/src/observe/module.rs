//! Per-module instrumentation state.

use std::sync::{Arc, OnceLock};

use outpost_core::util::Opaque;
use outpost_proto::id::ModuleName;

use super::{counters::ModuleMetrics, interceptor::Interceptors, stats::MethodMetrics};
use crate::context::trace::tracer::Tracer;

/// The metrics, tracer and interceptors for a module on this node.
#[derive(Debug)]
pub struct ModuleObserver {
    pub name: ModuleName,
    pub metrics: ModuleMetrics,
    pub methods: MethodMetrics,
    /// Interceptors installed by the application.
    pub(crate) layers: Interceptors,
    /// The node's tracer, if trace export is enabled. Initialized before the first call.
    pub tracer: OnceLock<Opaque<Tracer>>,
}

impl ModuleObserver {
    pub(crate) fn new(name: ModuleName, layers: Interceptors) -> Arc<Self> {
        Arc::new(Self {
            name,
            metrics: ModuleMetrics::default(),
            methods: MethodMetrics::default(),
            layers,
            tracer: OnceLock::new(),
        })
    }
}
