//! Runs a connection and its streams on a single task.
//!
//! By default, hyper spawns a task per stream. When a single stream carries nearly all of a connection's traffic, every
//! message between the two tasks goes through the scheduler, which wakes another thread to share the load. This doubles
//! the CPU cost and occupies two cores. Instead, we poll the connection and its streams alternately until none of them
//! can make progress.
//!
//! ```text
//! scheduler ─▶ PollLoop ─▶ ConnectionTask ─┬─▶ connection
//!                 ▲                        └─▶ streams
//!                 └── woken during the poll: polls again immediately
//! ```

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures_util::{
    future::BoxFuture,
    stream::{FuturesUnordered, StreamExt as _},
    task::AtomicWaker,
};
use hyper::rt::Executor as _;
use hyper_util::rt::TokioExecutor;
use outpost_core::{debug_fields, machine::Threads};
use parking_lot::Mutex;
use tokio::{task::coop, time::Instant};

use super::{Relocation, stream_end::ResettableStream};

/// Maximum number of consecutive polls of a self-waking future before yielding to the scheduler.
const MAX_POLLS: usize = 64;
/// Maximum time spent polling a self-waking future before yielding to the scheduler.
const MAX_TIME: Duration = Duration::from_micros(500);
/// Maximum number of consecutive polls once the future has requested a yield.
const MAX_POLLS_BEFORE_YIELD: usize = 4;
/// Number of streams to complete before flushing their responses.
///
/// Flushing in batches lets the client start processing responses while the remaining streams run.
const BATCH_SIZE: usize = 32;

/// Re-polls a future immediately, bypassing the scheduler, if it was woken while being polled.
pub struct PollLoop {
    flag: Arc<WakeFlag>,
    waker: Waker,
    turn: YieldOnce,
}

/// A cloneable handle that lets a future inside a [`PollLoop`] yield to other tasks once.
#[derive(Debug, Clone, Default)]
pub struct YieldOnce(Arc<YieldState>);

#[derive(Debug, Default)]
struct YieldState {
    disabled: AtomicBool,
    /// Whether to skip the next yield.
    skip_next: AtomicBool,
    awaited: AtomicBool,
    waiter: AtomicWaker,
}

impl YieldOnce {
    /// Disables yielding, so that all future calls to [`YieldOnce::wait`] return `false`.
    pub fn skip(&self) {
        self.0.disabled.store(true, Ordering::Relaxed);
    }

    /// Makes the next call to [`YieldOnce::wait`] return `false`, because no other task will add to the pending write.
    pub(crate) fn skip_once(&self) {
        self.0.skip_next.store(true, Ordering::Relaxed);
    }

    /// Requests that other tasks run before the calling future is polled again. Returns `false` if the yield is
    /// skipped.
    pub fn wait(&self, cx: &Context<'_>) -> bool {
        if self.0.disabled.load(Ordering::Relaxed) || self.0.skip_next.swap(false, Ordering::Relaxed) {
            return false;
        }
        self.0.waiter.register(cx.waker());
        self.0.awaited.store(true, Ordering::Release);
        true
    }

    /// Returns `true` if a yield has been requested but has not happened yet.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.awaited.load(Ordering::Acquire)
    }

    fn complete(&self) {
        if self.0.awaited.swap(false, Ordering::AcqRel) {
            self.0.waiter.wake();
        }
    }
}

/// A waker that records wakeups, so that they are not lost if the task is polled for another reason in the meantime.
#[derive(Default)]
struct WakeFlag {
    /// Current state: `IDLE`, `POLLING` or `NOTIFIED`.
    state: AtomicU8,
    listener: AtomicWaker,
}

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const NOTIFIED: u8 = 2;

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // There is no need to wake the task during a poll, because the poll loop checks the state afterwards.
        if self.state.swap(NOTIFIED, Ordering::AcqRel) == IDLE {
            self.listener.wake();
        }
    }
}

impl PollLoop {
    pub fn new() -> Self {
        Self::with(YieldOnce::default())
    }

    /// Creates a poll loop for a future that yields through `turn`.
    pub fn with(turn: YieldOnce) -> Self {
        let flag = Arc::new(WakeFlag::default());
        Self { waker: Waker::from(Arc::clone(&flag)), flag, turn }
    }

