//! Counts each call once, when it ends.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use http::HeaderMap;
use tokio::time::Instant;
use tonic::Code;

use super::{
    module::ModuleObserver,
    observation::{CallStart, Callee, Observation, Place},
    stats::{Locality, Series},
};
use crate::context::{CallContext, headers, origin::Origin, web::Page};

/// The most bytes of an error that all gRPC clients read. Some of grpcio's limits are random between 8 and 16 KiB.
const LONG_ERROR: usize = 8 << 10;

/// Counts a call once, when the call ends. A call that is dropped before its end was cancelled, or is past its
/// deadline.
#[derive(Debug)]
pub(crate) struct CallRecorder {
    module: Arc<ModuleObserver>,
    origin: Origin,
    began: Instant,
    /// Whether the call has one answer. Then its duration is counted too.
    unary: bool,
    location: CallLocation,
    open: bool,
    /// The series of a call that begins at this node.
    series: Option<Arc<Series>>,
    /// Whether the recorder tells the observation how the call has ended. A handle does that itself.
    reports: bool,
    deadline: Option<Instant>,
}

/// The places that a call has gone to.
#[derive(Debug, Default)]
pub(crate) struct CallLocation {
    here: AtomicBool,
    elsewhere: AtomicBool,
    pub(crate) observation: Option<Arc<Observation>>,
}

impl CallLocation {
    /// Returns the location of a call that has gone nowhere yet.
    pub(crate) fn new(observation: Option<Arc<Observation>>) -> Self {
        Self { observation, ..Self::default() }
    }

    /// Returns whether an instance here has admitted the call.
    pub(crate) fn is_here(&self) -> bool {
        self.here.load(Ordering::Relaxed)
    }

    /// Notes that an instance here has admitted the call.
    pub(crate) fn here(&self) {
        self.here.store(true, Ordering::Relaxed);
    }

    /// Notes that the call is about to be sent to another process.
    pub(crate) fn elsewhere(&self, place: Place<'_>) {
        if let Some(observation) = &self.observation {
            observation.reached(place);
        }
        self.elsewhere.store(true, Ordering::Relaxed);
    }
}

impl CallRecorder {
    pub(crate) fn open(module: &Arc<ModuleObserver>, origin: Origin, unary: bool, series: Option<Arc<Series>>) -> Self {
        if origin == Origin::Client {
            module.metrics.begin();
        }
        Self {
            module: Arc::clone(module),
            origin,
            began: Instant::now(),
            unary,
            location: CallLocation::default(),
            open: true,
            series,
            reports: false,
            deadline: None,
        }
    }

    /// Takes the call's deadline, and the observation of the handle that makes the call. Returns the context with its trace.
    #[inline]
    pub(crate) fn share(&mut self, context: CallContext, observation: Option<Arc<Observation>>) -> CallContext {
        self.deadline = context.deadline;
        self.location.observation = observation;
        self.location.observation.as_ref().map_or(context, |observation| observation.context(context))
    }

    /// Like [`CallRecorder::share`], for a call without a handle. Starts an observation if the call needs one.
    #[inline]
    pub(crate) fn observe(
        &mut self,
        path: &str,
        context: CallContext,
        headers: &mut HeaderMap,
        callee: impl FnOnce() -> Callee,
    ) -> CallContext {
        let start = CallStart { module: &self.module, path, origin: self.origin, baggage: context.baggage, headers };
        let observation = start.if_needed(callee);
        self.reports = true;
        self.share(context, observation)
    }

    /// Notes the answer of a web module. The call then counts in the series of its route, if it has one.
    pub(crate) fn responded(&mut self, page: Page<'_>, series: impl FnOnce(&str) -> Option<Arc<Series>>) {
        if self.series.is_some()
            && let Some(series) = page.route.and_then(series)
        {
            self.series = Some(series);
        }
        if let Some(observation) = &self.location.observation {
            observation.responded(page);
        }
    }

    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// Returns the notes on where the call goes.
    pub(crate) fn location(&self) -> &CallLocation {
        &self.location
    }

    /// Counts the call, which has ended with `code`, unless it was counted before.
    pub(crate) fn close(&mut self, code: Code) {
        if !std::mem::replace(&mut self.open, false) {
            return;
        }
        let counts = &self.module.metrics;
        let here = *self.location.here.get_mut();
        if here && code != Code::Ok {
            counts.errors.count(code);
        }
        let ingress = (self.origin == Origin::Client).then_some(&counts.ingress);
        // A call that was sent in vain, and then served here, is not remote.
        let remote = (!here && *self.location.elsewhere.get_mut()).then_some(&counts.remote);
        let took = self.unary.then(|| self.began.elapsed());
        for endings in ingress.into_iter().chain(remote) {
            endings.codes.count(code);
            if let Some(took) = took {
                endings.durations.count(took);
            }
        }
        if here
            && self.origin == Origin::Node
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

    /// Ends the span of a call that begins anew on another path, and is counted there.
    pub(crate) fn withdraw(mut self, code: Code) {
        self.open = false;
        if self.origin == Origin::Client {
            self.module.metrics.withdraw();
        }
        if let Some(observation) = &self.location.observation {
            observation.outcome(code);
        }
    }

    /// Counts the call, which has ended with `code`, in these trailers. Logs once for each module if clients get errors
    /// that are too long for some of them.
    pub(crate) fn close_with(&mut self, code: Code, trailers: &HeaderMap) {
        if code != Code::Ok && self.origin == Origin::Client {
            let size = headers::size(trailers);
            if size > LONG_ERROR && !self.module.metrics.told_long_error.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    module = %self.module.name, size, ?code,
                    "the module's errors are over 8 KiB with their details, and some gRPC clients can't read them: \
                     shorten the text or the details"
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
