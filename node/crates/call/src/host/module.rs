//! State shared by all instances of a module on this node.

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
    fair_queue::QueueClaim,
    instances::Instances,
    lag::SchedulerLag,
};
use crate::{
    context::{call_path::CallPath, error::CallError, marks::PollSite},
    observe::module::ModuleObserver,
};

/// Per-module state needed to admit and execute calls on this node.
#[derive(Debug)]
pub struct HostedModule {
    /// Marker used to attribute a sampled thread's activity to this module.
    pub site: PollSite,
    /// A call path containing only this module.
    pub(crate) call_path: CallPath,
    pub instances: Instances,
    pub observer: Arc<ModuleObserver>,
    /// Scheduling delay of the shared workers, or `None` if load shedding is disabled.
    lag: Option<Arc<SchedulerLag>>,
    shedder: Shedder,
}

impl HostedModule {
    pub(crate) fn new(observer: Arc<ModuleObserver>, site: PollSite, lag: Option<Arc<SchedulerLag>>) -> Arc<Self> {
        Arc::new(Self {
            site,
            call_path: CallPath::of(observer.name.as_str()),
            instances: Instances::default(),
            observer,
            lag,
            shedder: Shedder::default(),
        })
    }

    /// Returns the number of calls that would be cancelled if the node exited now.
    ///
    /// This covers both client calls, regardless of where the module runs, and calls executing in local instances.
    pub fn in_flight_calls(&self) -> usize {
        // Use the maximum rather than the sum, because client calls to a local module appear in both counts.
        self.observer.metrics.in_flight_client_calls().max(self.instances.admitted().1)
    }

    /// Acquires a permit with [`Limiter::acquire`], recording the wait time and any rejection in the module's metrics.
    pub async fn permit(
        &self,
        limiter: &Arc<Limiter>,
        claim: QueueClaim,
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

    /// Decides whether to shed a call to `shard`, based on how long it has waited for a thread (from `arrived` to
    /// `now`).
    ///
    /// # Errors
    /// Returns an error if the threads are overloaded and the call would miss its deadline.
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
        if !self.shedder.should_shed(now, waited, || deadline - arrived) {
            return Ok(());
        }
        self.observer.metrics.shed.fetch_add(1, Ordering::Relaxed);
        Err(CallError::Overloaded { module: shard.clone(), waited })
    }
}
