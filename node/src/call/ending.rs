//! Counts the calls that a listener has in flight, and ends those that outlast a stop with a status.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::task_tracker::TaskTrackerToken,
};

use super::activity::{Activity, RunningCall};

/// How long clients may take to read the status of calls that were cut off.
pub(crate) const LAST_WORDS: Duration = Duration::from_millis(500);

/// Cuts off the calls of one connection. Cheap to clone: each call of the connection holds one. The default never cuts off a
/// call, and costs nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct CutOff(Option<Arc<Signals>>);

#[derive(Debug)]
struct Signals {
    all: Signal,
    /// Given for the streams of responses that only pass through this node.
    passing: Signal,
    activity: Arc<Activity>,
}

/// A signal that is given once. Each call checks it, so a check takes no lock, unlike a check of a token.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    given: AtomicBool,
    token: CancellationToken,
}

impl Signal {
    pub(crate) fn give(&self) {
        self.given.store(true, Ordering::SeqCst);
        self.token.cancel();
    }

    pub(crate) fn is_given(&self) -> bool {
        self.given.load(Ordering::SeqCst)
    }

    /// Waits until the signal is given. Cancel safe.
    pub(crate) async fn given(&self) {
        self.token.cancelled().await;
    }
}

impl CutOff {
    /// Makes one for a new connection.
    pub(crate) fn of_connection(activity: Arc<Activity>) -> Self {
        Self(Some(Arc::new(Signals { all: Signal::default(), passing: Signal::default(), activity })))
    }

    /// Ends the calls that hold a clone of this one.
    pub(crate) fn cut(&self) {
        if let Some(signals) = &self.0 {
            signals.all.give();
            signals.passing.give();
        }
    }

    /// Ends the streams of responses whose modules are elsewhere.
    pub(crate) fn cut_passing(&self) {
        if let Some(signals) = &self.0 {
            signals.passing.give();
        }
    }

    fn signal(&self, is_passing: bool) -> Option<&Signal> {
        self.0.as_ref().map(|signals| if is_passing { &signals.passing } else { &signals.all })
    }

    /// Returns how many clones there are, this one included.
    pub(crate) fn holders(&self) -> usize {
        self.0.as_ref().map_or(1, Arc::strong_count)
    }

    /// Waits for a future. `None` if the calls are cut off first. Costs next to nothing if the future is ready at once.
    ///
    /// The future is boxed: as an argument of an `async fn`, it would take its room twice.
    pub(crate) async fn unless_cut<F: Future>(self, mut future: Pin<Box<F>>) -> Option<F::Output> {
        let mut wait = Wait::default();
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(ended) => Poll::Ready(Some(ended)),
            Poll::Pending => wait.poll(self.signal(false), cx).map(|()| None),
        })
        .await
    }
}

/// The registration of a waiting call, which is woken when it is cut off.
#[derive(Debug, Default)]
struct Wait(Option<Pin<Box<WaitForCancellationFutureOwned>>>);

impl Wait {
    fn poll(&mut self, by: Option<&Signal>, cx: &mut Context<'_>) -> Poll<()> {
        let Some(signal) = by else { return Poll::Pending };
        let cut = self.0.get_or_insert_with(|| Box::pin(signal.token.clone().cancelled_owned()));
        cut.as_mut().poll(cx)
    }
}

/// A call in flight, for as long as this value lives.
#[derive(Debug)]
pub(crate) struct InFlight {
    /// Makes a stop wait for the call. `None` for the node's own services, which a stop does not wait for.
    counted: Option<TaskTrackerToken>,
    cut: CutOff,
    wait: Wait,
    running: Option<RunningCall>,
    /// Counts the call among the streams that pass through.
    passing: Option<TaskTrackerToken>,
}

impl InFlight {
    pub(crate) fn new(counted: Option<TaskTrackerToken>, cut: CutOff) -> Self {
        Self { counted, cut, wait: Wait::default(), running: None, passing: None }
    }

    /// Returns the connection of a module's call, if the call has a stream there.
    pub(crate) fn connection(&self) -> Option<&Arc<Activity>> {
        self.counted.as_ref().and(self.cut.0.as_ref()).map(|signals| &signals.activity)
    }

    /// Notes that the client has done its part, so that its connection is in use.
    pub(crate) fn run(&mut self) {
        self.running = self.connection().map(Activity::run);
    }

    /// Notes that the call is a stream of responses from another process. A stop ends it early.
    pub(crate) fn pass_through(&mut self) {
        self.passing = self.connection().map(|connection| connection.passing.token());
    }

    pub(crate) fn is_passing(&self) -> bool {
        self.passing.is_some()
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut.signal(self.is_passing()).is_some_and(Signal::is_given)
    }

    /// Returns `Ready` once the call is cut off. Must be polled when the call itself has to wait.
    pub(crate) fn poll_cut(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.wait.poll(self.cut.signal(self.is_passing()), cx)
    }
}
