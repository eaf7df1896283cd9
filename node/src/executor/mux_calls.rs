//! Runs the calls of one shared stream: quick ones in the task of the connection, and all others in tasks of their own.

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

use super::{InlineTracker, StreamExecutor, StreamPlace};

type Work = BoxFuture<'static, ()>;

/// The calls of a stream that have not ended. Dropping this value ends them.
pub(crate) struct MuxCalls {
    table: Arc<Mutex<CallTable>>,
    streams: StreamExecutor,
}

#[derive(Default)]
struct CallTable {
    tasks: JoinMap<u64, ()>,
    /// The calls whose first poll has yet to end, and whether each is still wanted.
    aside: HashMap<u64, bool, foldhash::fast::FixedState>,
    /// The call of a task that has panicked.
    panicked: Option<u64>,
    /// Woken when a call is no longer aside.
    waiter: Option<Waker>,
}

impl MuxCalls {
    /// `streams` is the executor of the stream's connection.
    pub(crate) fn new(streams: StreamExecutor) -> Self {
        Self { table: Arc::default(), streams }
    }

    /// Begins a call. `method` is the record of its method, if the call may be quick.
    pub(crate) fn begin(&self, id: u64, method: Option<Arc<InlineTracker>>, call: Work) {
        let mut table = self.table.lock();
        match method {
            None => table.tasks.spawn(id, call),
            Some(method) if !method.runs_inline() => table.tasks.spawn(id, method.around(call)),
            Some(method) => {
                table.aside.insert(id, true);
                drop(table);
                self.streams.put(self.first_poll(id, method, call), StreamPlace::Aside);
            }
        }
    }

    /// Returns a future that polls a call once. Only a call that then waits for something gets a task.
    fn first_poll(&self, id: u64, method: Arc<InlineTracker>, call: Work) -> impl Future<Output = ()> + use<> {
        let table = Arc::downgrade(&self.table);
        futures_util::future::lazy(move |cx| {
            let mut call = call;
            let waits = method.watch(|| call.poll_unpin(cx)).is_pending();
            let Some(table) = table.upgrade() else { return };
            let waiter = {
                let mut table = table.lock();
                if table.aside.remove(&id) == Some(true) && waits {
                    table.tasks.spawn(id, call);
                }
                table.waiter.take()
            };
            if let Some(waiter) = waiter {
                waiter.wake();
            }
        })
    }

    /// Ends a call that nobody waits for any more.
    pub(crate) fn cancel(&self, id: u64) {
        let mut table = self.table.lock();
        match table.aside.get_mut(&id) {
            Some(is_wanted) => *is_wanted = false,
            None => drop(table.tasks.abort(&id)),
        }
    }

    /// Returns the number of calls. The error is the id of a call that has panicked outside of its module.
    pub(crate) fn count(&self) -> Result<usize, u64> {
        let mut table = self.table.lock();
        let count = table.count(&mut Context::from_waker(Waker::noop()));
        table.panicked.map_or(Ok(count), Err)
    }

    /// Waits until there are fewer calls than `count`. Cancel safe.
    pub(crate) async fn fewer_than(&self, count: usize) {
        poll_fn(|cx| {
            let mut table = self.table.lock();
            table.waiter = Some(cx.waker().clone());
            if table.count(cx) < count { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl CallTable {
    /// Removes the tasks that have ended, and returns the number of calls. The next task that ends wakes `cx`.
    fn count(&mut self, cx: &mut Context<'_>) -> usize {
        while !self.tasks.is_empty() {
            let Poll::Ready(Some((id, ended))) = pin!(self.tasks.join_next()).poll(cx) else { break };
            if ended.is_err_and(|error| error.is_panic()) {
                self.panicked = Some(id);
            }
        }
        self.tasks.len() + self.aside.len()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use tokio::{sync::oneshot, time::timeout};

    use super::*;
    use crate::executor::{ConnectionTask, Standby};

    /// The cancellation may come in the same packet as the call.
    #[tokio::test]
    async fn call_that_is_cancelled_before_its_first_poll_gets_no_task() {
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
