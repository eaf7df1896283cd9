//! Counts the WebSockets and event streams of a node, and ends them one after the other when it stops.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::{call::ending::LAST_WORDS, context::error::CallError};

/// The average time between the ends of two sockets, if the stop has that much.
const PACE: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Sockets {
    open: TaskTracker,
    most: usize,
    leave: Arc<Leave>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct Leave {
    begun: CancellationToken,
    /// The time over which the ends are spread.
    spread: OnceLock<Duration>,
}

/// The place of one socket.
#[derive(Debug)]
pub(super) struct Seat {
    _open: TaskTrackerToken,
    leave: Arc<Leave>,
}

impl Sockets {
    pub(crate) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { open: TaskTracker::new(), most, leave: Arc::default(), tasks: Mutex::default() })
    }

    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }

    pub(super) fn seat(&self) -> Result<Seat, CallError> {
        let seat = Seat { _open: self.open.token(), leave: Arc::clone(&self.leave) };
        if self.count() > self.most { Err(CallError::TooManySockets { most: self.most }) } else { Ok(seat) }
    }

    /// Runs the task of a socket. It ends with the node at the latest.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }

    /// Ends all sockets, each at a random moment within `limit`, so that their clients do not return all at once. A socket
    /// that opens later lasts as long at most.
    pub(crate) async fn end_in_turn(&self, limit: Duration) {
        let count = u32::try_from(self.count()).unwrap_or(u32::MAX);
        let spread = *self.leave.spread.get_or_init(|| limit.min(PACE * count));
        self.leave.begun.cancel();
        self.open.close();
        // The stop cuts off what is left.
        let _ = timeout(spread + LAST_WORDS, self.open.wait()).await;
    }
}

impl Seat {
    /// Waits until it is this socket's turn to end.
    pub(super) async fn turn(&self) {
        self.leave.begun.cancelled().await;
        let spread = self.leave.spread.get().copied().unwrap_or_default();
        // The timer is boxed, so that an idle socket does not carry its size.
        Box::pin(sleep(spread.mul_f64(rand::random()))).await;
    }
}
