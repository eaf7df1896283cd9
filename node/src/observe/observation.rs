//! Follows a call that somebody looks at: a call in a trace, behind interceptors, or in the sample of direct calls.
//!
//! The parts of the call path add their notes. The last part that lets go ends the span, and tells the interceptors.
//!
//! **Invariant:** any other call has no observation, and runs none of this code (INV-10).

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
use crate::context::{
    CallContext,
    caller::{BaggageGuard, BaggageId},
    direct_response::as_from_wire,
    error::CallError,
    origin::Origin,
    panics::panic_text,
    trace::Trace,
    web::{self, Page},
};

#[derive(Debug)]
pub(crate) struct Observation {
    module: Arc<ModuleObserver>,
    path: Box<str>,
    began: Instant,
    /// The place of the service when the call began. Known only for a call in a trace.
    callee: Option<Callee>,
    kind: SpanKind,
    /// The call's baggage, with its trace. Interceptors need it after the call's end.
    held: Option<BaggageGuard>,
    span: Option<(TraceId, Context)>,
    sample: Option<Sample>,
    notes: Mutex<Notes>,
}

#[derive(Debug)]
struct Notes {
    /// The code that the call has if it ends now.
    code: Code,
    /// The place where the call went last.
    place: Option<Visit>,
    /// The interceptors that have seen the call.
    entered: Interceptors,
}

/// The place that a call has reached, and when.
#[derive(Debug)]
struct Visit {
    locality: Locality,
    route: &'static str,
    shard: ModuleName,
    epoch: Option<Epoch>,
    /// The time until the gate admitted the call, or until the call was sent.
    waited: Duration,
}

/// A place that serves a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) locality: Locality,
    /// The way as a span names it. Unlike metrics, spans tell a server outside the program from a node.
    pub(crate) route: &'static str,
    pub(crate) shard: &'a ModuleName,
    pub(crate) epoch: Option<Epoch>,
}

/// The place of a called service, as far as the span of a call tells it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callee {
    Here,
    Elsewhere,
    /// The service is behind a transport that the program has given to a handle. It belongs to no module.
    Foreign,
}

/// The share that the call of a handle has in the metrics of direct calls.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) series: Arc<Series>,
    /// The number of direct calls that this call stands for. It may be 0.
    pub(crate) weight: u64,
    /// Whether the call has one answer. Then its duration is counted too.
    pub(crate) unary: bool,
}

/// A call that begins, or arrives.
pub(crate) struct CallStart<'a> {
    pub(crate) module: &'a Arc<ModuleObserver>,
    pub(crate) path: &'a str,
    pub(crate) origin: Origin,
    pub(crate) baggage: Option<BaggageId>,
    /// The call's trace is read from these headers, and written to them.
    pub(crate) headers: &'a mut HeaderMap,
}

impl CallStart<'_> {
    /// Observes a request, if it has a trace or its module has layers.
    #[inline]
    pub(super) fn if_needed(self, callee: impl FnOnce() -> Callee) -> Option<Arc<Observation>> {
        let trace = self.trace();
        if trace.is_none() && self.module.layers.is_empty() {
            return None;
        }
        Some(self.begin(trace, None, callee))
    }

    /// Observes the call of a handle. The sample counts only if the call is direct.
    pub(crate) fn of_handle(self, sample: Sample, callee: impl FnOnce() -> Callee) -> Arc<Observation> {
        let trace = self.trace();
        self.begin(trace, Some(sample), callee)
    }

    #[inline]
    fn trace(&self) -> Option<Trace> {
        Trace::of_call(self.module.tracer.get(), self.origin, self.baggage.and_then(BaggageId::trace), self.headers)
    }

    fn begin(
        self,
        mut trace: Option<Trace>,
        sample: Option<Sample>,
        callee: impl FnOnce() -> Callee,
    ) -> Arc<Observation> {
        let Self { module, path, origin, baggage, headers } = self;
        let callee = trace.is_some().then(callee);
        let kind = match origin {
            Origin::Client | Origin::Node => SpanKind::Server,
            _ if callee == Some(Callee::Here) => SpanKind::Internal,
            _ => SpanKind::Client,
        };
        let mut span = None;
        if let Some(trace) = &mut trace {
            let started =
                trace.start(|| SpanBuilder::from_name(path.trim_start_matches('/').to_owned()).with_kind(kind.clone()));
            // The sample of direct calls must not change what a module sees.
            if started.is_some() || sample.is_none() {
                trace.write(headers);
            }
            span = trace.recorded().zip(started);
        }
        let held = trace.map(|trace| BaggageGuard::traced(baggage, trace)).or_else(|| BaggageGuard::again(baggage));
        let notes = Mutex::new(Notes { code: Code::Cancelled, place: None, entered: Vec::new() });
        Arc::new(Observation {
            module: Arc::clone(module),
            callee,
            path: path.into(),
            began: Instant::now(),
            kind,
            held,
            span,
            sample,
            notes,
        })
    }
}

impl Observation {
    /// Returns `context` with the call's trace.
    pub(crate) fn context(&self, context: CallContext) -> CallContext {
        self.held.as_ref().map_or(context, |held| context.traced(held.id(), self.span.is_some()))
    }

