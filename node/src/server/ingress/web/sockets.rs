//! Counts the WebSockets and event streams of a node, and ends them one after the other when it stops.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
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

use crate::{call::ending::LAST_WORDS, context::error::CallError, server::ingress::calls::network};

/// The average time between the ends of two sockets, if the stop has that much.
const PACE: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Sockets {
    max: usize,
    seats: Arc<Occupancy>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct Occupancy {
    taken: TaskTracker,
    /// The number of seats of each client that has one.
    of_clients: Mutex<HashMap<u128, usize>>,
    leaving: CancellationToken,
    /// The time over which the ends are spread.
    spread: OnceLock<Duration>,
}

/// The place of one socket.
#[derive(Debug)]
pub(super) struct Seat {
    _taken: TaskTrackerToken,
    client: u128,
    seats: Arc<Occupancy>,
}

impl Sockets {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, seats: Arc::default(), tasks: Mutex::default() })
    }

    pub(crate) fn count(&self) -> usize {
        self.seats.taken.len()
    }

    /// Gives a client a seat. One client gets seven eighths of them at most, so that it can't keep all others out.
    pub(super) fn seat(&self, address: IpAddr) -> Result<Seat, CallError> {
        let client = network(address);
        let mut of_clients = self.seats.of_clients.lock();
        let own = of_clients.get(&client).copied().unwrap_or_default();
        if self.count() >= self.max || own >= self.max - self.max / 8 {
            return Err(CallError::TooManySockets { max: self.max });
        }
        of_clients.insert(client, own + 1);
        Ok(Seat { _taken: self.seats.taken.token(), client, seats: Arc::clone(&self.seats) })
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
        let spread = *self.seats.spread.get_or_init(|| limit.min(PACE * count));
        self.seats.leaving.cancel();
        self.seats.taken.close();
        // The stop cuts off what is left.
        let _ = timeout(spread + LAST_WORDS, self.seats.taken.wait()).await;
    }
}

impl Seat {
    /// Waits until it is this socket's turn to end.
    pub(super) async fn turn(&self) {
        self.seats.leaving.cancelled().await;
        let spread = self.seats.spread.get().copied().unwrap_or_default();
        // The timer is boxed, so that an idle socket does not carry its size.
        Box::pin(sleep(spread.mul_f64(rand::random()))).await;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if let Entry::Occupied(mut own) = self.seats.of_clients.lock().entry(self.client) {
            *own.get_mut() -= 1;
            if *own.get() == 0 {
                own.remove();
            }
        }
    }
}
