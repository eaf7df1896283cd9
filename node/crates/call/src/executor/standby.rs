//! Hands a connection to a new task when an inline call runs for too long.
//!
//! There is no way to know in advance that an inline call will be fast. A task therefore parks its connection here
//! before running calls, and if it does not reclaim the connection in time, the monitor spawns a new task to drive it.
//! This is similar to how the Go runtime hands off the processor of a thread that is blocked in a system call.
//!
//! ```text
//! task:     poll the connection ─▶ park it ─▶ run calls ─▶ reclaim it ─▶ poll the connection ...
//! monitor:                            └─ timeout ─▶ new task: poll the connection ...
//! ```
//!
//! The monitor is used because a timer for each call would cost more than the spawn that inlining saves.

use std::{
    future::poll_fn,
    mem,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_core::debug_fields;
use parking_lot::Mutex;
use slab::Slab;
use tokio::{runtime::Handle, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{PollLoop, StreamExecutor};

/// How long a task can run inline calls before its connection is handed to a new task.
const STANDBY_TIMEOUT: Duration = Duration::from_millis(5);

/// Holds connections while their tasks are running inline calls.
#[derive(Default)]
pub struct Standby(Mutex<Slab<ParkState>>);

debug_fields!(Standby {});

/// A connection future together with its stream executor.
struct ConnectionParts {
    future: BoxFuture<'static, ()>,
    streams: StreamExecutor,
}

enum ParkState {
    Waiting {
        connection: ConnectionParts,
        since: Instant,
    },
    HandedOff(Successor),
    /// Temporary placeholder used during a handoff. Never observable outside the lock.
    Moving,
}

/// A handle to the task that took over a connection. The task completes when the connection closes or is handed off
/// again.
struct Successor(AbortOnDropHandle<Option<Successor>>);

impl Standby {
    /// Drives a connection and its inline streams until the connection closes.
    ///
    /// # Cancel safety
    /// Dropping the future closes the connection.
    pub async fn run(self: Arc<Self>, future: BoxFuture<'static, ()>, streams: StreamExecutor) {
        let mut next = self.drive(ConnectionParts { future, streams }).await;
        while let Some(Successor(task)) = next {
            next = task.await.unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => None,
            });
        }
    }

    /// Spawns a new task on `workers` for every connection that has been parked for too long.
    pub fn hand_off_stalled(self: &Arc<Self>, workers: &Handle) {
        for (_, state) in self.0.lock().iter_mut() {
            *state = match mem::replace(state, ParkState::Moving) {
                ParkState::Waiting { connection, since } if since.elapsed() >= STANDBY_TIMEOUT => {
                    connection.streams.set_blocked(true);
                    let task = workers.spawn(Arc::clone(self).drive(connection));
                    ParkState::HandedOff(Successor(AbortOnDropHandle::new(task)))
                }
                unchanged => unchanged,
            };
        }
    }

    /// Drives a connection on the calling task until it closes or is handed to another task.
    fn drive(self: Arc<Self>, connection: ConnectionParts) -> impl Future<Output = Option<Successor>> + Send {
        let poll_loop = PollLoop::with(connection.streams.turn().clone());
        let streams = connection.streams.clone();
        let mut own = Some(connection);
        poll_fn(move |cx| poll_loop.poll(cx, |cx| self.poll_turn(&mut own, &streams, cx)))
    }

    /// Polls the connection and then runs its inline streams.
    ///
    /// `own` is `None` while the streams are running, and remains `None` if the connection was handed off in the
    /// meantime.
    fn poll_turn(
        &self,
        own: &mut Option<ConnectionParts>,
        streams: &StreamExecutor,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Successor>> {
        let Some(connection) = own else { return Poll::Ready(None) };
        if connection.future.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        if streams.has_inline()
            && let Some(connection) = own.take()
        {
            let guard = self.park(connection);
            streams.poll_inline(cx);
            match guard.reclaim() {
                ParkState::Waiting { connection, .. } => *own = Some(connection),
                ParkState::HandedOff(successor) => {
                    // The call that blocked this task has returned, so the new task can run calls inline again.
                    streams.set_blocked(false);
                    return Poll::Ready(Some(successor));
                }
                ParkState::Moving => unreachable!("the placeholder is replaced before the lock is released"),
            }
        }
        Poll::Pending
    }

    fn park(&self, connection: ConnectionParts) -> ParkGuard<'_> {
        let state = ParkState::Waiting { connection, since: Instant::now() };
        ParkGuard { standby: self, key: self.0.lock().insert(state) }
    }
}

/// Guard used to reclaim a parked connection. If the task panics, dropping the guard closes the connection.
struct ParkGuard<'a> {
    standby: &'a Standby,
    key: usize,
}

impl ParkGuard<'_> {
    fn reclaim(self) -> ParkState {
        // Skip the guard's `Drop` impl, which would remove the entry a second time.
        let guard = mem::ManuallyDrop::new(self);
        guard.standby.0.lock().remove(guard.key)
    }
}

impl Drop for ParkGuard<'_> {
    fn drop(&mut self) {
        // Bind the entry to a variable so that the connection is dropped after the lock is released.
        let state = self.standby.0.lock().remove(self.key);
        drop(state);
    }
}
