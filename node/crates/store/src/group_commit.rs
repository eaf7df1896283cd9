//! A group commit queue.
//!
//! Requests that arrive while a group is in flight are collected and sent together as the next group. See DeWitt et
//! al., "Implementation techniques for main memory database systems" (1984).
//!
//! If the database is far away, several groups can be [in flight](crate::pacing) at once.
//!
//! **Invariant:** a request is never sent again after it has completed or was cancelled. Together with the order of
//! batch positions, this guarantees that a later batch resolves the outcome of all earlier requests.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    task::Poll,
    time::Duration,
};

use futures_util::future::{MaybeDone, maybe_done};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{engine::StoreError, pacing::Pace};

/// Maximum number of requests in a group.
const MAX_REQUESTS: usize = 1024;
/// Size in bytes at which a group is considered full.
pub(crate) const MAX_BYTES: usize = 4 << 20;
/// Maximum delay between retries.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Minimum time to wait for an attempt, which can take several round trips if it has to open a connection.
const MIN_STALL_TIMEOUT: Duration = Duration::from_millis(2500);

/// The result of an attempt: either one result per request, or an error that applies to the whole group.
pub(crate) type GroupResults<A> = Result<Vec<Result<A, StoreError>>, StoreError>;

/// A queue that batches requests of type `Q` and returns responses of type `A`.
///
/// The queue has no capacity limit of its own. Every request has a waiting caller, so it is bounded by the limits on
/// concurrent calls.
#[derive(Debug)]
pub struct GroupQueue<Q, A> {
    waiting: Mutex<VecDeque<QueuedRequest<Q, A>>>,
    /// Whether a group should be sent as soon as possible. A request submitted with a linger time only sets this flag
    /// once that time has elapsed.
    is_due: AtomicBool,
    became_due: Notify,
    outage: Mutex<Option<Outage>>,
    /// Time since which attempts have been in flight without any of them completing.
    pending_since: Mutex<Option<Instant>>,
    /// Maximum time to keep retrying while a row is locked or the store is unavailable. Once an outage lasts longer
    /// than this, requests fail after a single attempt.
    retry_timeout: Duration,
}

#[derive(Debug)]
struct QueuedRequest<Q, A> {
    request: Q,
    bytes: usize,
    /// Whether an earlier attempt failed with an unknown outcome.
    is_in_doubt: bool,
    response: oneshot::Sender<Result<A, StoreError>>,
}

/// An ongoing outage, during which every request to the store has gone unanswered.
#[derive(Debug)]
struct Outage {
    since: Instant,
    error: String,
}

/// The groups that have left the queue but have not completed.
struct SentGroups<Q, A> {
    /// Groups that are waiting for the result of an attempt, oldest first.
    in_flight: VecDeque<Vec<QueuedRequest<Q, A>>>,
    /// Stack of groups to retry, one at a time, before taking new requests.
    retries: Vec<Vec<QueuedRequest<Q, A>>>,
    last_sent: Instant,
    retry_at: Instant,
}

impl<Q: Clone, A> GroupQueue<Q, A> {
    pub(crate) fn new(retry_timeout: Duration) -> Self {
        Self {
            waiting: Mutex::default(),
            is_due: AtomicBool::new(false),
            became_due: Notify::new(),
            outage: Mutex::default(),
            pending_since: Mutex::default(),
            retry_timeout,
        }
    }

    /// Submits a request of approximately `bytes` bytes and waits for its response.
    ///
    /// If the future is dropped, the request is excluded from all subsequent attempts.
    pub(crate) async fn submit(&self, request: Q, bytes: usize) -> Result<A, StoreError> {
        self.submit_with_linger(Duration::ZERO, request, bytes).await
    }

    /// Submits a request like [`GroupQueue::submit`], but waits up to `linger` to share a group with other requests.
    pub(crate) async fn submit_with_linger(&self, linger: Duration, request: Q, bytes: usize) -> Result<A, StoreError> {
        let started_at = Instant::now();
        loop {
            match self.submit_once(linger, request.clone(), bytes).await {
                // Back off outside the queue, so that other requests aren't held up.
                Err(StoreError::Locked(_)) if started_at.elapsed() < self.retry_timeout => {
                    sleep(retry_delay(started_at.elapsed())).await
                }
                result => return result,
            }
        }
    }

    async fn submit_once(&self, linger: Duration, request: Q, bytes: usize) -> Result<A, StoreError> {
        let (response, mut responded) = oneshot::channel();
        self.waiting.lock().push_back(QueuedRequest { request, bytes, is_in_doubt: false, response });
        let early = if linger.is_zero() { None } else { timeout(linger, &mut responded).await.ok() };
        let response = match early {
            Some(response) => response,
            None => {
                self.is_due.store(true, SeqCst);
                self.became_due.notify_one();
                responded.await
            }
        };
        response.unwrap_or_else(|_| Err(StoreError::Unavailable("node is shutting down".to_owned())))
    }

