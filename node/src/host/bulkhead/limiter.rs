//! Limits the calls that a module runs at once, and the queue of those that wait.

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
        fair_queue::{Claim, FairQueue, Share},
        queue::QueueLimits,
    },
};

/// The permits of one module on one node.
#[derive(Debug)]
pub(crate) struct Limiter {
    concurrency: usize,
    limits: QueueLimits,
    permits: Arc<Semaphore>,
    queue: Arc<FairQueue>,
    /// The moving average of the time for which unary calls hold a permit, in microseconds.
    usual_us: AtomicU64,
}

impl Limiter {
    pub(crate) fn new(concurrency: usize, limits: QueueLimits) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(concurrency));
        let queue = Arc::<FairQueue>::default();
        queue.set_capacity(concurrency);
        Arc::new(Self { concurrency, limits, permits, queue, usual_us: AtomicU64::new(0) })
    }

    /// Returns the values that the limiter was made with.
    pub(crate) fn limits(&self) -> (usize, QueueLimits) {
        (self.concurrency, self.limits)
    }

    /// Returns how many calls wait for a permit.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Takes a permit, if one is free and no call waits for it.
    pub(crate) fn try_acquire(self: &Arc<Self>, claim: Claim) -> Option<Permit> {
        let share = self.queue.try_pass(claim)?;
        Arc::clone(&self.permits).try_acquire_owned().ok().map(|free| self.permit(free, share))
    }

    fn permit(self: &Arc<Self>, free: OwnedSemaphorePermit, share: Share) -> Permit {
        Permit { limiter: Arc::clone(self), since: None, _permit: free, _share: share }
    }

    /// Waits for a permit. `size` returns the bytes of the request that are in this process.
    ///
    /// # Errors
    /// The queue has no room, or the permit does not come in time.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        claim: Claim,
        deadline: Option<Instant>,
        size: impl FnMut(&mut Context<'_>) -> usize,
    ) -> Result<Permit, BudgetLimit> {
        match self.try_acquire(claim) {
            Some(permit) => Ok(permit),
            None => self.wait(claim, deadline, size).await.map_err(|limit| self.queue.blame(claim, limit)),
        }
    }

    async fn wait(
        self: &Arc<Self>,
        claim: Claim,
        deadline: Option<Instant>,
        size: impl FnMut(&mut Context<'_>) -> usize,
    ) -> Result<Permit, BudgetLimit> {
        let QueueLimits { wait, max, max_bytes } = self.limits;
        // Waiting calls take free permits one after the other. So each such permit is a call that is about to leave.
        let leaving = if claim.is_stream { 0 } else { self.permits.available_permits() };
        let ticket = self.queue.join(claim, max + leaving).ok_or(BudgetLimit::Queue(max))?;
        let now = Instant::now();
        let usual = Duration::from_micros(self.usual_us.load(Ordering::Relaxed));
        let mut end = (wait, BudgetLimit::Timeout(wait));
        if let Some(deadline) = deadline {
            // Little's law gives the wait. A quarter of the time is kept for calls that take longer than usual.
            let may_wait = deadline.saturating_duration_since(now).saturating_sub(usual);
            if usual.mul_f64(ticket.position() as f64 / self.concurrency as f64) > may_wait.mul_f64(0.75) {
                return Err(BudgetLimit::Deadline(self.concurrency));
            }
            if may_wait < wait {
                end = (may_wait, BudgetLimit::Deadline(self.concurrency));
            }
        }
        tokio::select! {
            biased;
            granted = ticket.wait(Arc::clone(&self.permits).acquire_owned(), size, max_bytes) => {
                granted.map(|(free, share)| self.permit(free.expect("nobody closes the permits"), share))
            }
            () = sleep_until(now + end.0) => Err(end.1),
        }
    }
}

/// The right to run one call. Dropping the permit lets the next call begin.
#[derive(Debug)]
pub(crate) struct Permit {
    limiter: Arc<Limiter>,
    since: Option<Instant>,
    _permit: OwnedSemaphorePermit,
    _share: Share,
}

impl Permit {
    /// Notes that the call begins. The duration of a stream says nothing about the next call, so only `unary` ones count.
    pub(crate) fn used(mut self, unary: bool) -> Self {
        self.since = unary.then(Instant::now);
        self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(since) = self.since else { return };
        let usual = &self.limiter.usual_us;
        let took = u64::try_from(since.elapsed().as_micros()).unwrap_or_default();
        // TCP smoothes its round trips with the same weight (RFC 6298). A lost update does no harm.
        let before = Some(usual.load(Ordering::Relaxed)).filter(|before| *before > 0).unwrap_or(took);
        usual.store((before * 7 + took) / 8, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn each_bound_of_the_queue_refuses_by_its_name() {
        let limiter = Limiter::new(1, QueueLimits { wait: 50 * MS, max: 1, max_bytes: 10 });
        let running = limiter.acquire(Claim::default(), None, |_| 99).await.unwrap();
        assert_eq!(limiter.acquire(Claim::default(), None, |_| 11).await.unwrap_err(), BudgetLimit::Bytes(10));
        let (first, second) = tokio::join!(
            limiter.acquire(Claim::default(), None, |_| 10),
            limiter.acquire(Claim::default(), None, |_| 0)
        );
        assert_eq!((first.unwrap_err(), second.unwrap_err()), (BudgetLimit::Timeout(50 * MS), BudgetLimit::Queue(1)));
        drop(running);
        assert_eq!(limiter.waiting(), 0);
        assert!(limiter.acquire(Claim::default(), None, |_| 0).now_or_never().unwrap().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn twice_the_load_keeps_the_rate_and_refuses_the_rest_at_once() {
        let limiter = Limiter::new(2, QueueLimits { wait: 5000 * MS, max: 10_000, max_bytes: 0 });
        // Two permits serve 200 calls a second. 400 come in each of five seconds.
        let call = async |number: u32| {
            sleep(number / 2 * 5 * MS).await;
            let came = Instant::now();
            let Ok(permit) = limiter.acquire(Claim::default(), Some(came + 100 * MS), |_| 0).await else {
                assert_eq!(came.elapsed(), Duration::ZERO);
                return 0;
            };
            let _permit = permit.used(true);
            sleep(10 * MS).await;
            assert!(came.elapsed() <= 100 * MS);
            1
        };
        let served: u32 = join_all((0..2000).map(call)).await.into_iter().sum();
        assert!(served >= 1000, "{served}");
    }
}