    /// Registers the waker of the current task.
    pub fn listen(&self, cx: &Context<'_>) {
        self.flag.listener.register(cx.waker());
    }

    /// Returns `true` if the future has been woken since it was last polled.
    pub fn is_notified(&self) -> bool {
        self.flag.state.load(Ordering::Acquire) == NOTIFIED
    }

    /// Polls `body` once. Use [`PollLoop::is_notified`] to check whether it has been woken since.
    pub fn poll_once<T>(&self, cx: &Context<'_>, body: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.listen(cx);
        self.flag.state.swap(IDLE, Ordering::AcqRel);
        body(&mut Context::from_waker(&self.waker))
    }

    /// Polls `body` until it stops waking itself or has to yield to other tasks.
    ///
    /// This respects the current task's cooperative scheduling budget.
    pub fn poll<T>(&self, cx: &mut Context<'_>, mut body: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.listen(cx);
        let state = &self.flag.state;
        state.swap(POLLING, Ordering::AcqRel);
        let mut started_at = None;
        // A task that wakes itself goes to the back of the run queue, and later wakeups do not move it forward. By the
        // time we are polled again, the other tasks have therefore had a chance to run.
        self.turn.complete();
        for turns in 1..=MAX_POLLS {
            // This swap synchronizes with the wakeups that it clears, so `body` observes everything that happened
            // before them.
            state.swap(POLLING, Ordering::AcqRel);
            if let Poll::Ready(ended) = body(&mut Context::from_waker(&self.waker)) {
                return Poll::Ready(ended);
            }
            // If the state is still `POLLING`, nothing woke the future during the poll, so there is no need to poll
            // again.
            if state.compare_exchange(POLLING, IDLE, Ordering::AcqRel, Ordering::Acquire).is_ok() {
                if self.turn.is_awaited() {
                    break;
                }
                return Poll::Pending;
            }
            // The clock is read lazily, so a future that needs only one poll never pays for it.
            let too_long = started_at.get_or_insert_with(Instant::now).elapsed() >= MAX_TIME;
            if too_long || !coop::has_budget_remaining() || (turns >= MAX_POLLS_BEFORE_YIELD && self.turn.is_awaited())
            {
                break;
            }
        }
        // There is still work to do, so reschedule the task behind the others.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Drives a future to completion using this loop.
    pub async fn around<F: Future>(self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| self.poll(cx, |cx| future.as_mut().poll(cx))).await
    }
}

/// Specifies where a stream is polled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StreamPlacement {
    #[default]
    OwnTask,
    /// The stream is polled together with its connection, so it must not do CPU-intensive work.
    WithConnection,
    /// The stream is polled once on the connection's task, while the connection is parked in a
    /// [`Standby`](super::Standby). If the stream is still pending, it is spawned onto its own task.
    Inline,
}

/// A hyper executor that runs each stream according to its [`StreamPlacement`]. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct StreamExecutor(Arc<ExecutorState>);

#[derive(Default)]
struct ExecutorState {
    /// Placement used for streams that do not request one.
    default_place: StreamPlacement,
    streams: Mutex<PendingStreams>,
    /// Relocation state, if the connection started on the control threads.
    relocation: Option<Arc<Relocation>>,
    turn: YieldOnce,
}

debug_fields!(ExecutorState { default_place });

/// Streams and placement requests that have not been processed yet.
#[derive(Default)]
struct PendingStreams {
    /// Placement for the next stream that hyper starts.
    next: Option<StreamPlacement>,
    /// Placement requested by the stream that is currently being polled with the connection.
    requested: Option<StreamPlacement>,
    started: Vec<BoxFuture<'static, ()>>,
    inline: VecDeque<BoxFuture<'static, ()>>,
    /// Whether an inline stream is still blocking a task that previously drove this connection. If so, other streams
    /// might block too.
    is_blocked: bool,
}

impl StreamExecutor {
    /// Creates an executor that polls all streams together with their connection.
    pub fn attached() -> Self {
        Self(Arc::new(ExecutorState { default_place: StreamPlacement::WithConnection, ..ExecutorState::default() }))
    }

    /// Creates an executor whose streams move to the worker threads along with their connection.
    pub fn following(relocation: Option<Arc<Relocation>>) -> Self {
        Self(Arc::new(ExecutorState { relocation, ..ExecutorState::default() }))
    }

