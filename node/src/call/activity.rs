//! Follows the use that a client makes of its connection, so that its listener knows which connections it can do without.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::memory::{MemoryLimit, Reservation, SLOW_CLIENT_TIMEOUT};

/// The calls and the unread answers of one connection.
#[derive(Debug)]
pub(crate) struct Activity {
    /// The calls of modules whose requests have come.
    running: AtomicUsize,
    last_call: Mutex<Instant>,
    /// The memory for unread answers, which all connections of the listener share.
    responses: Arc<MemoryLimit>,
    /// The streams of responses that pass through the listener.
    pub(super) passing: TaskTracker,
    /// Cancelled to close the connection, since others need its place or its memory.
    pub(crate) displaced: CancellationToken,
}

/// A call that keeps its connection busy, until this value is dropped.
#[derive(Debug)]
pub(crate) struct RunningCall(Arc<Activity>);

impl Activity {
    pub(crate) fn new(responses: Arc<MemoryLimit>, passing: TaskTracker) -> Arc<Self> {
        let last_call = Mutex::new(Instant::now());
        Arc::new(Self {
            running: AtomicUsize::new(0),
            last_call,
            responses,
            passing,
            displaced: CancellationToken::new(),
        })
    }

    pub(super) fn run(self: &Arc<Self>) -> RunningCall {
        self.running.fetch_add(1, Ordering::Relaxed);
        RunningCall(Arc::clone(self))
    }

    /// Returns the time since which no call runs, if none does.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        (self.running.load(Ordering::Relaxed) == 0).then(|| *self.last_call.lock())
    }

    /// Reserves bytes that wait for the client. Their eviction closes the connection.
    pub(crate) fn unread(&self, bytes: usize) -> Reservation {
        let mut reservation = self.responses.insist(bytes);
        self.renew(&mut reservation);
        reservation
    }

    /// Notes that the client has read a part of these bytes.
    pub(crate) fn renew(&self, reservation: &mut Reservation) {
        if reservation.catch_up().is_ok() {
            reservation.lag(Instant::now() + SLOW_CLIENT_TIMEOUT, self.displaced.clone());
        }
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        *self.0.last_call.lock() = Instant::now();
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}
