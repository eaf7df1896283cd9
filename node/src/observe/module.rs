//! All that observes the calls of one module on this node.

use std::sync::{Arc, OnceLock};

use outpost_proto::id::ModuleName;

use super::{counters::ModuleMetrics, interceptor::Interceptors, stats::MethodMetrics};
use crate::{context::trace::tracer::Tracer, util::Opaque};

/// The metrics, the tracer and the layers of one module.
#[derive(Debug)]
pub(crate) struct ModuleObserver {
    pub(crate) name: ModuleName,
    pub(crate) metrics: ModuleMetrics,
    pub(crate) methods: MethodMetrics,
    /// The layers of the application.
    pub(crate) layers: Interceptors,
    /// The tracer of a node that exports spans. Set before the first call.
    pub(crate) tracer: OnceLock<Opaque<Tracer>>,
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