    /// Returns the last error if attempts have been failing for at least `duration`, or if the store is stalled.
    pub(crate) fn outage(&self, duration: Duration) -> Option<String> {
        if let Some(outage) = &*self.outage.lock() {
            return (outage.since.elapsed() >= duration).then(|| outage.error.clone());
        }
        // Don't wait for the attempt to time out, so that the cluster has time to react before callers give up.
        let limit = self.stall_timeout() * 2 / 5;
        let is_stalled = self.pending_since.lock().is_some_and(|since| since.elapsed() >= limit);
        is_stalled.then(|| format!("no response for more than {limit:?}"))
    }

    /// Returns the error of the last attempt, or a timeout if that attempt succeeded.
    fn last_error(&self) -> String {
        match &*self.outage.lock() {
            Some(outage) => outage.error.clone(),
            None => StoreError::timed_out(self.retry_timeout).to_string(),
        }
    }

    /// Returns `true` if the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.outage.lock().is_some()
    }

    /// Returns `true` if the outage has lasted so long that requests are no longer retried.
    pub(crate) fn has_given_up(&self) -> bool {
        self.outage.lock().as_ref().is_some_and(|outage| outage.since.elapsed() >= self.retry_timeout)
    }

    pub(crate) fn end_outage(&self) {
        *self.outage.lock() = None;
    }

    fn stall_timeout(&self) -> Duration {
        self.retry_timeout.max(MIN_STALL_TIMEOUT)
    }

    /// Sends groups at the given pace. Never returns.
    pub async fn serve<F>(&self, pace: impl Fn() -> Pace, attempt: impl Fn(Vec<Q>) -> F)
    where
        F: Future<Output = GroupResults<A>>,
    {
        let now = Instant::now();
        let mut sent = SentGroups { in_flight: VecDeque::new(), retries: Vec::new(), last_sent: now, retry_at: now };
        let mut attempts = VecDeque::new();
        loop {
            tokio::select! {
                biased;
                result = oldest(&mut attempts) => self.finish(&mut sent, result),
                since = self.stalled() => {
                    // Keep the error of an earlier attempt, so that the reported cause doesn't keep changing.
                    let error = self.last_error();
                    self.record_outage(since, &error);
                    self.give_up(&mut sent, &error);
                }
                mut group = self.next_to_send(&mut sent, pace()) => {
                    // Drop requests whose callers have gone away. Retrying a cancelled write could apply it after a
                    // later batch was assumed to have resolved it.
                    group.retain(|queued| !queued.response.is_closed());
                    if !group.is_empty() {
                        let requests = group.iter().map(|queued| queued.request.clone()).collect();
                        attempts.push_back(Box::pin(maybe_done(attempt(requests))));
                        sent.in_flight.push_back(group);
                        sent.last_sent = Instant::now();
                        self.pending_since.lock().get_or_insert(sent.last_sent);
                    }
                }
            }
        }
    }

    /// Waits until another group may be sent, and returns it. This method is cancel safe.
    async fn next_to_send(&self, sent: &mut SentGroups<Q, A>, pace: Pace) -> Vec<QueuedRequest<Q, A>> {
        if sent.in_flight.is_empty() {
            if !sent.retries.is_empty() && sent.retry_at > Instant::now() {
                sleep_until(sent.retry_at).await;
            }
        } else if sent.in_flight.len() < pace.depth && sent.retries.is_empty() && !self.is_failing() {
            // Even a sleep that has already expired would wait for the timer's next tick.
            if !pace.spacing.is_zero() {
                sleep_until(sent.last_sent + pace.spacing).await;
            }
        } else {
            std::future::pending::<()>().await;
        }
        match sent.retries.pop() {
            Some(group) => group,
            None => self.next_group().await,
        }
    }

    /// Completes if an attempt is pending although the store hasn't responded for longer than callers should wait.
    /// Returns the time at which the silence began.
    async fn stalled(&self) -> Instant {
        let Some(pending_since) = *self.pending_since.lock() else { return std::future::pending().await };
        let since = self.outage.lock().as_ref().map_or(pending_since, |outage| outage.since);
        // Even late in an outage, give the attempt a chance to succeed.
        sleep_until((since + self.stall_timeout()).max(Instant::now() + self.stall_timeout() / 5)).await;
        since
    }

    /// Handles the result of the oldest attempt in flight.
    fn finish(&self, sent: &mut SentGroups<Q, A>, result: GroupResults<A>) {
        let mut group = sent.in_flight.pop_front().expect("every attempt has a group");
        let now = Instant::now();
        let pending_since = (!sent.in_flight.is_empty()).then_some(now);
        let started_at = std::mem::replace(&mut *self.pending_since.lock(), pending_since).unwrap_or(now);
        match result {
            Ok(results) => {
                self.end_outage();
                for (queued, result) in group.into_iter().zip(results) {
                    queued.end(result);
                }
            }
            Err(StoreError::Unavailable(error)) => {
                let duration = self.record_outage(started_at, &error);
                for queued in &mut group {
                    queued.is_in_doubt = true;
                }
                sent.retries.push(group);
                sent.retry_at = now + retry_delay(duration);
                if duration >= self.retry_timeout {
                    self.give_up(sent, &error);
                }
            }
            // A single request may be at fault. Bisect the group so that it doesn't fail the others.
            Err(_) if group.len() > 1 => {
                // The stack is LIFO, so push the second half first.
                sent.retries.push(group.split_off(group.len() / 2));
                sent.retries.push(group);
            }
            Err(rejection) => {
                // The store did respond, so any outage is over.
                self.end_outage();
                fail(group, &rejection);
            }
        }
    }

    /// Fails every request. Attempts in flight continue, and end the outage if they succeed.
    fn give_up(&self, sent: &mut SentGroups<Q, A>, error: &str) {
        let error = StoreError::Unavailable(error.to_owned());
        for group in sent.in_flight.iter_mut().map(std::mem::take).chain(sent.retries.drain(..)) {
            fail(group, &error);
        }
        let waiting = std::mem::take(&mut *self.waiting.lock());
        fail(waiting.into(), &error);
    }

    async fn next_group(&self) -> Vec<QueuedRequest<Q, A>> {
        while !self.is_due.swap(false, SeqCst) {
            self.became_due.notified().await;
        }
        let mut waiting = self.waiting.lock();
        let mut group = Vec::new();
        let mut bytes = 0;
        while group.len() < MAX_REQUESTS
            && bytes < MAX_BYTES
            && let Some(queued) = waiting.pop_front()
        {
            bytes += queued.bytes;
            group.push(queued);
        }
        // If the group is full, the remaining requests still need to be sent.
        self.is_due.fetch_or(!waiting.is_empty(), SeqCst);
        group
    }

    /// Records an attempt that received no response, and returns the duration of the outage so far.
    fn record_outage(&self, started_at: Instant, error: &str) -> Duration {
        let mut outage = self.outage.lock();
        let since = outage.as_ref().map_or(started_at, |outage| outage.since);
        *outage = Some(Outage { since, error: error.to_owned() });
        since.elapsed()
    }
}

