//! Sends a call to a host of a pool, once a host has a seat for it.

use std::sync::{Arc, atomic::Ordering};

use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use super::{Dispatch, RETRY_PAUSE, Search};
use crate::{
    call::{
        attempt::{Attempt, Retry},
        pool::{Pool, Seat},
        target::{PoolHosts, Target},
    },
    context::error::{BudgetLimit, CallError},
    host::queue::QueueLimits,
};

impl<'a> Dispatch<'a> {
    /// Has the call served by the pool, unless the slot leads elsewhere before the call has a seat.
    pub(super) async fn attempt_pool(&self, pool: &Arc<Pool>, search: &mut Search<'a>) -> Result<Attempt, Status> {
        // The pool has a queue of its own.
        search.wait = None;
        let QueueLimits { wait, most, most_bytes } = pool.limits;
        let (demand, calls) = pool.enter();
        let metrics = &self.slot.facts().observer.metrics;
        let hosts = || self.pooled(pool).map_or(0, |pooled| pooled.count());
        let refuse = |exceeded| {
            metrics.over_budget.fetch_add(1, Ordering::Relaxed);
            Status::from(CallError::PoolFull { module: self.slot.module().clone(), hosts: hosts(), exceeded })
        };
        if calls > most + hosts() * pool.concurrency {
            return Err(refuse(BudgetLimit::Queue(most)));
        }
        let until = Instant::now() + wait;
        loop {
            let (mut place, _) = pool.queue.join();
            let outgoing = search.request.remember();
            let since = Instant::now();
            let seat = tokio::select! {
                biased;
                () = sleep_until(until) => return Err(refuse(BudgetLimit::Timeout(wait))),
                seat = self.seat(pool) => seat,
                () = place.overflows(|cx| outgoing.read_ahead(cx), most_bytes) => {
                    return Err(refuse(BudgetLimit::Bytes(most_bytes)));
                }
            };
            drop(place);
            metrics.queued(since);
            let Some(seat) = seat else { return Ok(Attempt::NotRun(Retry::AtOnce)) };
            search.why = "its host left while the request was sent".into();
            search.nodes.clear();
            if let Ok(answer) = self.attempt_hosts(&seat.host, search).await?.into_answer() {
                return Ok(Attempt::Response(answer.holding((seat, demand))));
            }
            search.nodes.clear();
            drop(seat);
            sleep(RETRY_PAUSE).await;
        }
    }

    fn pooled(&self, pool: &Arc<Pool>) -> Option<Arc<PoolHosts>> {
        match &**self.slot.target() {
            Target::Pool(pooled) if Arc::ptr_eq(&pooled.pool, pool) => Some(Arc::clone(pooled)),
            _ => None,
        }
    }

    /// Waits for the call's turn, and then for a seat. The call keeps its turn while hosts come and go.
    async fn seat(&self, pool: &Arc<Pool>) -> Option<Seat> {
        let _turn = pool.turn.acquire().await;
        loop {
            let changed = self.slot.changed();
            let pooled = self.pooled(pool)?;
            tokio::select! {
                biased;
                seat = pool.reserve(self.slot.module(), &pooled.hosts) => return Some(seat),
                () = changed => {}
            }
        }
    }
}
