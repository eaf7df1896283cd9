//! Records metrics for each call when it completes.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use http::HeaderMap;
use tokio::time::Instant;
use tonic::Code;

use super::{
    module::ModuleObserver,
    observation::{CallStart, CalleeLocation, Observation, ServingLocation},
    stats::{Locality, Series},
};
use crate::{
    context::{CallContext, headers, origin::CallOrigin},
    web::WebResponseInfo,
};

/// Largest error size, in bytes, that all gRPC clients accept.
///
/// grpcio 1.85.1 randomly rejects metadata between 8 and 16 KiB.
const LONG_ERROR: usize = 8 << 10;

/// Records a call in the metrics exactly once, when it completes.
///
/// If the recorder is dropped first, the call is recorded as cancelled, or as timed out if its deadline has passed.
#[derive(Debug)]
pub(crate) struct CallRecorder {
    module: Arc<ModuleObserver>,
    origin: CallOrigin,
    started_at: Instant,
    /// Whether the call is unary. Latency is only recorded for unary calls.
    unary: bool,
    location: CallLocation,
    open: bool,
    /// Per-method series to update. Only set for calls that originate on this node.
    series: Option<Arc<Series>>,
    /// Whether this recorder reports the outcome to the call's observers. For calls made through a handle, the handle
    /// does so instead.
    reports: bool,
    deadline: Option<Instant>,
}

/// Tracks whether a call was served locally or sent to another process.
#[derive(Debug, Default)]
pub(crate) struct CallLocation {
    here: AtomicBool,
    elsewhere: AtomicBool,
    pub(crate) observation: Option<Arc<Observation>>,
}

impl CallLocation {
    /// Creates the location for a call that has not been dispatched yet.
    pub(crate) fn new(observation: Option<Arc<Observation>>) -> Self {
        Self { observation, ..Self::default() }
    }

    /// Returns `true` if a local instance admitted the call.
    pub(crate) fn is_here(&self) -> bool {
        self.here.load(Ordering::Relaxed)
    }

    /// Records that a local instance admitted the call.
    pub(crate) fn here(&self) {
        self.here.store(true, Ordering::Relaxed);
    }

    /// Records that the call is about to be sent to another process.
    pub(crate) fn elsewhere(&self, place: ServingLocation<'_>) {
        if let Some(observation) = &self.observation {
            observation.reached(place);
        }
        self.elsewhere.store(true, Ordering::Relaxed);
    }
}

impl CallRecorder {
    pub(crate) fn open(
        module: &Arc<ModuleObserver>,
        origin: CallOrigin,
        unary: bool,
        series: Option<Arc<Series>>,
    ) -> Self {
        if origin == CallOrigin::Client {
            module.metrics.begin();
        }
        Self {
            module: Arc::clone(module),
            origin,
            started_at: Instant::now(),
            unary,
            location: CallLocation::default(),
            open: true,
            series,
            reports: false,
            deadline: None,
        }
    }

    /// Attaches the call's deadline and the calling handle's observation, and returns `context` with the trace added.
    #[inline]
    pub(crate) fn share(&mut self, context: CallContext, observation: Option<Arc<Observation>>) -> CallContext {
        self.deadline = context.deadline;
        self.location.observation = observation;
        self.location.observation.as_ref().map_or(context, |observation| observation.context(context))
    }

    /// Like [`CallRecorder::share`], but for calls that are not made through a handle. Starts an observation if needed.
    #[inline]
    pub(crate) fn observe(
        &mut self,
        path: &str,
        context: CallContext,
        headers: &mut HeaderMap,
        callee: impl FnOnce() -> CalleeLocation,
    ) -> CallContext {
        let start = CallStart { module: &self.module, path, origin: self.origin, baggage: context.baggage, headers };
        let observation = start.if_needed(callee);
        self.reports = true;
        self.share(context, observation)
    }

    /// Records a web module's response, attributing the call to the series for its route if it has one.
    pub(crate) fn responded(&mut self, page: WebResponseInfo<'_>, series: impl FnOnce(&str) -> Option<Arc<Series>>) {
        if self.series.is_some()
            && let Some(series) = page.route.and_then(series)
        {
            self.series = Some(series);
        }
        if let Some(observation) = &self.location.observation {
            observation.responded(page);
        }
    }

    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Returns whether the call was served locally or remotely, as a [`CallLocation`].
    pub(crate) fn location(&self) -> &CallLocation {
        &self.location
    }

    /// Records that the call completed with `code`. Subsequent calls to this method have no effect.
    pub(crate) fn close(&mut self, code: Code) {
        if !std::mem::replace(&mut self.open, false) {
            return;
        }
        let counts = &self.module.metrics;
        let here = *self.location.here.get_mut();
        if here && code != Code::Ok {
            counts.errors.count(code);
        }
        let ingress = (self.origin == CallOrigin::Client).then_some(&counts.ingress);
        // A call that was sent to another node but ended up being served here counts as local.
        let remote = (!here && *self.location.elsewhere.get_mut()).then_some(&counts.remote);
        let took = self.unary.then(|| self.started_at.elapsed());
        for completed in ingress.into_iter().chain(remote) {
            completed.codes.count(code);
            if let Some(took) = took {
                completed.durations.count(took);
            }
        }
        if here
            && self.origin == CallOrigin::Node
            && let Some(took) = took
        {
            counts.served.count(took);
        }
        let observation = self.location.observation.take();
        if let Some(series) = &self.series {
            let stats = series.at(if remote.is_some() { Locality::Remote } else { Locality::Local });
            stats.codes.count(code);
            if let Some(took) = took {
                stats.took(took, 1, observation.as_ref().and_then(|it| it.trace()));
            }
        }
        if self.reports
            && let Some(observation) = observation
        {
            observation.outcome(code);
        }
    }

    /// Ends the span without recording the call, because it is being restarted on another path that will record it.
    pub(crate) fn withdraw(mut self, code: Code) {
        self.open = false;
        if self.origin == CallOrigin::Client {
            self.module.metrics.withdraw();
        }
        if let Some(observation) = &self.location.observation {
            observation.outcome(code);
        }
    }

    /// Records that the call completed with `code` and the given trailers.
    ///
    /// Logs a warning, once per module, if an error is too large for some gRPC clients to read.
    pub(crate) fn close_with(&mut self, code: Code, trailers: &HeaderMap) {
        if code != Code::Ok && self.origin == CallOrigin::Client {
            let size = headers::size(trailers);
            if size > LONG_ERROR && !self.module.metrics.warned_long_error.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    module = %self.module.name, size, ?code,
                    "module returned an error larger than 8 KiB, which some gRPC clients cannot read; shorten the \
                     error message or details"
                );
            }
        }
        self.close(code);
    }
}

impl Drop for CallRecorder {
    fn drop(&mut self) {
        if self.open {
            self.close(if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                Code::DeadlineExceeded
            } else {
                Code::Cancelled
            });
        }
    }
}
