//! Runs a connection and its streams in one task.
//!
//! hyper makes a task of each stream. If one stream carries nearly all that a connection does, each message between the
//! two tasks would pass through the scheduler, which wakes another thread to share the work. That is twice the work, on
//! two cores. Here, the connection and its streams are polled in turns, until none of them has anything to do.
//!
//! ```text
//! scheduler ─▶ PollLoop ─▶ ConnectionTask ─┬─▶ connection
//!                 ▲                        └─▶ streams
//!                 └── woken by one of them while they are polled: polls once more, at once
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
use parking_lot::Mutex;
use tokio::{task::coop, time::Instant};

use super::{Relocation, stream_end::EndableStream};
use crate::machine::Threads;

/// Maximum number of polls of a future that wakes itself, before other tasks have their turn.
const MAX_TURNS: usize = 64;
/// Maximum time for which a future that wakes itself is polled, before other tasks have their turn.
const MAX_TIME: Duration = Duration::from_micros(500);
/// Maximum number of polls of a future that itself waits for other tasks to have their turn.
const TURNS_AWAITING: usize = 4;
/// Once this many streams have ended, their answers go out. So the client has something to do while the others run.
const SLICE: usize = 32;

/// Polls a future again at once if it was woken while it was polled, without the scheduler.
pub(crate) struct PollLoop {
    bell: Arc<WakeFlag>,
    waker: Waker,
    turn: YieldOnce,
}

/// A turn of other tasks, for which a future inside a [`PollLoop`] can wait. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct YieldOnce(Arc<YieldState>);

#[derive(Debug, Default)]
struct YieldState {
    none: AtomicBool,
    /// Whether the next wait is left out.
    is_in_a_hurry: AtomicBool,
    awaited: AtomicBool,
    waiter: AtomicWaker,
}

impl YieldOnce {
    /// Makes [`YieldOnce::wait`] return false from now on: there is nobody to wait for.
    pub(crate) fn skip(&self) {
        self.0.none.store(true, Ordering::Relaxed);
    }

    /// Makes the next [`YieldOnce::wait`] return false: no other task has a part in what is to be sent.
    pub(crate) fn hurry(&self) {
        self.0.is_in_a_hurry.store(true, Ordering::Relaxed);
    }

    /// Lets other tasks run before the calling future is polled again. Returns false if there is nobody to wait for.
    pub(crate) fn wait(&self, cx: &Context<'_>) -> bool {
        if self.0.none.load(Ordering::Relaxed) || self.0.is_in_a_hurry.swap(false, Ordering::Relaxed) {
            return false;
        }
        self.0.waiter.register(cx.waker());
        self.0.awaited.store(true, Ordering::Release);
        true
    }

    /// Whether other tasks have yet to have their turn.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.awaited.load(Ordering::Acquire)
    }

    fn has_come(&self) {
        if self.0.awaited.swap(false, Ordering::AcqRel) {
            self.0.waiter.wake();
        }
    }
}

/// A flag that stays set after a wake-up, even if the listening task is polled for another reason meanwhile.
#[derive(Default)]
struct WakeFlag {
    /// `QUIET`, `POLLED` or `RUNG`.
    state: AtomicU8,
    listener: AtomicWaker,
}

const QUIET: u8 = 0;
const POLLED: u8 = 1;
const RUNG: u8 = 2;

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(RUNG, Ordering::AcqRel) == QUIET {
            self.listener.wake();
        }
    }
}

impl PollLoop {
    pub(crate) fn new() -> Self {
        Self::with(YieldOnce::default())
    }

    /// Makes a loop for a future that waits for `turn`.
    pub(crate) fn with(turn: YieldOnce) -> Self {
        let bell = Arc::new(WakeFlag::default());
        Self { waker: Waker::from(Arc::clone(&bell)), bell, turn }
    }

    /// Registers the task that is to be woken.
    pub(crate) fn listen(&self, cx: &Context<'_>) {
        self.bell.listener.register(cx.waker());
    }

    /// Whether something has woken the future since its last poll.
    pub(crate) fn is_rung(&self) -> bool {
        self.bell.state.load(Ordering::Acquire) == RUNG
    }

    /// Polls once. [`PollLoop::is_rung`] tells whether something has woken the future since.
    pub(crate) fn poll_once<T>(&self, cx: &Context<'_>, body: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.listen(cx);
        self.bell.state.swap(QUIET, Ordering::AcqRel);
        body(&mut Context::from_waker(&self.waker))
    }

