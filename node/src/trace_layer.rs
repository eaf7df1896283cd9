//! Attaches the application's `tracing` spans to the trace of the enclosing call.
//!
//! Logs and spans look up the current trace on demand, so tracing adds no cost to a poll.

use tracing::Subscriber;
use tracing_subscriber::{Layer, registry::LookupSpan};

/// Returns a `tracing` layer that records spans at `INFO` level and above within sampled calls.
///
/// [`App::main`](crate::App::main) installs this layer automatically. If you set up your own subscriber, add the
/// layer to it. It does nothing without the `otlp` feature.
#[must_use]
pub fn trace_layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    #[cfg(feature = "otlp")]
    return recording::layer();
    #[cfg(not(feature = "otlp"))]
    tracing_subscriber::layer::Identity::new()
}

#[cfg(feature = "otlp")]
mod recording {
    use opentelemetry::{
        Context,
        global::{BoxedSpan, BoxedTracer},
        trace::{SpanBuilder, noop::NoopTracer},
    };
    use outpost_call::context::{CallContext, trace::Trace};
    use tracing::{Level, Subscriber, subscriber::Interest};
    use tracing_subscriber::{Layer, filter::dynamic_filter_fn, registry::LookupSpan};

    pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
        // More verbose levels would include h2's spans, even those from the exporter's own connection.
        let filter = dynamic_filter_fn(|site, _| *site.level() <= Level::INFO && CallContext::is_recorded())
            .with_callsite_filter(
                |site| if *site.level() <= Level::INFO { Interest::sometimes() } else { Interest::never() },
            )
            .with_max_level_hint(Level::INFO);
        tracing_opentelemetry::layer().with_tracer(CallContextTracer).with_threads(false).with_filter(filter)
    }

    /// A tracer that looks up the parent span in the current call context.
    ///
    /// This avoids having to attach an OpenTelemetry context on every poll.
    struct CallContextTracer;

    impl opentelemetry::trace::Tracer for CallContextTracer {
        type Span = BoxedSpan;

        fn build_with_context(&self, span: SpanBuilder, active: &Context) -> BoxedSpan {
            match &Trace::current() {
                Some(trace @ Trace { tracer: Some(tracer), .. }) => tracer.start(span, &trace.context(active)),
                _ => BoxedTracer::new(Box::new(NoopTracer::new())).build_with_context(span, active),
            }
        }
    }
}
