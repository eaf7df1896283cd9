//! Trace sampling and span creation.

use opentelemetry::{
    Context, KeyValue,
    global::{BoxedSpan, BoxedTracer},
    trace::{SpanBuilder, Tracer as _},
};

use super::parent::TraceParent;

#[derive(Debug)]
pub(crate) struct Sampling {
    pub(crate) follows_parent: bool,
    pub(crate) ratio: f64,
}

/// Creates the spans for a node.
#[derive(Debug)]
pub(crate) struct Tracer {
    pub(crate) spans: BoxedTracer,
    pub(crate) sampling: Sampling,
    pub(crate) node: KeyValue,
}

impl Tracer {
    /// Makes the sampling decision for a client request.
    pub(super) fn samples(&self, parent: Option<TraceParent>) -> bool {
        // We cannot sample based on the trace ID, because it is controlled by the client.
        match parent {
            Some(parent) if self.sampling.follows_parent => parent.is_sampled(),
            _ => rand::random_bool(self.sampling.ratio),
        }
    }

    pub(super) fn start(&self, mut span: SpanBuilder, parent: &Context) -> BoxedSpan {
        span.attributes.get_or_insert_default().push(self.node.clone());
        self.spans.build_with_context(span, parent)
    }
}