    /// Moves the connection to the worker threads before its next stream starts, if it has not moved already.
    pub fn leave_control(&self) {
        if let Some(relocation) = &self.0.relocation {
            relocation.request();
        }
    }

    /// Returns the handle that the connection uses to yield before flushing writes.
    pub fn turn(&self) -> &YieldOnce {
        &self.0.turn
    }

    fn destination(&self) -> Option<&Threads> {
        self.0.relocation.as_ref()?.destination()
    }

    /// Sets the placement of the next stream.
    ///
    /// This relies on hyper starting each stream immediately after calling the connection's service for it.
    pub fn place_next(&self, place: StreamPlacement) {
        self.0.streams.lock().next = Some(place);
    }

    /// Moves the calling stream to `place`.
    ///
    /// This must only be called from a stream that is being polled together with its connection.
    pub(crate) async fn move_to(self, place: StreamPlacement) {
        let mut requested = Some(place);
        // No waker is registered, because the stream is always polled after it has been moved.
        poll_fn(|_| match requested.take() {
            Some(place) => {
                self.0.streams.lock().requested = Some(place);
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }

    pub(super) fn has_inline(&self) -> bool {
        !self.0.streams.lock().inline.is_empty()
    }

    /// Records whether a stream is blocking a task that previously drove this connection. Inlining is disabled until
    /// that task is unblocked.
    pub(super) fn set_blocked(&self, is_blocked: bool) {
        self.0.streams.lock().is_blocked = is_blocked;
    }

    /// Polls up to [`BATCH_SIZE`] inline streams, and wakes the connection if more may be queued.
    pub(super) fn poll_inline(&self, connection: &Context<'_>) {
        for _ in 0..BATCH_SIZE {
            let mut streams = self.0.streams.lock();
            let Some(mut stream) = streams.inline.pop_front() else { return };
            let is_blocked = streams.is_blocked;
            // Release the lock before polling, because the stream may use the executor itself.
            drop(streams);
            if is_blocked {
                self.spawn(stream);
                continue;
            }
            // A no-op waker is sufficient, because a pending stream is spawned and polled again with the new task's
            // waker.
            match stream.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(()) => self.0.turn.skip_once(),
                Poll::Pending => self.spawn(stream),
            }
        }
        connection.waker().wake_by_ref();
    }

    /// Starts a stream, or other work belonging to the connection, with the given placement.
    pub fn put(&self, stream: impl Future<Output = ()> + Send + 'static, place: StreamPlacement) {
        match place {
            StreamPlacement::OwnTask => self.spawn(stream),
            StreamPlacement::WithConnection => self.0.streams.lock().started.push(Box::pin(stream)),
            StreamPlacement::Inline => self.0.streams.lock().inline.push_back(Box::pin(stream)),
        }
    }

    fn spawn(&self, stream: impl Future<Output = ()> + Send + 'static) {
        match self.destination() {
            Some(workers) => workers.enter(|| TokioExecutor::new().execute(stream)),
            None => TokioExecutor::new().execute(stream),
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let place = self.0.streams.lock().next.take().unwrap_or(self.0.default_place);
        self.put(ResettableStream::new(stream), place);
    }
}

/// A stream that is polled together with its connection until it requests a different placement.
struct AttachedStream {
    streams: StreamExecutor,
    stream: Option<BoxFuture<'static, ()>>,
}

impl Future for AttachedStream {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(()) };
        let polled = stream.as_mut().poll(cx);
        // The streams of a connection are polled sequentially, so any pending request must have come from this stream.
        let requested = self.streams.0.streams.lock().requested.take();
        if polled.is_pending()
            && let Some(place) = requested
            && let Some(stream) = self.stream.take()
        {
            self.streams.put(stream, place);
            return Poll::Ready(());
        }
        polled
    }
}

/// A future that drives a connection and its attached streams. Dropping it drops all of them.
pub struct ConnectionTask<C: Future> {
    /// The connection, which is dropped as soon as it completes so that its streams notice.
    connection: Option<Pin<Box<C>>>,
    streams: StreamExecutor,
    running: FuturesUnordered<AttachedStream>,
    ended: Option<C::Output>,
}

// Everything that needs to be pinned is boxed.
impl<C: Future> Unpin for ConnectionTask<C> {}

impl<C: Future> ConnectionTask<C> {
    pub fn new(connection: C, streams: StreamExecutor) -> Self {
        Self { connection: Some(Box::pin(connection)), streams, running: FuturesUnordered::new(), ended: None }
    }