    /// Polls `body` until it stops waking itself, or until other tasks must have their turn. Uses the current task's
    /// cooperative budget.
    pub(crate) fn poll<T>(&self, cx: &mut Context<'_>, mut body: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.listen(cx);
        let state = &self.bell.state;
        state.swap(POLLED, Ordering::AcqRel);
        let mut began = None;
        // A task that wakes itself is queued behind the others, and further wake-ups do not move it up. So the others
        // have had their turn.
        self.turn.has_come();
        for turns in 1..=MAX_TURNS {
            // This swap synchronizes with the wake-ups that it clears, so `body` sees what happened before them.
            state.swap(POLLED, Ordering::AcqRel);
            if let Poll::Ready(ended) = body(&mut Context::from_waker(&self.waker)) {
                return Poll::Ready(ended);
            }
            if state.compare_exchange(POLLED, QUIET, Ordering::AcqRel, Ordering::Acquire).is_ok() {
                if self.turn.is_awaited() {
                    break;
                }
                return Poll::Pending;
            }
            let too_long = began.get_or_insert_with(Instant::now).elapsed() >= MAX_TIME;
            if too_long || !coop::has_budget_remaining() || (turns >= TURNS_AWAITING && self.turn.is_awaited()) {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Polls a future in this loop until it ends.
    pub(crate) async fn around<F: Future>(self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| self.poll(cx, |cx| future.as_mut().poll(cx))).await
    }
}

/// The places in which a stream can run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum StreamPlace {
    #[default]
    OwnTask,
    /// The stream is a part of its connection, so it must not compute.
    WithConnection,
    /// The task of the connection polls the stream once, while a [`Standby`](super::Standby) has the connection. A stream
    /// that then waits gets a task of its own.
    Aside,
}

/// The executor to which hyper gives its streams. Each gets one of the [`StreamPlace`]s. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamExecutor(Arc<Executor>);

#[derive(Default)]
struct Executor {
    /// The place of a stream for which nobody asks.
    usual: StreamPlace,
    streams: Mutex<Streams>,
    /// The place of a connection that begins on the control threads.
    relocation: Option<Arc<Relocation>>,
    turn: YieldOnce,
}

debug_fields!(Executor { usual });

/// The streams that are on their way to a place.
#[derive(Default)]
struct Streams {
    /// The place of the stream that hyper begins next.
    next: Option<StreamPlace>,
    /// The place that the stream asks for which is polled with its connection now.
    asked: Option<StreamPlace>,
    started: Vec<BoxFuture<'static, ()>>,
    aside: VecDeque<BoxFuture<'static, ()>>,
    /// Whether a stream has held up the connection, and has yet to return. The next one might do the same.
    is_held: bool,
}

impl StreamExecutor {
    /// Makes an executor whose streams all stay with their connection.
    pub(crate) fn staying() -> Self {
        Self(Arc::new(Executor { usual: StreamPlace::WithConnection, ..Executor::default() }))
    }

    /// Makes an executor whose streams follow their connection to the workers.
    pub(crate) fn following(relocation: Option<Arc<Relocation>>) -> Self {
        Self(Arc::new(Executor { relocation, ..Executor::default() }))
    }

    /// Moves the connection to the workers before its next stream begins, unless it is there already.
    pub(crate) fn leave_control(&self) {
        if let Some(relocation) = &self.0.relocation {
            relocation.request();
        }
    }

    /// Returns the turn that the connection's writes wait for.
    pub(crate) fn turn(&self) -> &YieldOnce {
        &self.0.turn
    }

    fn destination(&self) -> Option<&Threads> {
        self.0.relocation.as_ref()?.destination()
    }

    /// Chooses the place of the next stream. hyper starts a stream right after it calls the connection's service for it.
    pub(crate) fn place_next(&self, place: StreamPlace) {
        self.0.streams.lock().next = Some(place);
    }

