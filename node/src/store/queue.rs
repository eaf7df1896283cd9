//! Gathers requests while the last ones are under way, and sends them together: group commit, as in DeWitt and others,
//! "Implementation techniques for main memory database systems", 1984.
//!
//! **Invariant:** a request is sent for the last time before any later request is answered. So a later batch settles it.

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

/// The most requests in a group.
const MAX_REQUESTS: usize = 1024;
/// The size at which a group takes no further request, in bytes.
const MAX_BYTES: usize = 4 << 20;
/// The longest pause between two attempts.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// The result of an attempt: one for each request, or an error for all.
pub(super) type Results<A> = Result<Vec<Result<A, StoreError>>, StoreError>;

/// The requests `Q` that wait for their answers `A`. Each has a caller, so the bounds on calls are the queue's bound.
#[derive(Debug)]
pub(super) struct Queue<Q, A> {
    waiting: Mutex<VecDeque<Job<Q, A>>>,
    /// Whether a request asks for a group. One that lingers only joins the next group.
    is_due: AtomicBool,
    became_due: Notify,
    outage: Mutex<Option<Outage>>,
    /// The length of an outage from which a request has only one attempt, and the longest wait for a lock.
    lock_timeout: Duration,
}

#[derive(Debug)]
struct Job<Q, A> {
    request: Q,
    bytes: usize,
    /// Whether an attempt has ended without an answer.
    is_in_doubt: bool,
    response: oneshot::Sender<Result<A, StoreError>>,
}

/// A time in which no attempt has got an answer.
#[derive(Debug)]
struct Outage {
    since: Instant,
    error: String,
}

impl<Q: Clone, A> Queue<Q, A> {
    pub(super) fn new(lock_timeout: Duration) -> Self {
        Self {
            waiting: Mutex::default(),
            is_due: AtomicBool::new(false),
            became_due: Notify::new(),
            outage: Mutex::default(),
            lock_timeout,
        }
    }

    /// Waits for the answer to a request of about this many bytes. If the future is dropped, no new attempt has the request.
    pub(super) async fn ask(&self, request: Q, bytes: usize) -> Result<A, StoreError> {
        self.ask_within(Duration::ZERO, request, bytes).await
    }

    /// Asks like [`Queue::ask`], but lets the request wait this long for a group that is sent anyway.
    pub(super) async fn ask_within(&self, linger: Duration, request: Q, bytes: usize) -> Result<A, StoreError> {
        let began = Instant::now();
        loop {
            match self.ask_once(linger, request.clone(), bytes).await {
                // The request waits outside the queue, so the others pass it.
                Err(StoreError::Locked(_)) if began.elapsed() < self.lock_timeout => {
                    sleep(pause(began.elapsed())).await
                }
                result => return result,
            }
        }
    }

    async fn ask_once(&self, linger: Duration, request: Q, bytes: usize) -> Result<A, StoreError> {
        let (response, mut responded) = oneshot::channel();
        self.waiting.lock().push_back(Job { request, bytes, is_in_doubt: false, response });
        let early = if linger.is_zero() { None } else { timeout(linger, &mut responded).await.ok() };
        let response = match early {
            Some(response) => response,
            None => {
                self.is_due.store(true, SeqCst);
                self.became_due.notify_one();
                responded.await
            }
        };
        response.unwrap_or_else(|_| Err(StoreError::Away("the node stops".to_owned())))
    }

    /// Returns the last error, if no attempt has got an answer for this long.
    pub(super) fn outage(&self, length: Duration) -> Option<String> {
        let outage = self.outage.lock();
        outage.as_ref().filter(|outage| outage.since.elapsed() >= length).map(|outage| outage.error.clone())
    }

    /// Sends one group after the other. Never returns.
    pub(super) async fn serve<F: Future<Output = Results<A>>>(&self, attempt: impl Fn(Vec<Q>) -> F) {
        // The parts of a group that the store has refused, the first one last.
        let mut parts = Vec::new();
        loop {
            let mut group = match parts.pop() {
                Some(part) => part,
                None => self.next_group().await,
            };
            group.retain(|job| !job.response.is_closed());
            if group.is_empty() {
                continue;
            }
            let began = Instant::now();
            match attempt(group.iter().map(|job| job.request.clone()).collect()).await {
                Ok(results) => {
                    *self.outage.lock() = None;
                    for (job, result) in group.into_iter().zip(results) {
                        job.end(result);
                    }
                }
                Err(StoreError::Away(error)) => {
                    let length = self.note_outage(began, &error);
                    for job in &mut group {
                        job.is_in_doubt = true;
                    }
                    if length < self.lock_timeout {
                        parts.push(group);
                        sleep(pause(length)).await;
                    } else {
                        fail(group, &StoreError::Away(error));
                    }
                }
                // One request may be the cause, and must not fail the others.
                Err(_) if group.len() > 1 => {
                    parts.push(group.split_off(group.len() / 2));
                    parts.push(group);
                }
                Err(refusal) => {
                    *self.outage.lock() = None;
                    fail(group, &refusal);
                }
            }
        }
    }

