//! Sends a call to a host of a pool, once a host has a seat for it.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use super::{Dispatch, RETRY_PAUSE, Search};
use crate::{
    call::{
        attempt::{Attempt, Retry},
        pool::{Pool, Seat},
        target::{PoolHosts, Target},
    },
    context::{
        arrival::Arrival,
        error::{BudgetLimit, CallError},
        requester::Requester,
    },
    host::queue::QueueLimits,
};

/// How often a waiting call looks whether an ejection has ended.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

impl<'a> Dispatch<'a> {
    /// Has the call served by the pool, unless the slot leads elsewhere before the call has a seat.
    pub(super) async fn attempt_pool(&self, pool: &Arc<Pool>, search: &mut Search<'a>) -> Result<Attempt, Status> {
        // The pool has a queue of its own.
        search.wait = None;
        let QueueLimits { wait, max, max_bytes } = pool.limits;
        let (demand, calls) = pool.enter();
        let until = Instant::now() + wait;
        // The call has had its turn once it has a seat, so its host must not make it wait for its client's share.
        let seated = Dispatch { arrival: Arrival { requester: Requester::default(), ..self.arrival }, ..*self };
        // Each call passes the queue, so it has room for those that will find a free seat.
        let running = (calls - 1).saturating_sub(pool.waiting());
        let room = (max + self.host_count(pool) * pool.concurrency).saturating_sub(running);
        loop {
            let ticket =
                pool.queue.join(self.claim(), room).ok_or_else(|| self.refuse(pool, BudgetLimit::Queue(max)))?;
            let outgoing = search.request.remember();
            let since = Instant::now();
            let (seat, share) = tokio::select! {
                biased;
                () = sleep_until(until) => return Err(self.refuse(pool, BudgetLimit::Timeout(wait))),
                () = self.leaves(pool) => return Ok(Attempt::NotRun(Retry::AtOnce)),
                seat = ticket.wait(self.seat(pool), |cx| outgoing.read_ahead(cx), max_bytes) => seat.map_err(|limit| self.refuse(pool, limit))?,
            };
            self.slot.facts().observer.metrics.queued(since);
            let Some(seat) = seat else { return Ok(Attempt::NotRun(Retry::AtOnce)) };
            search.why = "its host left while the request was sent".into();
            search.nodes.clear();
            if let Ok(response) = seated.attempt_hosts(&seat.host, search).await?.into_attempt_response() {
                return Ok(Attempt::Response(
                    response
                        .judged(self.slot, self.host_count(pool), self.arrival.requester)
                        .holding((seat, share, demand)),
                ));
            }
            search.nodes.clear();
            drop(seat);
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Counts a call that the pool has no room for, and returns its error.
    fn refuse(&self, pool: &Arc<Pool>, exceeded: BudgetLimit) -> Status {
        let exceeded = pool.queue.blame(self.claim(), exceeded);
        self.slot.facts().observer.metrics.over_budget.fetch_add(1, Ordering::Relaxed);
        CallError::PoolFull { module: self.slot.module().clone(), hosts: self.host_count(pool), exceeded }.into()
    }

    fn host_count(&self, pool: &Arc<Pool>) -> usize {
        self.pooled(pool).map_or(0, |pooled| pooled.hosts.count())
    }

    fn pooled(&self, pool: &Arc<Pool>) -> Option<Arc<PoolHosts>> {
        match &**self.slot.target() {
            Target::Pool(pooled) if Arc::ptr_eq(&pooled.pool, pool) => Some(Arc::clone(pooled)),
            _ => None,
        }
    }

    /// Waits until the slot no longer leads to the pool.
    async fn leaves(&self, pool: &Arc<Pool>) {
        loop {
            let changed = self.slot.changed();
            if self.pooled(pool).is_none() {
                return;
            }
            changed.await;
        }
    }

    /// Waits for a seat, while hosts come and go.
    async fn seat(&self, pool: &Arc<Pool>) -> Option<Seat> {
        loop {
            let changed = self.slot.changed();
            let pooled = self.pooled(pool)?;
            let ejected = self.slot.facts().outliers.ejected();
            tokio::select! {
                biased;
                seat = pool.reserve(self.slot.module(), &pooled.hosts, &ejected) => return Some(seat),
                () = changed => {}
                () = sleep(LOOK_AGAIN), if !ejected.is_empty() => {}
            }
        }
    }
}
