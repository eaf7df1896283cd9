//! Detailed tracking for calls that are traced, intercepted or sampled for direct-call metrics.
//!
//! Each stage of the call path records its progress in a shared [`Observation`]. When the last reference is dropped,
//! the interceptors are notified and the span is ended.
//!
//! **Invariant:** a call that is not traced, intercepted or sampled has no observation and does not run any of this
//! code (INV-10).

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use http::{Extensions, HeaderMap};
use opentelemetry::{
    Context, KeyValue, TraceId,
    trace::{self, SpanBuilder, SpanKind, SpanRef, TraceContextExt as _},
};
use outpost_proto::{
    codes,
    id::{Epoch, ModuleName},
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Request, Status, metadata::MetadataMap};

use super::{
    interceptor::{CallInfo, Interceptors},
    module::ModuleObserver,
    stats::{Locality, Series},
};
use crate::{
    context::{
        CallContext,
        caller::{BaggageGuard, BaggageId},
        direct_response::normalize_status,
        error::CallError,
        origin::CallOrigin,
        panics::panic_text,
        trace::Trace,
    },
    web::{self, WebResponseInfo},
};

#[derive(Debug)]
pub struct Observation {
    module: Arc<ModuleObserver>,
    path: Box<str>,
    started_at: Instant,
    /// Location of the service when the call started. Only set for traced calls.
    callee: Option<CalleeLocation>,
    kind: SpanKind,
    /// Keeps the call's baggage and trace alive, since interceptors can access them after the call has completed.
    baggage_guard: Option<BaggageGuard>,
    span: Option<(TraceId, Context)>,
    sample: Option<DirectCallSample>,
    state: Mutex<ObservationState>,
}

#[derive(Debug)]
struct ObservationState {
    /// The status code to report if the call completes without any further updates.
    code: Code,
    /// The most recent destination of the call.
    place: Option<ReachedLocation>,
    /// Interceptors whose `before` hook has been called.
    entered: Interceptors,
}

/// The destination of a call, and how long the call waited before reaching it.
#[derive(Debug)]
struct ReachedLocation {
    locality: Locality,
    route: &'static str,
    shard: ModuleName,
    epoch: Option<Epoch>,
    /// Time until the call was admitted by the gate or sent to another process.
    waited: Duration,
}

/// Describes where a call is being served.
#[derive(Debug, Clone, Copy)]
pub struct ServingLocation<'a> {
    pub(crate) locality: Locality,
    /// Value of the `outpost.route` span attribute. Unlike `locality`, it distinguishes external servers from nodes.
    pub(crate) route: &'static str,
    pub shard: &'a ModuleName,
    pub epoch: Option<Epoch>,
}

/// The location of the called service, as reported in the call's span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CalleeLocation {
    Here,
    Elsewhere,
    /// The service is reached through a custom transport supplied by the application, and is not part of any module.
    Foreign,
}

/// A sampled call, as it will be recorded in the metrics for direct calls.
#[derive(Debug)]
pub(crate) struct DirectCallSample {
    pub(crate) series: Arc<Series>,
    /// Number of direct calls that this sample represents. May be zero.
    pub(crate) weight: u64,
    /// Whether the call is unary. Latency is only recorded for unary calls.
    pub(crate) unary: bool,
}

/// Parameters for starting an observation of a new or incoming call.
pub(crate) struct CallStart<'a> {
    pub(crate) module: &'a Arc<ModuleObserver>,
    pub(crate) path: &'a str,
    pub(crate) origin: CallOrigin,
    pub(crate) baggage: Option<BaggageId>,
    /// Request headers, used to both extract and inject the trace context.
    pub(crate) headers: &'a mut HeaderMap,
}

