//! Limits the number of open WebSockets and event streams, and closes them gradually during shutdown.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use outpost_call::{context::error::CallError, routing::cancellation::CANCEL_GRACE_PERIOD};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::ingress::calls::network;

/// Average interval between closing sockets during shutdown. The interval is shortened if there is not enough time.
const PACE: Duration = Duration::from_millis(1);

/// Tracks the WebSockets and event streams that are open on this node.
#[derive(Debug)]
pub struct SocketTracker {
    max: usize,
    occupancy: Arc<Occupancy>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct Occupancy {
    taken: TaskTracker,
    /// Number of permits held by each client.
    per_client: Mutex<HashMap<u128, usize>>,
    leaving: CancellationToken,
    /// Time window over which socket closures are spread during shutdown.
    spread: OnceLock<Duration>,
}

/// A permit for one open WebSocket or event stream, which is released on drop.
#[derive(Debug)]
pub(super) struct SocketPermit {
    _taken: TaskTrackerToken,
    client: u128,
    occupancy: Arc<Occupancy>,
}

impl SocketTracker {
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, occupancy: Arc::default(), tasks: Mutex::default() })
    }

    pub fn count(&self) -> usize {
        self.occupancy.taken.len()
    }

    /// Acquires a permit for the client at `address`. A single client can hold at most 7/8 of the permits, so that it
    /// cannot lock out all other clients.
    pub(super) fn permit(&self, address: IpAddr) -> Result<SocketPermit, CallError> {
        let client = network(address);
        // Hold the lock until the permit has been created, so that concurrent requests can't exceed either limit.
        let mut per_client = self.occupancy.per_client.lock();
        let own = per_client.get(&client).copied().unwrap_or_default();
        if self.count() >= self.max || own >= self.max - self.max / 8 {
            return Err(CallError::TooManySockets { max: self.max });
        }
        per_client.insert(client, own + 1);
        Ok(SocketPermit { _taken: self.occupancy.taken.token(), client, occupancy: Arc::clone(&self.occupancy) })
    }

    /// Spawns the task for a socket. The task is aborted if it is still running when the node shuts down.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        // Reap finished tasks so that the set doesn't grow without bound.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }

    /// Closes all sockets, each at a random time within `limit`, so that clients don't all reconnect at once.
    ///
    /// Sockets that are opened after this call are also closed within `limit`.
    pub async fn close_gradually(&self, limit: Duration) {
        let count = u32::try_from(self.count()).unwrap_or(u32::MAX);
        // Set the window before signaling, because sockets read it as soon as they wake up.
        let spread = *self.occupancy.spread.get_or_init(|| limit.min(PACE * count));
        self.occupancy.leaving.cancel();
        self.occupancy.taken.close();
        // Any sockets that remain after the timeout are aborted later in the shutdown.
        let _ = timeout(spread + CANCEL_GRACE_PERIOD, self.occupancy.taken.wait()).await;
    }
}

impl SocketPermit {
    /// Waits until this socket should be closed for shutdown.
    pub(super) async fn close_signal(&self) {
        self.occupancy.leaving.cancelled().await;
        let spread = self.occupancy.spread.get().copied().unwrap_or_default();
        // Box the timer to keep the future small while the socket is idle.
        Box::pin(sleep(spread.mul_f64(rand::random()))).await;
    }
}

impl Drop for SocketPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut own) = self.occupancy.per_client.lock().entry(self.client) {
            *own.get_mut() -= 1;
            if *own.get() == 0 {
                own.remove();
            }
        }
    }
}
