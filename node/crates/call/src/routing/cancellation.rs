//! Tracks a listener's in-flight calls and cancels them with a gRPC status if they outlast shutdown.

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

use super::activity::{ConnectionActivity, RunningCall};

/// Grace period for clients to read the final status of a cancelled call.
pub const CANCEL_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// A handle for cancelling all calls on a connection.
///
/// Every call on the connection holds a clone, so cloning is cheap. The default value never cancels anything and does
/// not allocate.
#[derive(Debug, Clone, Default)]
pub struct CallCanceller(Option<Arc<CancelSignals>>);

#[derive(Debug)]
struct CancelSignals {
    all: OnceSignal,
    /// Cancels only the response streams that this node is proxying.
    proxied: OnceSignal,
    activity: Arc<ConnectionActivity>,
}

/// A one-shot signal.
///
/// Unlike a plain `CancellationToken`, it can be checked without taking a lock, which matters because every call checks
/// it.
#[derive(Debug, Default)]
pub struct OnceSignal {
    fired: AtomicBool,
    token: CancellationToken,
}

impl OnceSignal {
    pub fn set(&self) {
        self.fired.store(true, Ordering::SeqCst);
        self.token.cancel();
    }

    pub fn is_set(&self) -> bool {
        self.fired.load(Ordering::SeqCst)
    }

    /// Waits until the signal is set. This method is cancel safe.
    pub async fn fired(&self) {
        self.token.cancelled().await;
    }
}

impl CallCanceller {
    /// Creates a handle for a new connection.
    pub fn for_connection(activity: Arc<ConnectionActivity>) -> Self {
        Self(Some(Arc::new(CancelSignals { all: OnceSignal::default(), proxied: OnceSignal::default(), activity })))
    }

    /// Cancels every call that holds a clone of this handle.
    pub fn cancel(&self) {
        if let Some(signals) = &self.0 {
            signals.all.set();
            signals.proxied.set();
        }
    }

    /// Cancels the response streams that are proxied from other processes.
    pub fn cancel_proxied(&self) {
        if let Some(signals) = &self.0 {
            signals.proxied.set();
        }
    }

    fn signal(&self, is_proxied: bool) -> Option<&OnceSignal> {
        self.0.as_ref().map(|signals| if is_proxied { &signals.proxied } else { &signals.all })
    }

    /// Returns the number of clones of this handle, including `self`.
    pub fn ref_count(&self) -> usize {
        self.0.as_ref().map_or(1, Arc::strong_count)
    }

    /// Runs `future` to completion, or returns `None` if the connection's calls are cancelled first.
    ///
    /// No waker is registered if the future is immediately ready. The future is boxed because an `async fn` would
    /// otherwise store it twice.
    pub async fn run_until_cancelled<F: Future>(self, mut future: Pin<Box<F>>) -> Option<F::Output> {
        let mut wait = CancelWaiter::default();
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(ended) => Poll::Ready(Some(ended)),
            Poll::Pending => wait.poll(self.signal(false), cx).map(|()| None),
        })
        .await
    }
}

/// A lazily created waker registration that wakes a call when it is cancelled.
#[derive(Debug, Default)]
struct CancelWaiter(Option<Pin<Box<WaitForCancellationFutureOwned>>>);

impl CancelWaiter {
    fn poll(&mut self, signal: Option<&OnceSignal>, cx: &mut Context<'_>) -> Poll<()> {
        let Some(signal) = signal else { return Poll::Pending };
        let cancelled = self.0.get_or_insert_with(|| Box::pin(signal.token.clone().cancelled_owned()));
        cancelled.as_mut().poll(cx)
    }
}

/// A guard that marks a call as in flight until it is dropped.
#[derive(Debug)]
pub struct InFlight {
    /// Token that makes shutdown wait for the call. `None` for built-in services, which do not delay shutdown.
    counted: Option<TaskTrackerToken>,
    canceller: CallCanceller,
    wait: CancelWaiter,
    running: Option<RunningCall>,
    /// Token that counts the call as a long-lived response stream.
    long_lived: Option<TaskTrackerToken>,
    is_proxied: bool,
}

impl InFlight {
    pub fn new(counted: Option<TaskTrackerToken>, canceller: CallCanceller) -> Self {
        Self { counted, canceller, wait: CancelWaiter::default(), running: None, long_lived: None, is_proxied: false }
    }

    /// Returns the client connection, if this is a module call with its own stream on that connection.
    pub fn connection(&self) -> Option<&Arc<ConnectionActivity>> {
        self.counted.as_ref().and(self.canceller.0.as_ref()).map(|signals| &signals.activity)
    }

    /// Marks the connection as busy. Called once the client has sent its request.
    pub fn run(&mut self) {
        self.running = self.connection().map(ConnectionActivity::run);
    }

    /// Marks the call as a response stream that may never end. Such streams are closed early during shutdown: by the
    /// listener if they are proxied from another process, and otherwise by their module.
    pub(crate) fn mark_long_lived(&mut self, is_proxied: bool) {
        self.long_lived = self.connection().map(|connection| connection.long_lived.token());
        self.is_proxied = is_proxied && self.long_lived.is_some();
    }

    pub(crate) fn is_proxied(&self) -> bool {
        self.is_proxied
    }

    pub fn is_cancelled(&self) -> bool {
        self.canceller.signal(self.is_proxied()).is_some_and(OnceSignal::is_set)
    }

    /// Polls for cancellation. This must be called whenever the call returns `Pending`, so that cancellation wakes the
    /// task.
    pub fn poll_cancelled(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.wait.poll(self.canceller.signal(self.is_proxied()), cx)
    }
}