impl CallStart<'_> {
    /// Starts an observation if the request is traced or the module has interceptors.
    #[inline]
    pub(super) fn if_needed(self, callee: impl FnOnce() -> CalleeLocation) -> Option<Arc<Observation>> {
        let trace = self.trace();
        if trace.is_none() && self.module.layers.is_empty() {
            return None;
        }
        Some(self.begin(trace, None, callee))
    }

    /// Starts an observation for a call made through a handle. The sample is only recorded if the call is direct.
    pub(crate) fn of_handle(
        self,
        sample: DirectCallSample,
        callee: impl FnOnce() -> CalleeLocation,
    ) -> Arc<Observation> {
        let trace = self.trace();
        self.begin(trace, Some(sample), callee)
    }

    #[inline]
    fn trace(&self) -> Option<Trace> {
        Trace::for_call(self.module.tracer.get(), self.origin, self.baggage.and_then(BaggageId::trace), self.headers)
    }

    fn begin(
        self,
        mut trace: Option<Trace>,
        sample: Option<DirectCallSample>,
        callee: impl FnOnce() -> CalleeLocation,
    ) -> Arc<Observation> {
        let Self { module, path, origin, baggage, headers } = self;
        let callee = trace.is_some().then(callee);
        let kind = match origin {
            CallOrigin::Client | CallOrigin::Node => SpanKind::Server,
            _ if callee == Some(CalleeLocation::Here) => SpanKind::Internal,
            _ => SpanKind::Client,
        };
        let mut span = None;
        if let Some(trace) = &mut trace {
            let started =
                trace.start(|| SpanBuilder::from_name(path.trim_start_matches('/').to_owned()).with_kind(kind.clone()));
            // Being sampled for metrics must not change the headers that the module receives.
            if started.is_some() || sample.is_none() {
                trace.write(headers);
            }
            span = trace.recorded().zip(started);
        }
        let baggage_guard =
            trace.map(|trace| BaggageGuard::traced(baggage, trace)).or_else(|| BaggageGuard::again(baggage));
        // The code starts out as `CANCELLED`, which is what gets reported if the call is dropped before completing.
        let state = Mutex::new(ObservationState { code: Code::Cancelled, place: None, entered: Vec::new() });
        Arc::new(Observation {
            module: Arc::clone(module),
            callee,
            path: path.into(),
            started_at: Instant::now(),
            kind,
            baggage_guard,
            span,
            sample,
            state,
        })
    }
}

impl Observation {
    /// Returns a copy of `context` with this call's trace attached.
    pub fn context(&self, context: CallContext) -> CallContext {
        self.baggage_guard
            .as_ref()
            .map_or(context, |baggage_guard| context.traced(baggage_guard.id(), self.span.is_some()))
    }

    /// Returns the trace ID if the trace is being recorded.
    pub fn trace(&self) -> Option<TraceId> {
        self.span.as_ref().map(|(trace, _)| *trace)
    }

    /// Sets the status code to report when the call completes.
    pub(crate) fn outcome(&self, code: Code) {
        self.state.lock().code = code;
    }

    /// Updates the span of a web request with its HTTP name and attributes.
    pub(crate) fn responded(&self, page: WebResponseInfo<'_>) {
        let Some((_, span)) = &self.span else { return };
        let span = span.span();
        span.set_attribute(KeyValue::new("http.response.status_code", i64::from(page.status.as_u16())));
        if let Some((verb, route)) = page.route.and_then(|route| route.split_once(' ')) {
            span.update_name(format!("{verb} {route}"));
            span.set_attribute(KeyValue::new("http.request.method", verb.to_owned()));
            span.set_attribute(KeyValue::new("http.route", route.to_owned()));
        }
    }

    /// Records that the call has finished waiting and reached `place`.
    pub(crate) fn reached(&self, place: ServingLocation<'_>) {
        let ServingLocation { locality, route, shard, epoch } = place;
        self.state.lock().place =
            Some(ReachedLocation { locality, route, shard: shard.clone(), epoch, waited: self.started_at.elapsed() });
    }

    /// Records that a local module admitted the call, and runs the application's interceptors.
    ///
    /// # Errors
    /// Returns an error if an interceptor rejects the call.
    pub fn serve(
        &self,
        place: ServingLocation<'_>,
        context: CallContext,
        headers: &mut HeaderMap,
        extensions: Extensions,
    ) -> Result<Extensions, Status> {
        self.reached(place);
        context.enter(|| self.intercept(&self.module.layers, headers, extensions)).map_err(normalize_status)
    }