    /// Moves the calling stream away from its connection. Only a stream that is with its connection may call it.
    pub(crate) async fn move_to(self, place: StreamPlace) {
        let mut asked = Some(place);
        // Each new place polls the stream, so nobody has to wake it.
        poll_fn(|_| match asked.take() {
            Some(place) => {
                self.0.streams.lock().asked = Some(place);
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }

    pub(super) fn has_aside(&self) -> bool {
        !self.0.streams.lock().aside.is_empty()
    }

    /// Notes that a stream holds a former task of the connection, or does so no longer. Meanwhile no stream runs aside.
    pub(super) fn set_held(&self, is_held: bool) {
        self.0.streams.lock().is_held = is_held;
    }

    /// Polls a [`SLICE`] of the streams that are aside. Wakes the connection if there may be more.
    pub(super) fn run_aside(&self, connection: &Context<'_>) {
        for _ in 0..SLICE {
            let mut streams = self.0.streams.lock();
            let Some(mut stream) = streams.aside.pop_front() else { return };
            let is_held = streams.is_held;
            drop(streams);
            if is_held {
                self.spawn(stream);
                continue;
            }
            // A task polls its stream again at once, with a waker of its own.
            match stream.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(()) => self.0.turn.hurry(),
                Poll::Pending => self.spawn(stream),
            }
        }
        connection.waker().wake_by_ref();
    }

    /// Begins a stream, or other work of the connection.
    pub(crate) fn put(&self, stream: impl Future<Output = ()> + Send + 'static, place: StreamPlace) {
        match place {
            StreamPlace::OwnTask => self.spawn(stream),
            StreamPlace::WithConnection => self.0.streams.lock().started.push(Box::pin(stream)),
            StreamPlace::Aside => self.0.streams.lock().aside.push_back(Box::pin(stream)),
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
        let place = self.0.streams.lock().next.take().unwrap_or(self.0.usual);
        self.put(EndableStream::new(stream), place);
    }
}

/// A stream that is with its connection, until it asks for another place.
struct InlineStream {
    streams: StreamExecutor,
    stream: Option<BoxFuture<'static, ()>>,
}

impl Future for InlineStream {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(()) };
        let polled = stream.as_mut().poll(cx);
        // Streams of a connection are polled one after the other, so this stream has asked.
        let asked = self.streams.0.streams.lock().asked.take();
        if polled.is_pending()
            && let Some(place) = asked
            && let Some(stream) = self.stream.take()
        {
            self.streams.put(stream, place);
            return Poll::Ready(());
        }
        polled
    }
}

/// A connection, and the streams that stay with it. Dropping it drops them.
pub(crate) struct ConnectionTask<C: Future> {
    /// The connection, until it ends. Its streams notice when it is dropped.
    connection: Option<Pin<Box<C>>>,
    streams: StreamExecutor,
    running: FuturesUnordered<InlineStream>,
    ended: Option<C::Output>,
}

// All pinned values are in boxes.
impl<C: Future> Unpin for ConnectionTask<C> {}

impl<C: Future> ConnectionTask<C> {
    pub(crate) fn new(connection: C, streams: StreamExecutor) -> Self {
        Self { connection: Some(Box::pin(connection)), streams, running: FuturesUnordered::new(), ended: None }
    }

    /// Returns the connection, unless it has ended.
    pub(crate) fn connection(&mut self) -> Option<Pin<&mut C>> {
        self.connection.as_mut().map(Pin::as_mut)
    }

    /// Polls the streams until none is ready, or a [`SLICE`] of them has ended. Returns whether a whole slice has.
    fn poll_slice(&mut self, cx: &mut Context<'_>) -> bool {
        for _ in 0..SLICE {
            if self.running.poll_next_unpin(cx) != Poll::Ready(Some(())) {
                return false;
            }
        }
        true
    }
}

impl<C: Future> Drop for ConnectionTask<C> {
    fn drop(&mut self) {
        // A stream may hold its executor, and would keep itself alive.
        let unplaced = mem::take(&mut *self.streams.0.streams.lock());
        drop(unplaced);
    }
}

impl<C: Future> Future for ConnectionTask<C> {
    type Output = C::Output;

