//! Root spans for background work, such as tasks and reminders.

use std::{future::poll_fn, pin::pin, sync::Arc};

use opentelemetry::{
    Context, KeyValue, SpanId,
    trace::{SpanBuilder, SpanKind},
};
use outpost_core::util::Opaque;
use outpost_proto::id::ModuleName;

use super::{Trace, parent::TraceParent, tracer::Tracer};
use crate::context::{CURRENT, caller::BaggageGuard};

/// Runs `work` in a span if its trace is sampled.
///
/// The span joins the trace of the current call, or starts a new trace if there is none.
pub async fn in_span<F: Future>(
    tracer: Option<&Opaque<Tracer>>,
    module: &ModuleName,
    name: &str,
    work: F,
) -> F::Output {
    let Some((_span, trace)) = start(tracer, module, name) else { return work.await };
    let baggage = BaggageGuard::traced(CURRENT.get().baggage, trace);
    let mut work = pin!(work);
    poll_fn(|cx| CURRENT.get().traced(baggage.id(), true).enter(|| work.as_mut().poll(cx))).await
}

/// Starts a span and returns it along with its trace, or returns `None` if the trace is not being recorded.
fn start(tracer: Option<&Opaque<Tracer>>, module: &ModuleName, name: &str) -> Option<(Context, Trace)> {
    let mut trace = Trace::current().or_else(|| new_trace(tracer?))?;
    let span = trace.start(|| {
        let module = KeyValue::new("outpost.module", module.module().to_owned());
        SpanBuilder::from_name(name.to_owned()).with_kind(SpanKind::Internal).with_attributes([module])
    })?;
    Some((span, trace))
}

/// Starts a new trace, or returns `None` if it is not sampled.
fn new_trace(tracer: &Opaque<Tracer>) -> Option<Trace> {
    if !tracer.samples(None) {
        return None;
    }
    Some(Trace {
        parent: TraceParent::ROOT,
        fields: Arc::new([]),
        tracer: Some(tracer.clone()),
        outside: SpanId::INVALID,
    })
}
