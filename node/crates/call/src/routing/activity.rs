//! Tracks activity on client connections, so that a listener under pressure can choose which connections to close.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::memory::{MemoryLimit, Reservation, SLOW_CLIENT_TIMEOUT};

/// Tracks the running calls and unread response data of a single connection.
#[derive(Debug)]
pub struct ConnectionActivity {
    /// Number of running module calls. A call is counted only once its request has been received.
    running: AtomicUsize,
    last_call: Mutex<Instant>,
    /// Memory limit for unread response data, shared by all connections on the listener.
    responses: Arc<MemoryLimit>,
    /// Tracks the listener's response streams that may never end.
    pub(super) long_lived: TaskTracker,
    /// Cancelled when the connection should be closed to free up capacity or memory for other clients.
    pub displaced: CancellationToken,
}

/// A guard that marks a connection as busy until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningCall(Arc<ConnectionActivity>);

impl ConnectionActivity {
    pub fn new(responses: Arc<MemoryLimit>, long_lived: TaskTracker) -> Arc<Self> {
        let last_call = Mutex::new(Instant::now());
        Arc::new(Self {
            running: AtomicUsize::new(0),
            last_call,
            responses,
            long_lived,
            displaced: CancellationToken::new(),
        })
    }

    pub(super) fn run(self: &Arc<Self>) -> RunningCall {
        self.running.fetch_add(1, Ordering::Relaxed);
        RunningCall(Arc::clone(self))
    }

    /// Returns the time at which the connection became idle, or `None` if a call is running.
    pub fn idle_since(&self) -> Option<Instant> {
        (self.running.load(Ordering::Relaxed) == 0).then(|| *self.last_call.lock())
    }

    /// Reserves memory for response data that the client has not read yet.
    ///
    /// If the reservation is evicted, the connection is closed.
    pub fn unread(&self, bytes: usize) -> Reservation {
        let mut reservation = self.responses.force_reserve(bytes);
        self.renew(&mut reservation);
        reservation
    }

    /// Postpones the eviction of `reservation` because the client has read more of the response.
    pub fn renew(&self, reservation: &mut Reservation) {
        // If the reservation has already been evicted, the connection is closing and there is nothing to renew.
        if reservation.clear_stalled().is_ok() {
            reservation.mark_stalled(Instant::now() + SLOW_CLIENT_TIMEOUT, self.displaced.clone());
        }
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        *self.0.last_call.lock() = Instant::now();
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}
