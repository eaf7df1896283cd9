//! Takes a connection away from a task in which a call has run for too long.
//!
//! A quick call runs in the task of its connection, and nobody knows beforehand that it will be quick. So the task leaves
//! its connection here while it runs calls. If it does not come back in time, the connection gets a new task. Go's runtime
//! does the same with the processor of a thread that is in a system call.
//!
//! ```text
//! task:     poll the connection ─▶ deposit it ─▶ run calls ─▶ reclaim it ─▶ poll the connection ...
//! monitor:                              └─ too long ago ─▶ a new task: poll the connection ...
//! ```

use std::{
    future::poll_fn,
    mem,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use slab::Slab;
use tokio::{runtime::Handle, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{PollLoop, StreamExecutor};

/// The time for which a task may run calls before it loses its connection.
const STANDBY_TIMEOUT: Duration = Duration::from_millis(5);

/// The connections whose tasks run calls now.
#[derive(Default)]
pub(crate) struct Standby(Mutex<Slab<Deposit>>);

debug_fields!(Standby {});

/// A connection, and the executor of its streams.
struct Connection {
    future: BoxFuture<'static, ()>,
    streams: StreamExecutor,
}

enum Deposit {
    Waiting {
        connection: Connection,
        since: Instant,
    },
    Relieved(Successor),
    /// The state between the two others, which nobody sees.
    Moving,
}

/// The task that has taken a connection over. It ends with the connection, or with a successor of its own.
struct Successor(AbortOnDropHandle<Option<Successor>>);

impl Standby {
    /// Runs a connection, and the streams that `streams` puts aside, until the connection ends.
    ///
    /// # Cancel safety
    /// Dropping the future ends the connection.
    pub(crate) async fn run(self: Arc<Self>, future: BoxFuture<'static, ()>, streams: StreamExecutor) {
        let mut next = self.drive(Connection { future, streams }).await;
        while let Some(Successor(task)) = next {
            next = task.await.unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => None,
            });
        }
    }

    /// Gives each connection that has waited for too long a new task on `workers`.
    pub(crate) fn relieve(self: &Arc<Self>, workers: &Handle) {
        for (_, deposit) in self.0.lock().iter_mut() {
            *deposit = match mem::replace(deposit, Deposit::Moving) {
                Deposit::Waiting { connection, since } if since.elapsed() >= STANDBY_TIMEOUT => {
                    connection.streams.set_held(true);
                    let task = workers.spawn(Arc::clone(self).drive(connection));
                    Deposit::Relieved(Successor(AbortOnDropHandle::new(task)))
                }
                unchanged => unchanged,
            };
        }
    }

    /// Runs a connection in the calling task, until it ends or another task has it.
    fn drive(self: Arc<Self>, connection: Connection) -> impl Future<Output = Option<Successor>> + Send {
        let inward = PollLoop::with(connection.streams.turn().clone());
        let streams = connection.streams.clone();
        let mut own = Some(connection);
        poll_fn(move |cx| inward.poll(cx, |cx| self.poll_turn(&mut own, &streams, cx)))
    }

    /// Polls the connection, and then runs the streams that it has put aside. `own` is empty while they run, and stays
    /// empty if another task has taken the connection meanwhile.
    fn poll_turn(
        &self,
        own: &mut Option<Connection>,
        streams: &StreamExecutor,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Successor>> {
        let Some(connection) = own else { return Poll::Ready(None) };
        if connection.future.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        if streams.has_aside()
            && let Some(connection) = own.take()
        {
            let ticket = self.deposit(connection);
            streams.run_aside(cx);
            match ticket.redeem() {
                Deposit::Waiting { connection, .. } => *own = Some(connection),
                Deposit::Relieved(successor) => {
                    streams.set_held(false);
                    return Poll::Ready(Some(successor));
                }
                Deposit::Moving => unreachable!("only the holder of the lock sees this state"),
            }
        }
        Poll::Pending
    }

    fn deposit(&self, connection: Connection) -> Ticket<'_> {
        let deposit = Deposit::Waiting { connection, since: Instant::now() };
        Ticket { standby: self, key: self.0.lock().insert(deposit) }
    }
}

/// The right to a deposit. Dropping it ends the connection, as a panic of its task must.
struct Ticket<'a> {
    standby: &'a Standby,
    key: usize,
}

impl Ticket<'_> {
    fn redeem(self) -> Deposit {
        let ticket = mem::ManuallyDrop::new(self);
        ticket.standby.0.lock().remove(ticket.key)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let deposit = self.standby.0.lock().remove(self.key);
        drop(deposit);
    }
}