    async fn next_group(&self) -> Vec<Job<Q, A>> {
        while !self.is_due.swap(false, SeqCst) {
            self.became_due.notified().await;
        }
        let mut waiting = self.waiting.lock();
        let mut group = Vec::new();
        let mut bytes = 0;
        while group.len() < MAX_REQUESTS
            && bytes < MAX_BYTES
            && let Some(job) = waiting.pop_front()
        {
            bytes += job.bytes;
            group.push(job);
        }
        self.is_due.fetch_or(!waiting.is_empty(), SeqCst);
        group
    }

    /// Notes that an attempt has got no answer. Returns the length of the outage.
    fn note_outage(&self, began: Instant, error: &str) -> Duration {
        let mut outage = self.outage.lock();
        let since = outage.as_ref().map_or(began, |outage| outage.since);
        *outage = Some(Outage { since, error: error.to_owned() });
        since.elapsed()
    }
}

impl<Q, A> Job<Q, A> {
    fn end(self, result: Result<A, StoreError>) {
        let result = match result {
            // An earlier attempt may have had the effect that this one lacks.
            Err(StoreError::Refused(error) | StoreError::Locked(error)) if self.is_in_doubt => {
                Err(StoreError::Away(error))
            }
            result => result,
        };
        // The caller may have gone.
        let _ = self.response.send(result);
    }
}

/// Returns the pause before the next attempt of a request that has failed for this long.
fn pause(length: Duration) -> Duration {
    MAX_PAUSE.min(length / 2)
}

fn fail<Q, A>(group: Vec<Job<Q, A>>, error: &StoreError) {
    for job in group {
        job.end(Err(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(5);

    /// Serves a queue while `work` runs. Each attempt takes a millisecond. Returns the groups that were sent.
    async fn sent(
        fate: impl Fn(&[u8], usize) -> Option<StoreError>,
        work: impl AsyncFnOnce(&Queue<u8, u8>),
    ) -> Vec<Vec<u8>> {
        let queue = Queue::new(TEST_TIMEOUT);
        let groups = Mutex::new(Vec::new());
        let attempt = |group: Vec<u8>| {
            let error = fate(&group, groups.lock().len());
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
    async fn refused_request_fails_alone_and_the_order_is_kept() {
        let fate = |group: &[u8], _| group.contains(&2).then(|| StoreError::Refused("bad".to_owned()));
        let groups = sent(fate, async |queue| {
            let results = join_all((1..=4).map(|request| queue.ask(request, 0))).await;
            assert_eq!(results, [Ok(1), Err(StoreError::Refused("bad".to_owned())), Ok(3), Ok(4)]);
        });
        assert_eq!(groups.await, [&[1, 2, 3, 4][..], &[1, 2], &[1], &[2], &[3, 4]]);
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_lingers_joins_the_next_group_or_goes_alone_in_the_end() {
        let groups = sent(
            |_, _| None,
            async |queue| {
                let later = async {
                    sleep(TEST_TIMEOUT / 2).await;
                    queue.ask(2, 0).await
                };
                assert_eq!(tokio::join!(queue.ask_within(TEST_TIMEOUT, 1, 0), later), (Ok(1), Ok(2)));
                assert_eq!(queue.ask_within(TEST_TIMEOUT, 3, 0).await, Ok(3));
            },
        );
        assert_eq!(groups.await, [&[1, 2][..], &[3]]);
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_after_a_lost_answer_proves_nothing() {
        let fate = |_: &[u8], attempt| match attempt {
            0 => Some(StoreError::Away("cut".to_owned())),
            _ => Some(StoreError::Refused("full".to_owned())),
        };
        sent(fate, async |queue| assert_eq!(queue.ask(1, 0).await, Err(StoreError::Away("full".to_owned())))).await;
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_through_a_short_outage_and_not_through_a_long_one() {
        let away = StoreError::Away("down".to_owned());
        let groups = sent(
            |_, _| Some(away.clone()),
            async |queue| {
                let began = Instant::now();
                let (given_up, failed) = tokio::join!(timeout(TEST_TIMEOUT / 2, queue.ask(1, 0)), queue.ask(2, 0));
                assert!(given_up.is_err());
                assert_eq!(failed, Err(away.clone()));
                assert!(began.elapsed() >= TEST_TIMEOUT);
                assert_eq!(queue.ask(3, 0).await, Err(away.clone()));
            },
        );
        let groups = groups.await;
        assert_eq!(groups[0], [1, 2]);
        assert_eq!(groups[groups.len() - 2..], [[2], [3]]);
    }
}