impl<Q, A> QueuedRequest<Q, A> {
    fn end(self, result: Result<A, StoreError>) {
        let result = match result {
            // This attempt had no effect, but an earlier one might have, so the overall outcome is unknown.
            Err(StoreError::Rejected(error) | StoreError::Locked(error)) if self.is_in_doubt => {
                Err(StoreError::Unavailable(error))
            }
            result => result,
        };
        // The caller may have been cancelled.
        let _ = self.response.send(result);
    }
}

/// Returns the retry delay for a request that has been failing for `duration`.
fn retry_delay(duration: Duration) -> Duration {
    MAX_RETRY_DELAY.min(duration / 2)
}

/// Drives all attempts until the oldest one completes, and removes it. This function is cancel safe.
///
/// `FuturesOrdered` does the same, but wakes its own task after it has polled every future. tokio then wakes another
/// worker thread, which costs a lone write a system call and two context switches.
async fn oldest<F: Future>(attempts: &mut VecDeque<Pin<Box<MaybeDone<F>>>>) -> F::Output {
    poll_fn(|cx| {
        for attempt in attempts.iter_mut() {
            let _ = attempt.as_mut().poll(cx);
        }
        let Some(output) = attempts.front_mut().and_then(|it| it.as_mut().take_output()) else { return Poll::Pending };
        attempts.pop_front();
        Poll::Ready(output)
    })
    .await
}

