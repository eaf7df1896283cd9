//! Adds the application's own `tracing` spans to the trace of the call that they are in.

use opentelemetry::{
    Context,
    global::{BoxedSpan, BoxedTracer},
    trace::{SpanBuilder, noop::NoopTracer},
};
use tracing::{Level, Subscriber, subscriber::Interest};
use tracing_subscriber::{Layer, filter::dynamic_filter_fn, registry::LookupSpan};

use super::Trace;
use crate::context::CallContext;

impl Trace {
    /// Returns a layer that records the spans of level INFO and above inside sampled calls. [`App::main`](crate::App::main)
    /// installs it. A program with a subscriber of its own adds it there.
    #[must_use]
    pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
        // Lower levels have the spans of h2, also those of the exporter's own connection.
        let filter = dynamic_filter_fn(|site, _| *site.level() <= Level::INFO && CallContext::is_recorded())
            .with_callsite_filter(
                |site| if *site.level() <= Level::INFO { Interest::sometimes() } else { Interest::never() },
            )
            .with_max_level_hint(Level::INFO);
        tracing_opentelemetry::layer().with_tracer(InCall).with_threads(false).with_filter(filter)
    }
}

/// A tracer that asks the current call for the parent. So no call has to attach a context around each poll.
struct InCall;

impl opentelemetry::trace::Tracer for InCall {
    type Span = BoxedSpan;

    fn build_with_context(&self, span: SpanBuilder, active: &Context) -> BoxedSpan {
        match &Trace::current() {
            Some(trace @ Trace { tracer: Some(tracer), .. }) => tracer.start(span, &trace.context(active)),
            _ => BoxedTracer::new(Box::new(NoopTracer::new())).build_with_context(span, active),
        }
    }
}