    /// Completes once the connection and its streams have ended.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let this = &mut *self;
        loop {
            // The connection comes first, because the output of its streams waits there to be sent.
            if let Some(connection) = &mut this.connection
                && let Poll::Ready(ended) = connection.as_mut().poll(cx)
            {
                this.connection = None;
                this.ended = Some(ended);
            }
            // The workers poll the connection next.
            if this.streams.destination().is_some() {
                return Poll::Pending;
            }
            for stream in this.streams.0.streams.lock().started.drain(..) {
                this.running.push(InlineStream { streams: this.streams.clone(), stream: Some(stream) });
            }
            if this.poll_slice(cx) {
                cx.waker().wake_by_ref();
                break;
            }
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
pub(crate) mod tests {
    use std::{future::pending, sync::atomic::AtomicUsize};

    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    /// Counts how often a task is woken.
    #[derive(Default)]
    pub(crate) struct WakeCount(pub(crate) AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn task() -> (Arc<WakeCount>, Waker) {
        let woken = Arc::new(WakeCount::default());
        (Arc::clone(&woken), Waker::from(woken))
    }

    #[test]
    fn self_waking_future_is_repolled_without_waking_task() {
        let (woken, waker) = task();
        let inward = PollLoop::new();
        let mut polls = 0;
        let polled = inward.poll(&mut Context::from_waker(&waker), |cx| {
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
        let inward = PollLoop::new();
        let polled = inward.poll(&mut Context::from_waker(&waker), |cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert!(polled.is_pending());
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn wakes_between_two_polls_wake_the_task_once() {
        let (woken, waker) = task();
        let inward = PollLoop::new();
        let mut inner = None;
        let cx = &mut Context::from_waker(&waker);
        let mut poll = |inner: &mut Option<Waker>| {
            let polled = inward.poll(cx, |cx| {
                *inner = Some(cx.waker().clone());
                Poll::<()>::Pending
            });
            assert!(polled.is_pending());
        };
        poll(&mut inner);
        assert!(!inward.is_rung());
        for times in 1..3 {
            let inner_waker = inner.clone().unwrap();
            inner_waker.wake_by_ref();
            inner_waker.wake();
            assert!(inward.is_rung());
            assert_eq!(woken.0.load(Ordering::Relaxed), times);
            poll(&mut inner);
        }
    }

    #[test]
    fn yield_to_other_tasks_ends_with_the_next_poll() {
        let (woken, waker) = task();
        let turn = YieldOnce::default();
        let inward = PollLoop::with(turn.clone());
        let mut polls = 0;
        let mut poll = || {
            let polled = inward.poll(&mut Context::from_waker(&waker), |cx| {
                polls += 1;
                if polls == 1 {
                    assert!(turn.wait(cx));
                }
                Poll::<()>::Pending
            });
            assert!(polled.is_pending());
            (turn.is_awaited(), woken.0.load(Ordering::Relaxed))
        };
        assert_eq!(poll(), (true, 1), "it is in line again");
        assert_eq!(poll(), (false, 1));
        turn.skip();
        assert!(!turn.wait(&Context::from_waker(Waker::noop())));
        assert!(!turn.is_awaited());
    }

    #[test]
    fn poll_once_reports_a_wake_without_repolling() {
        let (woken, waker) = task();
        let inward = PollLoop::new();
        let mut polls = 0;
        let polled = inward.poll_once(&Context::from_waker(&waker), |cx| {
            polls += 1;
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert!(polled.is_pending() && inward.is_rung());
        assert_eq!((polls, woken.0.load(Ordering::Relaxed)), (1, 1));
    }

    #[test]
    fn streams_outlive_an_ended_but_not_a_dropped_connection() {
        let streams = StreamExecutor::staying();
        let (end, ended) = oneshot::channel::<i32>();
        let (over, is_over) = oneshot::channel::<()>();
        let (dropped, mut is_dropped) = oneshot::channel::<()>();
        let mut together = ConnectionTask::new(ended, streams.clone());
        streams.execute(is_over.map(drop));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(together.poll_unpin(&mut cx).is_pending());
        end.send(7).unwrap();
        assert!(together.poll_unpin(&mut cx).is_pending(), "one of its streams goes on");
        assert!(together.connection().is_none());
        streams.execute(async move {
            let _dropped = dropped;
            pending().await
        });
        over.send(()).unwrap();
        assert!(together.poll_unpin(&mut cx).is_pending());
        assert!(is_dropped.try_recv() == Err(oneshot::error::TryRecvError::Empty));
        drop(together);
        assert!(is_dropped.try_recv() == Err(oneshot::error::TryRecvError::Closed));

        let mut together = ConnectionTask::new(std::future::ready(7), StreamExecutor::staying());
        assert_eq!(together.poll_unpin(&mut cx), Poll::Ready(7));
    }

    #[tokio::test]
    async fn leaving_stream_continues_in_its_own_task() {
        let streams = StreamExecutor::staying();
        let [(first, is_first), (second, is_second), (third, mut is_third)] = [(); 3].map(|()| oneshot::channel());
        let leaving = streams.clone();
        streams.execute(async move {
            first.send(()).unwrap();
            leaving.move_to(StreamPlace::OwnTask).await;
            second.send(()).unwrap();
        });
        let (end, ended) = oneshot::channel::<()>();
        streams.execute(async move {
            let _ = ended.await;
            third.send(()).unwrap();
        });
        let mut together = ConnectionTask::new(std::future::ready(()), streams);
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(together.poll_unpin(cx).is_pending());
        is_first.await.unwrap();
        is_second.await.unwrap();
        end.send(()).unwrap();
        tokio::task::yield_now().await;
        assert!(is_third.try_recv().is_err(), "nobody has polled the connection");
        assert!(together.poll_unpin(cx).is_ready());
        is_third.await.unwrap();
    }

    #[tokio::test]
    async fn only_one_stream_stays_in_the_connection_task() {
        let streams = StreamExecutor::default();
        streams.place_next(StreamPlace::WithConnection);
        let [(first, is_first), (second, is_second)] = [oneshot::channel(), oneshot::channel()];
        streams.execute(async move { first.send(()).unwrap() });
        streams.execute(async move { second.send(()).unwrap() });
        is_second.await.unwrap();
        let mut is_first = pin!(is_first);
        assert!(is_first.as_mut().now_or_never().is_none());
        let mut together = ConnectionTask::new(std::future::ready(()), streams);
        assert!(together.poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready());
        is_first.await.unwrap();
    }
}
