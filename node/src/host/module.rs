//! The facts that all instances of one module on this node share.

use std::{
    sync::{Arc, atomic::Ordering},
    task::Context,
};

use outpost_proto::id::ModuleName;
use tokio::time::Instant;

use super::{
    bulkhead::{
        limiter::{Limiter, Permit},
        shedding::Shedder,
    },
    fair_queue::Claim,
    instances::Instances,
    lag::Lag,
};
use crate::{
    context::{call_path::CallPath, error::CallError, marks::Site},
    observe::module::ModuleObserver,
};

/// A module, as the node that runs its calls knows it.
#[derive(Debug)]
pub(crate) struct HostedModule {
    /// The module's mark, by which samples of threads name it.
    pub(crate) site: Site,
    /// The module as an element of a call path.
    pub(crate) call_path: CallPath,
    pub(crate) instances: Instances,
    pub(crate) observer: Arc<ModuleObserver>,
    /// The lag of the shared workers; `None` if no call is refused for overload.
    lag: Option<Arc<Lag>>,
    shedder: Shedder,
}

impl HostedModule {
    pub(crate) fn new(observer: Arc<ModuleObserver>, site: Site, lag: Option<Arc<Lag>>) -> Arc<Self> {
        Arc::new(Self {
            site,
            call_path: CallPath::of(observer.name.as_str()),
            instances: Instances::default(),
            observer,
            lag,
            shedder: Shedder::default(),
        })
    }

    /// Returns how many calls would be cut off if the node ended now: calls of clients, wherever the module is, or
    /// calls inside the instances here.
    pub(crate) fn under_way(&self) -> usize {
        // If the module is here, the calls of clients are among the calls inside.
        self.observer.metrics.of_clients().max(self.instances.admitted().1)
    }

    /// Waits for a permit as [`Limiter::acquire`] does, and counts the wait or the refusal.
    pub(crate) async fn permit(
        &self,
        limiter: &Arc<Limiter>,
        claim: Claim,
        deadline: Option<Instant>,
        size: impl FnMut(&mut Context<'_>) -> usize,
    ) -> Result<Permit, CallError> {
        let since = Instant::now();
        let permit = limiter.acquire(claim, deadline, size).await;
        self.observer.metrics.queued(since);
        if permit.is_err() {
            self.observer.metrics.over_budget.fetch_add(1, Ordering::Relaxed);
        }
        permit.map_err(|exceeded| CallError::OverBudget { module: self.observer.name.clone(), exceeded })
    }

    /// Checks whether a call of `shard` should begin that has waited for a thread from `arrived` until `now`.
    ///
    /// # Errors
    /// The threads are overloaded, and the answer would miss the deadline.
    #[inline]
    pub(crate) fn shed(
        &self,
        shard: &ModuleName,
        arrived: Instant,
        now: Instant,
        deadline: Option<Instant>,
    ) -> Result<(), CallError> {
        let Some(deadline) = deadline else { return Ok(()) };
        let Some(lag) = &self.lag else { return Ok(()) };
        let waited = lag.get(now).max(now - arrived);
        if !self.shedder.refuses(now, waited, || deadline - arrived) {
            return Ok(());
        }
        self.observer.metrics.shed.fetch_add(1, Ordering::Relaxed);
        Err(CallError::Overloaded { module: shard.clone(), waited })
    }
}
