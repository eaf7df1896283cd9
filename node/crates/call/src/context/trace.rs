//! Trace propagation using [W3C Trace Context](https://www.w3.org/TR/trace-context/) headers.
//!
//! ```text
//! client ─ traceparent ─▶ ingress: samples ─▶ span ─ call context ─▶ handle: span ─ traceparent ─▶ another node: span
//! ```
//!
//! Traces cross nodes as ordinary metadata, which keeps them out of the link's frame format.
//!
//! **Invariant:** the sampling decision is only made where a trace starts. An unsampled trace produces no spans and is
//! propagated unchanged.

pub(crate) mod parent;
pub mod root;
pub mod tracer;

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::{
    Context, SpanId, TraceFlags, TraceId,
    trace::{SpanBuilder, SpanContext, TraceContextExt as _},
};
use outpost_core::util::Opaque;
use tonic::{Request, Status, metadata::MetadataMap};

use super::{CallContext, caller::BaggageId, origin::CallOrigin};
use parent::TraceParent;
use tracer::Tracer;

pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
pub const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const BAGGAGE: HeaderName = HeaderName::from_static("baggage");

/// The distributed trace that a call belongs to.
///
/// Handles and [`Channel`](crate::routing::channel::Channel) propagate the trace automatically. Use [`Trace::propagate`] for other gRPC
/// clients, and [`Trace::inject`] for requests made from spawned tasks.
///
/// This type is cheap to clone.
///
/// ```
/// let mut request = tonic::Request::new(());
/// if let Some(trace) = outpost::Trace::current() {
///     trace.inject(request.metadata_mut());
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Trace {
    parent: TraceParent,
    /// The `tracestate` and `baggage` headers, exactly as received.
    fields: Arc<[(HeaderName, HeaderValue)]>,
    /// The tracer, or `None` if this node is not recording the trace.
    #[doc(hidden)]
    pub tracer: Option<Opaque<Tracer>>,
    /// The enclosing application span, which is the one that was active when the call started.
    outside: SpanId,
}

impl Trace {
    /// Returns the trace of the call that is currently being served, if any.
    ///
    /// Spawned tasks do not inherit the trace.
    #[must_use]
    pub fn current() -> Option<Self> {
        CallContext::current_baggage()?.trace()
    }

    /// Returns the trace ID as 32 hexadecimal digits.
    #[must_use]
    pub fn id(&self) -> String {
        self.parent.trace.to_string()
    }

    /// Injects the trace context into the metadata of an outgoing request.
    pub fn inject(&self, metadata: &mut MetadataMap) {
        Self { parent: Context::map_current(|active| self.innermost(active)), ..self.clone() }.write(metadata.as_mut());
    }

    /// A tonic interceptor that injects the current trace context into outgoing requests.
    ///
    /// For example: `BankClient::with_interceptor(channel, Trace::propagate)`.
    ///
    /// # Errors
    /// This function never fails. It returns a `Result` to match the interceptor signature.
    pub fn propagate(mut request: Request<()>) -> Result<Request<()>, Status> {
        Self::pass_on(CallContext::current_baggage(), request.metadata_mut());
        Ok(request)
    }

    /// Injects the trace from `baggage` into a request, unless the request already has a `traceparent`.
    #[inline]
    pub(crate) fn pass_on(baggage: Option<BaggageId>, metadata: &mut MetadataMap) {
        if let Some(trace) = baggage.and_then(BaggageId::trace)
            && !metadata.as_ref().contains_key(TRACEPARENT)
        {
            trace.inject(metadata);
        }
    }

    /// Determines which trace a call belongs to.
    ///
    /// The request's `traceparent` takes precedence, followed by the trace of the enclosing call. Failing that, a new
    /// trace is started if the call came from a client and is sampled.
    #[inline]
    pub(crate) fn for_call(
        tracer: Option<&Opaque<Tracer>>,
        origin: CallOrigin,
        outer: Option<Self>,
        headers: &HeaderMap,
    ) -> Option<Self> {
        let named = TraceParent::read(headers);
        // Only a client request gets a sampling decision on this node. All other calls inherit theirs.
        let edge = if origin == CallOrigin::Client { tracer } else { None };
        let parent = match (named, &outer) {
            // A module may forward the request it received, including the header that this node added.
            (_, Some(outer)) if named.is_none_or(|named| named == outer.parent) => return Some(outer.clone()),
            (Some(named), _) => edge.map_or(named, |edge| named.sampled(edge.samples(Some(named)))),
            (None, _) => edge?.samples(None).then_some(TraceParent::ROOT)?,
        };
        // `tracestate` is meaningful only with a valid `traceparent`, whereas `baggage` stands on its own.
        let names = named.is_some().then_some(TRACESTATE).into_iter().chain([BAGGAGE]);
        let fields =
            names.flat_map(|name| headers.get_all(&name).iter().map(move |value| (name.clone(), value.clone())));
        let tracer = if parent.is_sampled() { tracer.cloned().or_else(|| outer?.tracer) } else { None };
        Some(Self { parent, fields: fields.collect(), tracer, outside: SpanId::INVALID })
    }

    /// Starts a span for the call if the trace is being recorded, and makes it the parent of subsequent spans.
    #[doc(hidden)]
    pub fn start(&mut self, span: impl FnOnce() -> SpanBuilder) -> Option<Context> {
        let tracer = self.tracer.as_ref()?;
        let active = Context::current();
        let started = Context::new().with_span(tracer.start(span(), &self.context(&active)));
        let own = started.span().span_context().clone();
        self.parent = TraceParent { trace: own.trace_id(), span: own.span_id(), ..self.parent };
        self.outside = active.span().span_context().span_id();
        Some(started)
    }

    /// Returns the trace ID if this node is recording the trace.
    #[doc(hidden)]
    pub fn recorded(&self) -> Option<TraceId> {
        self.tracer.is_some().then_some(self.parent.trace)
    }

    /// Writes the trace headers to a request, preserving any existing `baggage` header.
    #[doc(hidden)]
    pub fn write(&self, headers: &mut HeaderMap) {
        headers.insert(TRACEPARENT, self.parent.into());
        headers.remove(TRACESTATE);
        let has_baggage = headers.contains_key(BAGGAGE);
        for (name, value) in self.fields.iter().filter(|(name, _)| !has_baggage || *name != BAGGAGE) {
            headers.append(name, value.clone());
        }
    }

    /// Returns the active application span if it was started within the call, or the call's own span otherwise.
    fn innermost(&self, active: &Context) -> TraceParent {
        let span = active.span();
        let trace = span.span_context().trace_id();
        let span = span.span_context().span_id();
        if trace == self.parent.trace && span != self.outside {
            TraceParent { span, ..self.parent }
        } else {
            self.parent
        }
    }

    /// Returns the OpenTelemetry context to use as the parent of a new span.
    #[doc(hidden)]
    pub fn context(&self, active: &Context) -> Context {
        if self.parent == TraceParent::ROOT {
            return Context::new();
        }
        let TraceParent { trace, span, flags } = self.innermost(active);
        let state = self.fields.iter().find(|(name, _)| *name == TRACESTATE);
        let state = state.and_then(|(_, state)| state.to_str().ok()?.parse().ok()).unwrap_or_default();
        Context::new().with_remote_span_context(SpanContext::new(trace, span, TraceFlags::new(flags), false, state))
    }
}
