//! Runs the calls received on a multiplexed stream.
//!
//! Fast calls run inline on the connection's task, and all other calls are spawned.

use std::{
    collections::HashMap,
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio_util::task::JoinMap;

use super::{InlineTracker, StreamExecutor, StreamPlacement};

type BoxedCall = BoxFuture<'static, ()>;

/// The in-flight calls of a multiplexed stream. Dropping this value cancels them.
pub struct MuxCalls {
    table: Arc<Mutex<CallTable>>,
    streams: StreamExecutor,
}

#[derive(Default)]
struct CallTable {
    tasks: JoinMap<u64, ()>,
    /// Inline calls that have not finished their first poll. The value is `false` if the call has been cancelled.
    inline: HashMap<u64, bool, foldhash::fast::FixedState>,
    /// ID of a call whose task panicked.
    panicked: Option<u64>,
    /// Waker to notify when an inline call finishes its first poll.
    waiter: Option<Waker>,
}

impl MuxCalls {
    /// Creates an empty set of calls that uses the connection's executor, `streams`.
    pub fn new(streams: StreamExecutor) -> Self {
        Self { table: Arc::default(), streams }
    }

    /// Starts a call. `method` is the tracker for its method if the call is eligible for inlining.
    pub fn begin(&self, id: u64, method: Option<Arc<InlineTracker>>, call: BoxedCall) {
        let mut table = self.table.lock();
        match method {
            None => table.tasks.spawn(id, call),
            Some(method) if !method.runs_inline() => table.tasks.spawn(id, method.around(call)),
            Some(method) => {
                table.inline.insert(id, true);
                drop(table);
                self.streams.put(self.first_poll(id, method, call), StreamPlacement::Inline);
            }
        }
    }

    /// Returns a future that polls the call once, and spawns it only if it is still pending.
    fn first_poll(&self, id: u64, method: Arc<InlineTracker>, call: BoxedCall) -> impl Future<Output = ()> + use<> {
        // Use a weak reference, so that a queued call does not keep the table and its tasks alive after `MuxCalls` is
        // dropped.
        let table = Arc::downgrade(&self.table);
        futures_util::future::lazy(move |cx| {
            let mut call = call;
            let is_pending = method.watch(|| call.poll_unpin(cx)).is_pending();
            let Some(table) = table.upgrade() else { return };
            let waiter = {
                let mut table = table.lock();
                if table.inline.remove(&id) == Some(true) && is_pending {
                    table.tasks.spawn(id, call);
                }
                table.waiter.take()
            };
            if let Some(waiter) = waiter {
                waiter.wake();
            }
        })
    }

    /// Cancels a call whose response is no longer needed.
    pub fn cancel(&self, id: u64) {
        let mut table = self.table.lock();
        match table.inline.get_mut(&id) {
            // There is no task to abort yet, so mark the call to be dropped after its first poll.
            Some(is_wanted) => *is_wanted = false,
            None => drop(table.tasks.abort(&id)),
        }
    }

    /// Returns the number of in-flight calls, or the ID of a call that panicked outside of module code.
    pub fn count(&self) -> Result<usize, u64> {
        let mut table = self.table.lock();
        let count = table.count(&mut Context::from_waker(Waker::noop()));
        table.panicked.map_or(Ok(count), Err)
    }

    /// Waits until fewer than `count` calls are in flight. This method is cancel safe.
    pub async fn fewer_than(&self, count: usize) {
        poll_fn(|cx| {
            let mut table = self.table.lock();
            table.waiter = Some(cx.waker().clone());
            if table.count(cx) < count { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl CallTable {
    /// Reaps completed tasks and returns the number of in-flight calls. `cx` is woken when the next task completes.
    fn count(&mut self, cx: &mut Context<'_>) -> usize {
        while !self.tasks.is_empty() {
            let Poll::Ready(Some((id, ended))) = pin!(self.tasks.join_next()).poll(cx) else { break };
            if ended.is_err_and(|error| error.is_panic()) {
                self.panicked = Some(id);
            }
        }
        self.tasks.len() + self.inline.len()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use tokio::{sync::oneshot, time::timeout};

    use super::*;
    use crate::executor::{ConnectionTask, Standby};

    /// A cancellation can arrive in the same packet as the call itself.
    #[tokio::test]
    async fn call_cancelled_before_first_poll_is_not_spawned() {
        const LIMIT: Duration = Duration::from_secs(30);
        let method = Arc::new(InlineTracker::new(LIMIT));
        while !method.runs_inline() {
            method.watch(|| ());
        }
        let streams = StreamExecutor::default();
        let calls = MuxCalls::new(streams.clone());
        let (response, responded) = oneshot::channel::<()>();
        calls.begin(1, Some(Arc::clone(&method)), pending().boxed());
        calls.begin(2, Some(method), responded.map(drop).boxed());
        calls.cancel(1);
        assert_eq!(calls.count(), Ok(2));

        let connection = ConnectionTask::new(pending::<()>(), streams.clone()).boxed();
        assert!(Arc::new(Standby::default()).run(connection, streams).now_or_never().is_none());
        assert_eq!(calls.count(), Ok(1));
        response.send(()).unwrap();
        timeout(LIMIT, calls.fewer_than(1)).await.unwrap();
    }
}
