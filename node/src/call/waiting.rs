//! Lets a call wait for a module that is on no node now, within the limits of the module's queue.

use std::{future::pending, sync::atomic::Ordering};

use tokio::{sync::futures::Notified, time::Instant};

use super::{retry::pending::RememberedRequest, slot::Slot, startup::Edge};
use crate::{
    context::{CallContext, error::CallError},
    host::queue::{QueueLimits, QueuePlace},
    machine::probes::{self, Rule},
};

/// A call that waits for a module.
pub(crate) struct ModuleWait<'a> {
    slot: &'a Slot,
    /// The call may wait until then. A call from within a factory may wait for as long as the factory runs.
    until: Option<Instant>,
    since: Instant,
    counted: QueuePlace<'a>,
    edge: Option<Edge<'a>>,
}

impl<'a> ModuleWait<'a> {
    /// Begins the wait of a call for a module that is not there. The call has looked for the module since `began`.
    ///
    /// # Errors
    /// Too many calls wait. Or a factory makes the call, and factories would wait for each other in a circle.
    #[cold]
    pub(crate) fn begin(slot: &'a Slot, context: CallContext, began: Instant) -> Result<Self, CallError> {
        // A wait within a factory is an edge between two modules. A circle of edges would never end.
        let edge = slot.startup.wait(context.starting, &slot.facts().name)?;
        slot.facts().observer.metrics.waited.fetch_add(1, Ordering::Relaxed);
        // The start of a node has a limit of its own.
        let QueueLimits { wait, max, .. } = slot.facts().queue_limits;
        let is_limited = edge.is_none() && !probes::is_broken(Rule::WaitingEnds);
        // The attempts so far count, since one at a node that is cut off takes seconds. But the call may have spent that
        // time in a queue, and still needs time for a move. So half of the wait is always left.
        let spent = began.elapsed().min(wait / 2);
        let until = is_limited.then(|| Instant::now() + wait - spent);
        let max = if probes::is_broken(Rule::WaitingAreFew) { usize::MAX } else { max };
        let (counted, waiting) = slot.facts().waiting.join();
        if edge.is_none() && waiting > max {
            return Err(CallError::QueueFull { module: slot.module().clone(), max });
        }
        Ok(Self { slot, until, since: Instant::now(), counted, edge })
    }

    /// Records that the call has ended without reaching the module.
    pub(crate) fn was_in_vain(&self, why: &str) {
        tracing::debug!(module = %self.slot.module(), reason = why, "a call did not reach its module");
        self.slot.facts().unreached.record(self.since, Instant::now(), why);
    }

    /// Waits for a change, but only until `wakes`. Reads the request meanwhile, as far as it can be remembered.
    ///
    /// `starts` says that the module starts on this node. Such a wait has no limit, since the start has one.
    ///
    /// # Errors
    /// The wait has taken too long, or the waiting requests have too many bytes.
    pub(crate) async fn wait(
        &mut self,
        changed: Notified<'_>,
        wakes: Option<Instant>,
        starts: bool,
        request: &RememberedRequest,
    ) -> Result<(), CallError> {
        let until = if starts { None } else { self.until };
        if until.is_some_and(|until| until <= Instant::now()) {
            return Err(CallError::NoHost { module: self.slot.module().clone(), epoch: self.slot.epoch() });
        }
        #[cfg(outpost_simulation)]
        let _noted = self.slot.facts().waits.note(self.since, starts);
        let Self { slot, counted, edge, .. } = self;
        let max = if edge.is_none() { slot.facts().queue_limits.max_bytes } else { usize::MAX };
        let until = until.into_iter().chain(wakes).min();
        let over = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = counted.overflows(|cx| request.read_ahead(cx), max) => Err(CallError::QueueBytesExceeded { module: slot.module().clone(), max }),
            () = changed => Ok(()),
            // The caller looks again. If the wait was too long, the next wait fails.
            () = over => Ok(()),
        }
    }
}