    /// Returns the connection, or `None` if it has completed.
    pub fn connection(&mut self) -> Option<Pin<&mut C>> {
        self.connection.as_mut().map(Pin::as_mut)
    }

    /// Polls streams until none are ready or [`BATCH_SIZE`] of them have completed. Returns `true` in the latter case.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> bool {
        for _ in 0..BATCH_SIZE {
            if self.running.poll_next_unpin(cx) != Poll::Ready(Some(())) {
                return false;
            }
        }
        true
    }
}

impl<C: Future> Drop for ConnectionTask<C> {
    fn drop(&mut self) {
        // A queued stream may hold a reference to its executor, so drain the queues to break the cycle.
        let unplaced = mem::take(&mut *self.streams.0.streams.lock());
        drop(unplaced);
    }
}

impl<C: Future> Future for ConnectionTask<C> {
    type Output = C::Output;

    /// Resolves once the connection and all of its streams have completed.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let this = &mut *self;
        loop {
            // Poll the connection first, since it may have stream output waiting to be sent.
            if let Some(connection) = &mut this.connection
                && let Poll::Ready(ended) = connection.as_mut().poll(cx)
            {
                this.connection = None;
                this.ended = Some(ended);
            }
            // The connection is being relocated and will next be polled on the worker threads.
            if this.streams.destination().is_some() {
                return Poll::Pending;
            }
            for stream in this.streams.0.streams.lock().started.drain(..) {
                this.running.push(AttachedStream { streams: this.streams.clone(), stream: Some(stream) });
            }
            if this.poll_batch(cx) {
                // The batch is full. Stop here so that the next poll lets the connection flush the responses.
                cx.waker().wake_by_ref();
                break;
            }
            // Polling a stream can start new ones, which need their first poll before we return.
            if this.streams.0.streams.lock().started.is_empty() {
                break;
            }
        }
        match this.ended.take() {
            Some(ended) if this.running.is_empty() => Poll::Ready(ended),
            ended => {
                this.ended = ended;
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::atomic::AtomicUsize};

    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    /// A waker that counts how many times it is woken.
    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn task() -> (Arc<WakeCount>, Waker) {
        let woken = Arc::new(WakeCount::default());
        (Arc::clone(&woken), Waker::from(woken))
    }

    #[test]
    fn self_waking_future_is_repolled_without_waking_task() {
        let (woken, waker) = task();
        let poll_loop = PollLoop::new();
        let mut polls = 0;
        let polled = poll_loop.poll(&mut Context::from_waker(&waker), |cx| {
            polls += 1;
            if polls < 3 {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        });
        assert!(polled.is_pending());
        assert_eq!((polls, woken.0.load(Ordering::Relaxed)), (3, 0));
    }

    #[test]
    fn endlessly_self_waking_future_yields_to_other_tasks() {
        let (woken, waker) = task();
        let poll_loop = PollLoop::new();
        let polled = poll_loop.poll(&mut Context::from_waker(&waker), |cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert!(polled.is_pending());
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn wakes_between_two_polls_wake_the_task_once() {
        let (woken, waker) = task();
        let poll_loop = PollLoop::new();
        let mut inner = None;
        let cx = &mut Context::from_waker(&waker);
        let mut poll = |inner: &mut Option<Waker>| {
            let polled = poll_loop.poll(cx, |cx| {
                *inner = Some(cx.waker().clone());
                Poll::<()>::Pending
            });
            assert!(polled.is_pending());
        };
        poll(&mut inner);
        assert!(!poll_loop.is_notified());
        for times in 1..3 {
            let inner_waker = inner.clone().unwrap();
            inner_waker.wake_by_ref();
            inner_waker.wake();
            assert!(poll_loop.is_notified());
            assert_eq!(woken.0.load(Ordering::Relaxed), times);
            poll(&mut inner);
        }
    }

    #[test]
    fn yield_to_other_tasks_ends_with_the_next_poll() {
        let (woken, waker) = task();
        let turn = YieldOnce::default();
        let poll_loop = PollLoop::with(turn.clone());
        let mut polls = 0;
        let mut poll = || {
            let polled = poll_loop.poll(&mut Context::from_waker(&waker), |cx| {
                polls += 1;
                if polls == 1 {
                    assert!(turn.wait(cx));
                }
                Poll::<()>::Pending
            });
            assert!(polled.is_pending());
            (turn.is_awaited(), woken.0.load(Ordering::Relaxed))
        };
        assert_eq!(poll(), (true, 1), "the task should be rescheduled");
        assert_eq!(poll(), (false, 1));
        turn.skip();
        assert!(!turn.wait(&Context::from_waker(Waker::noop())));
        assert!(!turn.is_awaited());
    }

    #[test]
    fn poll_once_reports_a_wake_without_repolling() {
        let (woken, waker) = task();
        let poll_loop = PollLoop::new();
        let mut polls = 0;
        let polled = poll_loop.poll_once(&Context::from_waker(&waker), |cx| {
            polls += 1;
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert!(polled.is_pending() && poll_loop.is_notified());
        assert_eq!((polls, woken.0.load(Ordering::Relaxed)), (1, 1));
    }

    #[test]
    fn streams_outlive_a_completed_but_not_a_dropped_connection() {
        let streams = StreamExecutor::attached();
        let (end, ended) = oneshot::channel::<i32>();
        let (over, is_over) = oneshot::channel::<()>();
        let (dropped, mut is_dropped) = oneshot::channel::<()>();
        let mut connection_task = ConnectionTask::new(ended, streams.clone());
        streams.execute(is_over.map(drop));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(connection_task.poll_unpin(&mut cx).is_pending());
        end.send(7).unwrap();
        assert!(connection_task.poll_unpin(&mut cx).is_pending(), "a stream should still be running");
        assert!(connection_task.connection().is_none());
        streams.execute(async move {
            let _dropped = dropped;
            pending().await
        });
        over.send(()).unwrap();
        assert!(connection_task.poll_unpin(&mut cx).is_pending());
        assert!(is_dropped.try_recv() == Err(oneshot::error::TryRecvError::Empty));
        drop(connection_task);
        assert!(is_dropped.try_recv() == Err(oneshot::error::TryRecvError::Closed));

        let mut connection_task = ConnectionTask::new(std::future::ready(7), StreamExecutor::attached());
        assert_eq!(connection_task.poll_unpin(&mut cx), Poll::Ready(7));
    }

    #[tokio::test]
    async fn detached_stream_continues_on_its_own_task() {
        let streams = StreamExecutor::attached();
        let [(first, is_first), (second, is_second), (third, mut is_third)] = [(); 3].map(|()| oneshot::channel());
        let leaving = streams.clone();
        streams.execute(async move {
            first.send(()).unwrap();
            leaving.move_to(StreamPlacement::OwnTask).await;
            second.send(()).unwrap();
        });
        let (end, ended) = oneshot::channel::<()>();
        streams.execute(async move {
            let _ = ended.await;
            third.send(()).unwrap();
        });
        let mut connection_task = ConnectionTask::new(std::future::ready(()), streams);
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(connection_task.poll_unpin(cx).is_pending());
        is_first.await.unwrap();
        is_second.await.unwrap();
        end.send(()).unwrap();
        tokio::task::yield_now().await;
        assert!(is_third.try_recv().is_err(), "the attached stream should not run until the connection is polled");
        assert!(connection_task.poll_unpin(cx).is_ready());
        is_third.await.unwrap();
    }

    #[tokio::test]
    async fn only_one_stream_stays_in_the_connection_task() {
        let streams = StreamExecutor::default();
        streams.place_next(StreamPlacement::WithConnection);
        let [(first, is_first), (second, is_second)] = [oneshot::channel(), oneshot::channel()];
        streams.execute(async move { first.send(()).unwrap() });
        streams.execute(async move { second.send(()).unwrap() });
        is_second.await.unwrap();
        let mut is_first = pin!(is_first);
        assert!(is_first.as_mut().now_or_never().is_none());
        let mut connection_task = ConnectionTask::new(std::future::ready(()), streams);
        assert!(connection_task.poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready());
        is_first.await.unwrap();
    }
}
