//! A group commit queue.
//!
//! Requests that arrive while a group is in flight are collected and sent together as the next group. See DeWitt et
//! al., "Implementation techniques for main memory database systems" (1984).
//!
//! **Invariant:** the final attempt of a request is sent before any later request completes. This guarantees that a
//! later batch resolves the outcome of all earlier ones.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, timeout},
};

use super::engine::StoreError;

/// Maximum number of requests in a group.
const MAX_REQUESTS: usize = 1024;
/// Size in bytes at which a group is considered full.
const MAX_BYTES: usize = 4 << 20;
/// Maximum delay between retries.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The result of an attempt: either one result per request, or an error that applies to the whole group.
pub(super) type GroupResults<A> = Result<Vec<Result<A, StoreError>>, StoreError>;

/// A queue that batches requests of type `Q` and returns responses of type `A`.
///
/// The queue has no capacity limit of its own. Every request has a waiting caller, so it is bounded by the limits on
/// concurrent calls.
#[derive(Debug)]
pub(super) struct GroupQueue<Q, A> {
    waiting: Mutex<VecDeque<QueuedRequest<Q, A>>>,
    /// Whether a group should be sent as soon as possible. A request submitted with a linger time only sets this flag
    /// once that time has elapsed.
    is_due: AtomicBool,
    became_due: Notify,
    outage: Mutex<Option<Outage>>,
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

impl<Q: Clone, A> GroupQueue<Q, A> {
    pub(super) fn new(retry_timeout: Duration) -> Self {
        Self {
            waiting: Mutex::default(),
            is_due: AtomicBool::new(false),
            became_due: Notify::new(),
            outage: Mutex::default(),
            retry_timeout,
        }
    }

    /// Submits a request of approximately `bytes` bytes and waits for its response.
    ///
    /// If the future is dropped, the request is excluded from all subsequent attempts.
    pub(super) async fn submit(&self, request: Q, bytes: usize) -> Result<A, StoreError> {
        self.submit_with_linger(Duration::ZERO, request, bytes).await
    }

    /// Submits a request like [`GroupQueue::submit`], but waits up to `linger` to share a group with other requests.
    pub(super) async fn submit_with_linger(&self, linger: Duration, request: Q, bytes: usize) -> Result<A, StoreError> {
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

    /// Returns the last error if the store has been unavailable for at least `duration`.
    pub(super) fn outage(&self, duration: Duration) -> Option<String> {
        let outage = self.outage.lock();
        outage.as_ref().filter(|outage| outage.since.elapsed() >= duration).map(|outage| outage.error.clone())
    }

    /// Sends groups one at a time. Never returns.
    pub(super) async fn serve<F: Future<Output = GroupResults<A>>>(&self, attempt: impl Fn(Vec<Q>) -> F) {
        // Stack of groups to retry before taking new requests, which preserves the request order.
        let mut retries = Vec::new();
        loop {
            let mut group = match retries.pop() {
                Some(part) => part,
                None => self.next_group().await,
            };
            // Drop requests whose callers have gone away. Retrying a cancelled write could apply it after a later batch
            // was assumed to have resolved it.
            group.retain(|queued| !queued.response.is_closed());
            if group.is_empty() {
                continue;
            }
            let started_at = Instant::now();
            match attempt(group.iter().map(|queued| queued.request.clone()).collect()).await {
                Ok(results) => {
                    *self.outage.lock() = None;
                    for (queued, result) in group.into_iter().zip(results) {
                        queued.end(result);
                    }
                }
                Err(StoreError::Unavailable(error)) => {
                    let duration = self.record_outage(started_at, &error);
                    for queued in &mut group {
                        queued.is_in_doubt = true;
                    }
                    if duration < self.retry_timeout {
                        retries.push(group);
                        sleep(retry_delay(duration)).await;
                    } else {
                        fail(group, &StoreError::Unavailable(error));
                    }
                }
                // A single request may be at fault. Bisect the group so that it doesn't fail the others.
                Err(_) if group.len() > 1 => {
                    // The stack is LIFO, so push the second half first.
                    retries.push(group.split_off(group.len() / 2));
                    retries.push(group);
                }
                Err(rejection) => {
                    // The store did respond, so any outage is over.
                    *self.outage.lock() = None;
                    fail(group, &rejection);
                }
            }
        }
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
            () = queue.serve(attempt) => {}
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
}
