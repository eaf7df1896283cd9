//! Limits the number of concurrent calls to a module and bounds the queue of waiting calls.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Context,
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until},
};

use crate::{
    context::error::BudgetLimit,
    host::{
        fair_queue::{FairQueue, QueueClaim, Share},
        queue_limits::QueueLimits,
    },
};

/// A concurrency limiter for one module on one node.
#[derive(Debug)]
pub struct Limiter {
    concurrency: usize,
    limits: QueueLimits,
    permits: Arc<Semaphore>,
    queue: Arc<FairQueue>,
    /// Moving average of how long unary calls hold a permit, in microseconds.
    avg_latency_us: AtomicU64,
}

impl Limiter {
    pub fn new(concurrency: usize, limits: QueueLimits) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(concurrency));
        let queue = Arc::<FairQueue>::default();
        queue.set_capacity(concurrency);
        Arc::new(Self { concurrency, limits, permits, queue, avg_latency_us: AtomicU64::new(0) })
    }

    /// Returns the concurrency and queue limits that the limiter was created with.
    pub fn limits(&self) -> (usize, QueueLimits) {
        (self.concurrency, self.limits)
    }

    /// Returns the number of calls waiting for a permit.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Acquires a permit without waiting, provided that one is available and no other call is queued for it.
    pub fn try_acquire(self: &Arc<Self>, claim: QueueClaim) -> Option<Permit> {
        let share = self.queue.try_bypass(claim)?;
        Arc::clone(&self.permits).try_acquire_owned().ok().map(|free| self.permit(free, share))
    }

    fn permit(self: &Arc<Self>, free: OwnedSemaphorePermit, share: Share) -> Permit {
        Permit { limiter: Arc::clone(self), started_at: None, _permit: free, _share: share }
    }

    /// Acquires a permit, waiting in the queue if necessary.
    ///
    /// `size` returns the number of request bytes currently buffered in this process.
    ///
    /// # Errors
    /// Returns the limit that was exceeded if the queue is full or no permit becomes available in time.
    pub async fn acquire(
        self: &Arc<Self>,
        claim: QueueClaim,
        deadline: Option<Instant>,
        size: impl FnMut(&mut Context<'_>) -> usize,
    ) -> Result<Permit, BudgetLimit> {
        match self.try_acquire(claim) {
            Some(permit) => Ok(permit),
            None => self.wait(claim, deadline, size).await.map_err(|limit| self.queue.exceeded_limit(claim, limit)),
        }
    }

    async fn wait(
        self: &Arc<Self>,
        claim: QueueClaim,
        deadline: Option<Instant>,
        size: impl FnMut(&mut Context<'_>) -> usize,
    ) -> Result<Permit, BudgetLimit> {
        let QueueLimits { wait, max, max_bytes } = self.limits;
        // Queued calls pick up free permits one at a time. Each free permit thus stands for a call that is about to
        // leave the queue, and that call should not count against the limit.
        let leaving = if claim.is_stream { 0 } else { self.permits.available_permits() };
        let ticket = self.queue.join(claim, max + leaving).ok_or(BudgetLimit::Queue(max))?;
        let now = Instant::now();
        let avg_latency = Duration::from_micros(self.avg_latency_us.load(Ordering::Relaxed));
        let mut end = (wait, BudgetLimit::Timeout(wait));
        if let Some(deadline) = deadline {
            // Estimate the wait with Little's law, and reject the call up front if it would miss its deadline. A
            // quarter of the remaining time is reserved as headroom for slower calls.
            let max_wait = deadline.saturating_duration_since(now).saturating_sub(avg_latency);
            if avg_latency.mul_f64(ticket.position() as f64 / self.concurrency as f64) > max_wait.mul_f64(0.75) {
                return Err(BudgetLimit::Deadline(self.concurrency));
            }
            // Stop waiting once there is no longer enough time left for an average call to finish.
            if max_wait < wait {
                end = (max_wait, BudgetLimit::Deadline(self.concurrency));
            }
        }
        tokio::select! {
            biased;
            granted = ticket.wait(Arc::clone(&self.permits).acquire_owned(), size, max_bytes) => {
                granted.map(|(free, share)| self.permit(free.expect("the semaphore is never closed"), share))
            }
            () = sleep_until(now + end.0) => Err(end.1),
        }
    }
}

/// Permission to run one call. Dropping the permit allows the next queued call to start.
#[derive(Debug)]
pub struct Permit {
    limiter: Arc<Limiter>,
    started_at: Option<Instant>,
    _permit: OwnedSemaphorePermit,
    _share: Share,
}

impl Permit {
    /// Marks the start of the call.
    ///
    /// Only `unary` calls contribute to the average latency, because the duration of a stream does not predict how long
    /// other calls will take.
    pub fn start(mut self, unary: bool) -> Self {
        self.started_at = unary.then(Instant::now);
        self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(started_at) = self.started_at else { return };
        let avg_latency = &self.limiter.avg_latency_us;
        let elapsed = u64::try_from(started_at.elapsed().as_micros()).unwrap_or_default();
        // This is the same smoothing factor that TCP uses for round-trip times (RFC 6298). Concurrent updates can
        // overwrite each other, which is harmless for an estimate.
        let before = Some(avg_latency.load(Ordering::Relaxed)).filter(|before| *before > 0).unwrap_or(elapsed);
        avg_latency.store((before * 7 + elapsed) / 8, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn rejection_reports_the_exceeded_limit() {
        let limiter = Limiter::new(1, QueueLimits { wait: 50 * MS, max: 1, max_bytes: 10 });
        let running = limiter.acquire(QueueClaim::default(), None, |_| 99).await.unwrap();
        assert_eq!(limiter.acquire(QueueClaim::default(), None, |_| 11).await.unwrap_err(), BudgetLimit::Bytes(10));
        let (first, second) = tokio::join!(
            limiter.acquire(QueueClaim::default(), None, |_| 10),
            limiter.acquire(QueueClaim::default(), None, |_| 0)
        );
        assert_eq!((first.unwrap_err(), second.unwrap_err()), (BudgetLimit::Timeout(50 * MS), BudgetLimit::Queue(1)));
        drop(running);
        assert_eq!(limiter.waiting(), 0);
        assert!(limiter.acquire(QueueClaim::default(), None, |_| 0).now_or_never().unwrap().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn overload_sustains_throughput_and_rejects_excess_immediately() {
        let limiter = Limiter::new(2, QueueLimits { wait: 5000 * MS, max: 10_000, max_bytes: 0 });
        // Two permits can serve 200 calls per second. We send 400 per second for five seconds.
        let call = async |number: u32| {
            sleep(number / 2 * 5 * MS).await;
            let arrived = Instant::now();
            let Ok(permit) = limiter.acquire(QueueClaim::default(), Some(arrived + 100 * MS), |_| 0).await else {
                assert_eq!(arrived.elapsed(), Duration::ZERO);
                return 0;
            };
            let _permit = permit.start(true);
            sleep(10 * MS).await;
            assert!(arrived.elapsed() <= 100 * MS);
            1
        };
        let served: u32 = join_all((0..2000).map(call)).await.into_iter().sum();
        assert!(served >= 1000, "{served}");
    }
}
