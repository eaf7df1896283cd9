//! Trace sampling and span creation.

use opentelemetry::{
    Context, KeyValue,
    global::{BoxedSpan, BoxedTracer},
    trace::{SpanBuilder, Tracer as _},
};

use super::parent::TraceParent;

#[derive(Debug)]
pub struct Sampling {
    pub follows_parent: bool,
    pub ratio: f64,
}

/// Creates the spans for a node.
#[derive(Debug)]
pub struct Tracer {
    pub spans: BoxedTracer,
    pub sampling: Sampling,
    pub node: KeyValue,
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

    pub fn start(&self, mut span: SpanBuilder, parent: &Context) -> BoxedSpan {
        span.attributes.get_or_insert_default().push(self.node.clone());
        self.spans.build_with_context(span, parent)
    }
}
