//! Decides which traces are sampled, and starts their spans.

use opentelemetry::{
    Context, KeyValue,
    global::{BoxedSpan, BoxedTracer},
    trace::{SpanBuilder, Tracer as _},
};

use super::parent::Parent;

#[derive(Debug)]
pub(crate) struct Sampling {
    pub(crate) follows_parent: bool,
    pub(crate) ratio: f64,
}

/// The source of a node's spans.
#[derive(Debug)]
pub(crate) struct Tracer {
    pub(crate) spans: BoxedTracer,
    pub(crate) sampling: Sampling,
    pub(crate) node: KeyValue,
}

impl Tracer {
    /// Decides whether the call of a client is sampled.
    pub(super) fn samples(&self, parent: Option<Parent>) -> bool {
        // The trace's id must not decide, since the client chooses it.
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