    /// Runs the `before` hook of each interceptor in order.
    ///
    /// # Errors
    /// Returns an error if an interceptor rejects the call or panics.
    pub(crate) fn intercept(
        &self,
        all: &Interceptors,
        headers: &mut HeaderMap,
        extensions: Extensions,
    ) -> Result<Extensions, Status> {
        let mut request = Request::from_parts(MetadataMap::from_headers(std::mem::take(headers)), extensions, ());
        for interceptor in all {
            // Register the interceptor first, so that `after` is called even if `before` fails.
            self.state.lock().entered.push(Arc::clone(interceptor));
            request = self.guarded(|call| interceptor.before(call, request))??;
        }
        let (metadata, extensions, ()) = request.into_parts();
        *headers = metadata.into_headers();
        Ok(extensions)
    }

    /// Runs an interceptor hook, catching any panic so that it is not counted as a module failure.
    fn guarded<T>(&self, code: impl FnOnce(&CallInfo<'_>) -> T) -> Result<T, CallError> {
        let call = CallInfo { module: self.module.name.as_str(), method: &self.path };
        catch_unwind(AssertUnwindSafe(|| code(&call))).map_err(|panic| {
            tracing::error!(
                module = call.module,
                method = call.method,
                panic = panic_text(&*panic),
                "interceptor panicked"
            );
            CallError::Panicked
        })
    }

    /// Ends the span, setting attributes according to the OpenTelemetry semantic conventions (version 1.45).
    fn end_span(&self, span: &Context, ObservationState { code, place, .. }: &ObservationState) {
        let span = span.span();
        let method = self.path.trim_start_matches('/');
        if !web::is_service(method) {
            set_text(&span, "rpc.system.name", "grpc");
            set_text(&span, "rpc.method", method);
            set_text(&span, "rpc.status_code", codes::name(*code));
        }
        // By convention, a client span treats every non-OK status as an error, while other spans only count server
        // faults.
        if codes::is_server_error(*code) || *code != Code::Ok && self.kind == SpanKind::Client {
            set_text(&span, "error.type", codes::name(*code));
            span.set_status(trace::Status::error(codes::name(*code)));
        }
        if self.callee == Some(CalleeLocation::Foreign) {
            set_text(&span, "outpost.route", "external");
            return span.end();
        }
        set_text(&span, "outpost.module", self.module.name.as_str());
        let waited = place.as_ref().map_or_else(|| self.started_at.elapsed(), |place| place.waited);
        span.set_attribute(KeyValue::new("outpost.wait_us", waited.as_micros() as i64));
        if let Some(ReachedLocation { route, shard, epoch, .. }) = place {
            set_text(&span, "outpost.route", route);
            if let Some(epoch) = epoch {
                span.set_attribute(KeyValue::new("outpost.epoch", epoch.0.cast_signed()));
            }
            if shard.is_shard() {
                set_text(&span, "outpost.shard", shard.as_str());
            }
        }
        span.end();
    }
}

fn set_text(span: &SpanRef<'_>, key: &'static str, value: &str) {
    span.set_attribute(KeyValue::new(key, value.to_owned()));
}

impl Drop for Observation {
    fn drop(&mut self) {
        let elapsed = self.started_at.elapsed();
        let state = self.state.lock();
        // Run the hooks in reverse order, so that the outermost interceptor is the last to see the call.
        for interceptor in state.entered.iter().rev() {
            let context = self.context(CallContext::default());
            // Any panic has already been logged, and it is too late to fail the call.
            let _ = context.enter(|| self.guarded(|call| interceptor.after(call, state.code, elapsed)));
        }
        if let Some(DirectCallSample { series, weight, unary }) = &self.sample
            && let Some(ReachedLocation { locality: Locality::Direct, .. }) = &state.place
        {
            let stats = series.at(Locality::Direct);
            // Only successes are extrapolated from samples. Errors are counted exactly, at the point where they occur.
            if state.code == Code::Ok {
                stats.codes.add(Code::Ok, *weight);
            }
            if *unary {
                stats.took(elapsed, *weight, self.trace());
            }
        }
        if let Some((_, span)) = &self.span {
            self.end_span(span, &state);
        }
    }
}
