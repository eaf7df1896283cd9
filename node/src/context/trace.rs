//! Carries a trace from call to call, by the headers of W3C Trace Context (<https://www.w3.org/TR/trace-context/>).
//!
//! ```text
//! client ─ traceparent ─▶ ingress: samples ─▶ span ─ call context ─▶ handle: span ─ traceparent ─▶ another node: span
//! ```
//!
//! **Invariant:** only the place where a trace begins decides whether it is sampled. A trace that is not sampled has no spans here, and
//! is passed on as it came.

mod own_spans;
pub(crate) mod parent;
pub(crate) mod root;
pub(crate) mod tracer;

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::{
    Context, SpanId, TraceFlags, TraceId,
    trace::{SpanBuilder, SpanContext, TraceContextExt as _},
};
use tonic::{Request, Status, metadata::MetadataMap};

use super::{CallContext, caller::BaggageId, origin::Origin};
use crate::util::Opaque;
use parent::Parent;
use tracer::Tracer;

pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
pub(crate) const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const BAGGAGE: HeaderName = HeaderName::from_static("baggage");

/// The trace that a call belongs to. Cheap to clone.
///
/// Handles and the [`Channel`](crate::Channel) pass the trace on by themselves. Other clients need [`Trace::propagate`], and
/// spawned tasks need [`Trace::inject`].
///
/// ```
/// let mut request = tonic::Request::new(());
/// if let Some(trace) = outpost::Trace::current() {
///     trace.inject(request.metadata_mut());
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Trace {
    parent: Parent,
    /// The headers `tracestate` and `baggage`, as they came.
    fields: Arc<[(HeaderName, HeaderValue)]>,
    /// The tracer, if this node records the trace.
    tracer: Option<Opaque<Tracer>>,
    /// The span of the application that was active when the call began. That span is outside the call.
    outside: SpanId,
}

impl Trace {
    /// Returns the trace of the call that is being served. Tasks that the method spawns have none.
    #[must_use]
    pub fn current() -> Option<Self> {
        CallContext::current_baggage()?.trace()
    }

    /// Returns the id of the trace: 32 hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> String {
        self.parent.trace.to_string()
    }

    /// Makes a request part of this trace.
    pub fn inject(&self, metadata: &mut MetadataMap) {
        Self { parent: Context::map_current(|active| self.innermost(active)), ..self.clone() }.write(metadata.as_mut());
    }

    /// Makes a request part of the current trace. This is a tonic interceptor:
    /// `BankClient::with_interceptor(channel, Trace::propagate)`.
    ///
    /// # Errors
    /// None.
    pub fn propagate(mut request: Request<()>) -> Result<Request<()>, Status> {
        Self::pass_on(CallContext::current_baggage(), request.metadata_mut());
        Ok(request)
    }

    /// Writes the trace of a call's baggage into a request that names no trace yet.
    #[inline]
    pub(crate) fn pass_on(baggage: Option<BaggageId>, metadata: &mut MetadataMap) {
        if let Some(trace) = baggage.and_then(BaggageId::trace)
            && !metadata.as_ref().contains_key(TRACEPARENT)
        {
            trace.inject(metadata);
        }
    }

    /// Finds the trace of a call: the one that its request names, or that of the outer call, or a new one.
    #[inline]
    pub(crate) fn of_call(
        tracer: Option<&Opaque<Tracer>>,
        origin: Origin,
        outer: Option<Self>,
        headers: &HeaderMap,
    ) -> Option<Self> {
        let named = Parent::read(headers);
        let edge = if origin == Origin::Client { tracer } else { None };
        let parent = match (named, &outer) {
            // A module may hand on its own request, with the header that this node has written.
            (_, Some(outer)) if named.is_none_or(|named| named == outer.parent) => return Some(outer.clone()),
            (Some(named), _) => edge.map_or(named, |edge| named.sampled(edge.samples(Some(named)))),
            (None, _) => edge?.samples(None).then_some(Parent::ROOT)?,
        };
        let names = named.is_some().then_some(TRACESTATE).into_iter().chain([BAGGAGE]);
        let fields =
            names.flat_map(|name| headers.get_all(&name).iter().map(move |value| (name.clone(), value.clone())));
        let tracer = if parent.is_sampled() { tracer.cloned().or_else(|| outer?.tracer) } else { None };
        Some(Self { parent, fields: fields.collect(), tracer, outside: SpanId::INVALID })
    }

    /// Starts the span of a call if the trace is recorded, and makes the span the parent of what follows.
    pub(crate) fn start(&mut self, span: impl FnOnce() -> SpanBuilder) -> Option<Context> {
        let tracer = self.tracer.as_ref()?;
        let active = Context::current();
        let started = Context::new().with_span(tracer.start(span(), &self.context(&active)));
        let own = started.span().span_context().clone();
        self.parent = Parent { trace: own.trace_id(), span: own.span_id(), ..self.parent };
        self.outside = active.span().span_context().span_id();
        Some(started)
    }

    /// Returns the id of the trace, if this node records the trace.
    pub(crate) fn recorded(&self) -> Option<TraceId> {
        self.tracer.is_some().then_some(self.parent.trace)
    }

    /// Writes the trace into a request. A request keeps its own `baggage`.
    pub(crate) fn write(&self, headers: &mut HeaderMap) {
        headers.insert(TRACEPARENT, self.parent.into());
        headers.remove(TRACESTATE);
        let has_baggage = headers.contains_key(BAGGAGE);
        for (name, value) in self.fields.iter().filter(|(name, _)| !has_baggage || *name != BAGGAGE) {
            headers.append(name, value.clone());
        }
    }

    /// Returns the application's active span if that is inside the call, and else the span of the call.
    fn innermost(&self, active: &Context) -> Parent {
        let span = active.span();
        let trace = span.span_context().trace_id();
        let span = span.span_context().span_id();
        if trace == self.parent.trace && span != self.outside { Parent { span, ..self.parent } } else { self.parent }
    }

    /// Returns the parent of a new span, as OpenTelemetry takes it.
    fn context(&self, active: &Context) -> Context {
        if self.parent == Parent::ROOT {
            return Context::new();
        }
        let Parent { trace, span, flags } = self.innermost(active);
        let state = self.fields.iter().find(|(name, _)| *name == TRACESTATE);
        let state = state.and_then(|(_, state)| state.to_str().ok()?.parse().ok()).unwrap_or_default();
        Context::new().with_remote_span_context(SpanContext::new(trace, span, TraceFlags::new(flags), false, state))
    }
}