fn fail<Q, A>(group: Vec<QueuedRequest<Q, A>>, error: &StoreError) {
    for queued in group {
        queued.end(Err(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(5);

    /// Serves a queue until `work` completes and returns the groups that were sent. Each attempt takes 1 ms.
    async fn sent(
        inject_error: impl Fn(&[u8], usize) -> Option<StoreError>,
        work: impl AsyncFnOnce(&GroupQueue<u8, u8>),
    ) -> Vec<Vec<u8>> {
        let queue = GroupQueue::new(TEST_TIMEOUT);
        let groups = Mutex::new(Vec::new());
        let attempt = |group: Vec<u8>| {
            let error = inject_error(&group, groups.lock().len());
            groups.lock().push(group.clone());
            async move {
                sleep(Duration::from_millis(1)).await;
                error.map_or_else(|| Ok(group.into_iter().map(Ok).collect()), Err)
            }
        };
        tokio::select! {
            biased;
            () = work(&queue) => {}
            () = queue.serve(|| Pace::ONE_AT_A_TIME, attempt) => {}
        }
        groups.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_request_is_isolated_and_order_is_preserved() {
        let inject_error = |group: &[u8], _| group.contains(&2).then(|| StoreError::Rejected("bad".to_owned()));
        let groups = sent(inject_error, async |queue| {
            let results = join_all((1..=4).map(|request| queue.submit(request, 0))).await;
            assert_eq!(results, [Ok(1), Err(StoreError::Rejected("bad".to_owned())), Ok(3), Ok(4)]);
        });
        assert_eq!(groups.await, [&[1, 2, 3, 4][..], &[1, 2], &[1], &[2], &[3, 4]]);
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_request_joins_next_group_or_is_sent_after_delay() {
        let groups = sent(
            |_, _| None,
            async |queue| {
                let later = async {
                    sleep(TEST_TIMEOUT / 2).await;
                    queue.submit(2, 0).await
                };
                assert_eq!(tokio::join!(queue.submit_with_linger(TEST_TIMEOUT, 1, 0), later), (Ok(1), Ok(2)));
                assert_eq!(queue.submit_with_linger(TEST_TIMEOUT, 3, 0).await, Ok(3));
            },
        );
        assert_eq!(groups.await, [&[1, 2][..], &[3]]);
    }

    #[tokio::test(start_paused = true)]
    async fn rejection_after_lost_response_is_inconclusive() {
        let inject_error = |_: &[u8], attempt| match attempt {
            0 => Some(StoreError::Unavailable("cut".to_owned())),
            _ => Some(StoreError::Rejected("full".to_owned())),
        };
        sent(inject_error, async |queue| {
            assert_eq!(queue.submit(1, 0).await, Err(StoreError::Unavailable("full".to_owned())))
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_retried_until_outage_exceeds_timeout() {
        let unavailable = StoreError::Unavailable("down".to_owned());
        let groups = sent(
            |_, _| Some(unavailable.clone()),
            async |queue| {
                let started_at = Instant::now();
                let (cancelled, failed) =
                    tokio::join!(timeout(TEST_TIMEOUT / 2, queue.submit(1, 0)), queue.submit(2, 0));
                assert!(cancelled.is_err());
                assert_eq!(failed, Err(unavailable.clone()));
                assert!(started_at.elapsed() >= TEST_TIMEOUT);
                assert_eq!(queue.submit(3, 0).await, Err(unavailable.clone()));
            },
        );
        let groups = groups.await;
        assert_eq!(groups[0], [1, 2]);
        assert_eq!(groups[groups.len() - 2..], [[2], [3]]);
    }

    #[tokio::test(start_paused = true)]
    async fn groups_overlap_up_to_the_depth_and_keep_their_spacing() {
        let ms = Duration::from_millis;
        let queue = GroupQueue::new(TEST_TIMEOUT);
        let started_at = Instant::now();
        let groups = Mutex::new(Vec::new());
        let serving = queue.serve(
            || Pace { depth: 2, spacing: ms(5) },
            async |group: Vec<u64>| {
                groups.lock().push((started_at.elapsed().as_millis(), group.clone()));
                sleep(ms(20)).await;
                Ok(group.into_iter().map(Ok).collect())
            },
        );
        let requests = [0, 1, 3, 7, 15].map(async |at| {
            sleep(ms(at)).await;
            assert_eq!(queue.submit(at, 0).await, Ok(at));
        });
        tokio::select! {
            _ = join_all(requests) => {}
            () = serving => {}
        }
        assert_eq!(groups.into_inner(), [(0, vec![0]), (5, vec![1, 3]), (20, vec![7, 15])]);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_attempt_is_reported_early_and_fails_all_requests_at_the_timeout() {
        let queue = GroupQueue::<u8, u8>::new(TEST_TIMEOUT);
        let started_at = Instant::now();
        let later = async {
            sleep(TEST_TIMEOUT / 2).await;
            assert_eq!(queue.outage(TEST_TIMEOUT).as_deref(), Some("no response for more than 2s"));
            queue.submit(2, 0).await
        };
        let results = tokio::select! {
            results = async { tokio::join!(queue.submit(1, 0), later) } => results,
            () = queue.serve(|| Pace::ONE_AT_A_TIME, |_| std::future::pending()) => unreachable!(),
        };
        assert_eq!(results, (Err(StoreError::timed_out(TEST_TIMEOUT)), Err(StoreError::timed_out(TEST_TIMEOUT))));
        assert_eq!(started_at.elapsed(), TEST_TIMEOUT);
        assert!(queue.has_given_up());
    }
}
