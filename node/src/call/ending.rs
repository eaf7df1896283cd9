//! Counts the calls that a listener has in flight, and ends those that outlast a stop with a status.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::task_tracker::TaskTrackerToken,
};

/// Cuts off the calls of one connection. Cheap to clone: each call of the connection holds one. The default never cuts off a
/// call, and costs nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct CutOff(Option<Arc<Signal>>);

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
    pub(crate) fn of_connection() -> Self {
        Self(Some(Arc::default()))
    }

    /// Ends the calls that hold a clone of this one.
    pub(crate) fn cut(&self) {
        if let Some(signal) = &self.0 {
            signal.give();
        }
    }

    /// Returns how many clones there are, this one included.
    pub(crate) fn holders(&self) -> usize {
        self.0.as_ref().map_or(1, Arc::strong_count)
    }

    /// Waits for a future. `None` if the calls are cut off first. Costs next to nothing if the future is ready at once.
    pub(crate) async fn unless_cut<F: Future>(&self, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut wait = Wait::default();
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(ended) => Poll::Ready(Some(ended)),
            Poll::Pending => wait.poll(self, cx).map(|()| None),
        })
        .await
    }
}

/// The registration of a waiting call, which is woken when it is cut off.
#[derive(Debug, Default)]
struct Wait(Option<Pin<Box<WaitForCancellationFutureOwned>>>);

impl Wait {
    fn poll(&mut self, by: &CutOff, cx: &mut Context<'_>) -> Poll<()> {
        let Some(signal) = &by.0 else { return Poll::Pending };
        let cut = self.0.get_or_insert_with(|| Box::pin(signal.token.clone().cancelled_owned()));
        cut.as_mut().poll(cx)
    }
}

/// A call in flight, for as long as this value lives.
#[derive(Debug)]
pub(crate) struct InFlight {
    /// Makes a stop wait for the call. `None` for the node's own services, which a stop does not wait for.
    _counted: Option<TaskTrackerToken>,
    cut: CutOff,
    wait: Wait,
}

impl InFlight {
    pub(crate) fn new(counted: Option<TaskTrackerToken>, cut: CutOff) -> Self {
        Self { _counted: counted, cut, wait: Wait::default() }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut.0.as_ref().is_some_and(|signal| signal.is_given())
    }

    /// Returns `Ready` once the call is cut off. Must be polled when the call itself has to wait.
    pub(crate) fn poll_cut(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.wait.poll(&self.cut, cx)
    }
}