    /// Returns the id of the call's trace, if the trace is recorded.
    pub(crate) fn trace(&self) -> Option<TraceId> {
        self.span.as_ref().map(|(trace, _)| *trace)
    }

    /// Notes the code that the call has if it ends now.
    pub(crate) fn outcome(&self, code: Code) {
        self.notes.lock().code = code;
    }

    /// Gives the span of a web module's call the names of HTTP.
    pub(crate) fn responded(&self, page: Page<'_>) {
        let Some((_, span)) = &self.span else { return };
        let span = span.span();
        span.set_attribute(KeyValue::new("http.response.status_code", i64::from(page.status.as_u16())));
        if let Some((verb, route)) = page.route.and_then(|route| route.split_once(' ')) {
            span.update_name(format!("{verb} {route}"));
            span.set_attribute(KeyValue::new("http.request.method", verb.to_owned()));
            span.set_attribute(KeyValue::new("http.route", route.to_owned()));
        }
    }

    /// Notes that the call's wait is over.
    pub(crate) fn reached(&self, place: Place<'_>) {
        let Place { locality, route, shard, epoch } = place;
        self.notes.lock().place =
            Some(Visit { locality, route, shard: shard.clone(), epoch, waited: self.began.elapsed() });
    }

    /// Notes that a module here has admitted the call, and runs the application's layers.
    ///
    /// # Errors
    /// A layer has refused the call.
    pub(crate) fn serve(
        &self,
        place: Place<'_>,
        context: CallContext,
        headers: &mut HeaderMap,
        extensions: Extensions,
    ) -> Result<Extensions, Status> {
        self.reached(place);
        context.enter(|| self.intercept(&self.module.layers, headers, extensions)).map_err(as_from_wire)
    }

    /// Shows a request to interceptors.
    ///
    /// # Errors
    /// An interceptor has refused the call, or has panicked.
    pub(crate) fn intercept(
        &self,
        all: &Interceptors,
        headers: &mut HeaderMap,
        extensions: Extensions,
    ) -> Result<Extensions, Status> {
        let mut request = Request::from_parts(MetadataMap::from_headers(std::mem::take(headers)), extensions, ());
        for interceptor in all {
            self.notes.lock().entered.push(Arc::clone(interceptor));
            request = self.guarded(|call| interceptor.before(call, request))??;
        }
        let (metadata, extensions, ()) = request.into_parts();
        *headers = metadata.into_headers();
        Ok(extensions)
    }

    /// Runs an interceptor's code. Its panic is no failure of the module.
    fn guarded<T>(&self, code: impl FnOnce(&CallInfo<'_>) -> T) -> Result<T, CallError> {
        let call = CallInfo { module: self.module.name.as_str(), method: &self.path };
        catch_unwind(AssertUnwindSafe(|| code(&call))).map_err(|panic| {
            tracing::error!(
                module = call.module,
                method = call.method,
                panic = panic_text(&*panic),
                "an interceptor panicked"
            );
            CallError::Panicked
        })
    }

    /// Ends the span, with the names of OpenTelemetry's semantic conventions 1.45.
    fn end_span(&self, span: &Context, Notes { code, place, .. }: &Notes) {
        let span = span.span();
        let method = self.path.trim_start_matches('/');
        if !web::is_service(method) {
            set_text(&span, "rpc.system.name", "grpc");
            set_text(&span, "rpc.method", method);
            set_text(&span, "rpc.status_code", codes::name(*code));
        }
        if codes::is_fault(*code) || *code != Code::Ok && self.kind == SpanKind::Client {
            set_text(&span, "error.type", codes::name(*code));
            span.set_status(trace::Status::error(codes::name(*code)));
        }
        if self.callee == Some(Callee::Foreign) {
            set_text(&span, "outpost.route", "external");
            return span.end();
        }
        set_text(&span, "outpost.module", self.module.name.as_str());
        let waited = place.as_ref().map_or_else(|| self.began.elapsed(), |place| place.waited);
        span.set_attribute(KeyValue::new("outpost.wait_us", waited.as_micros() as i64));
        if let Some(Visit { route, shard, epoch, .. }) = place {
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
        let elapsed = self.began.elapsed();
        let notes = self.notes.lock();
        for interceptor in notes.entered.iter().rev() {
            let context = self.context(CallContext::default());
            // A panic has been logged, and the call is over.
            let _ = context.enter(|| self.guarded(|call| interceptor.after(call, notes.code, elapsed)));
        }
        if let Some(Sample { series, weight, unary }) = &self.sample
            && let Some(Visit { locality: Locality::Direct, .. }) = &notes.place
        {
            let stats = series.at(Locality::Direct);
            // Errors are counted one by one, where they happen.
            if notes.code == Code::Ok {
                stats.codes.add(Code::Ok, *weight);
            }
            if *unary {
                stats.took(elapsed, *weight, self.trace());
            }
        }
        if let Some((_, span)) = &self.span {
            self.end_span(span, &notes);
        }
    }
}
