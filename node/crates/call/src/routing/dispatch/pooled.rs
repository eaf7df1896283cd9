//! Dispatches calls to a pool, sending each call to the first host that grants it a permit.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use super::{Dispatch, HostSearch, RETRY_DELAY};
use crate::{
    context::{
        arrival::ForwardedContext,
        error::{BudgetLimit, CallError},
    },
    host::queue_limits::QueueLimits,
    routing::{
        attempt::{Attempt, RetryWhen},
        pool::{Pool, PoolPermit},
        target::{PoolHosts, SlotTarget},
    },
};

/// Interval at which a waiting call checks whether an ejected host has become eligible again.
const EJECTION_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl<'a> Dispatch<'a> {
    /// Attempts the call on a pool, giving up if the slot's target changes before a permit is acquired.
    pub(super) async fn attempt_pool(&self, pool: &Arc<Pool>, search: &mut HostSearch<'a>) -> Result<Attempt, Status> {
        // Leave the module's wait queue, because the pool has its own.
        search.wait = None;
        let QueueLimits { wait, max, max_bytes } = pool.limits;
        let (demand, calls) = pool.enter();
        let until = Instant::now() + wait;
        // The pool's queue already enforces fairness. Clear the requester so that the host doesn't make the call wait
        // for its client's share a second time.
        let requester = self.arrival.requester.without_client();
        let admitted = Dispatch { arrival: ForwardedContext { requester, ..self.arrival }, ..*self };
        // Every call goes through the queue, even if a permit is free, so extend its capacity by the number of free
        // permits.
        let running = (calls - 1).saturating_sub(pool.waiting());
        let capacity = (max + self.host_count(pool) * pool.concurrency).saturating_sub(running);
        loop {
            let ticket =
                pool.queue.join(self.claim(), capacity).ok_or_else(|| self.reject(pool, BudgetLimit::Queue(max)))?;
            let outgoing = search.request.make_replayable();
            let since = Instant::now();
            let (permit, share) = tokio::select! {
                biased;
                () = sleep_until(until) => return Err(self.reject(pool, BudgetLimit::Timeout(wait))),
                () = self.leaves(pool) => return Ok(Attempt::NotRun(RetryWhen::Immediately)),
                permit = ticket.wait(self.permit(pool), |cx| outgoing.read_ahead(cx), max_bytes) => permit.map_err(|limit| self.reject(pool, limit))?,
            };
            self.slot.module_info().observer.metrics.queued(since);
            // There is no permit if the slot stopped targeting this pool, in which case we dispatch to its new target.
            let Some(permit) = permit else { return Ok(Attempt::NotRun(RetryWhen::Immediately)) };
            search.reason = "the pool host became unavailable while the request was being sent".into();
            search.nodes.clear();
            if let Ok(response) = admitted.attempt_hosts(&permit.host, search).await?.into_attempt_response() {
                return Ok(Attempt::Response(
                    response
                        .with_outlier_detection(self.slot, self.host_count(pool), self.arrival.requester)
                        .holding((permit, share, demand)),
                ));
            }
            // The host granted a permit but did not run the call. Release the permit and rejoin the queue after a
            // delay, which keeps this loop from spinning.
            search.nodes.clear();
            drop(permit);
            sleep(RETRY_DELAY).await;
        }
    }

    /// Records that the pool rejected a call and returns the corresponding error.
    fn reject(&self, pool: &Arc<Pool>, exceeded: BudgetLimit) -> Status {
        let exceeded = pool.queue.exceeded_limit(self.claim(), exceeded);
        self.slot.module_info().observer.metrics.over_budget.fetch_add(1, Ordering::Relaxed);
        CallError::PoolFull { module: self.slot.module().clone(), hosts: self.host_count(pool), exceeded }.into()
    }

    fn host_count(&self, pool: &Arc<Pool>) -> usize {
        self.pooled(pool).map_or(0, |pooled| pooled.hosts.count())
    }

    fn pooled(&self, pool: &Arc<Pool>) -> Option<Arc<PoolHosts>> {
        match &**self.slot.target() {
            SlotTarget::Pool(pooled) if Arc::ptr_eq(&pooled.pool, pool) => Some(Arc::clone(pooled)),
            _ => None,
        }
    }

    /// Waits until the slot no longer targets `pool`.
    async fn leaves(&self, pool: &Arc<Pool>) {
        loop {
            let changed = self.slot.changed();
            if self.pooled(pool).is_none() {
                return;
            }
            changed.await;
        }
    }

    /// Waits for a permit from any host, starting over whenever the set of hosts changes.
    ///
    /// Returns `None` if the slot no longer targets `pool`.
    async fn permit(&self, pool: &Arc<Pool>) -> Option<PoolPermit> {
        loop {
            let changed = self.slot.changed();
            let pooled = self.pooled(pool)?;
            let ejected = self.slot.module_info().outliers.ejected();
            tokio::select! {
                biased;
                permit = pool.reserve(self.slot.module(), &pooled.hosts, &ejected) => return Some(permit),
                () = changed => {}
                // An ejection expires without notifying the slot, so we have to poll for it.
                () = sleep(EJECTION_POLL_INTERVAL), if !ejected.is_empty() => {}
            }
        }
    }
}
