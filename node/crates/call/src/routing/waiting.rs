//! Queues calls while their module has no host, subject to the module's queue limits.

use std::{future::pending, sync::atomic::Ordering};

use outpost_core::machine::probes::{self, SafetyRule};
use tokio::{sync::futures::Notified, time::Instant};

use super::{retry::pending::ReplayableRequest, slot::Slot, startup::WaitEdge};
use crate::{
    context::{CallContext, error::CallError},
    host::queue_limits::{QueueLimits, QueuedCallGuard},
};

/// A call's entry in the queue of calls waiting for a module to become available.
pub(crate) struct ModuleWait<'a> {
    slot: &'a Slot,
    /// Time at which the wait expires. `None` for calls made by a factory, which can wait as long as the factory runs.
    until: Option<Instant>,
    since: Instant,
    counted: QueuedCallGuard<'a>,
    edge: Option<WaitEdge<'a>>,
}

impl<'a> ModuleWait<'a> {
    /// Adds a call to the module's wait queue. `started_at` is the time at which routing of the call began.
    ///
    /// # Errors
    ///
    /// Returns an error if the queue is full, or if the call was made by a factory and waiting would cause a deadlock.
    #[cold]
    pub(crate) fn begin(slot: &'a Slot, context: CallContext, started_at: Instant) -> Result<Self, CallError> {
        // If a factory is making the call, add an edge to the wait-for graph so that deadlocks are detected.
        let edge = slot.startup.wait(context.starting, &slot.module_info().name)?;
        slot.module_info().observer.metrics.waited.fetch_add(1, Ordering::Relaxed);
        // Calls made by a factory are exempt from these limits, because node startup has its own timeout.
        let QueueLimits { wait, max, .. } = slot.module_info().queue_limits;
        let is_limited = edge.is_none() && !probes::is_broken(SafetyRule::WaitTimeIsBounded);
        // Earlier attempts count toward the timeout, since an attempt on a partitioned node can take seconds. However,
        // the call may have spent that time in a queue and still needs to outlast a move, so we always leave at least
        // half of the timeout.
        let spent = started_at.elapsed().min(wait / 2);
        let until = is_limited.then(|| Instant::now() + wait - spent);
        let max = if probes::is_broken(SafetyRule::WaitQueueIsBounded) { usize::MAX } else { max };
        let (counted, waiting) = slot.module_info().waiting.join();
        if edge.is_none() && waiting > max {
            return Err(CallError::QueueFull { module: slot.module().clone(), max });
        }
        Ok(Self { slot, until, since: Instant::now(), counted, edge })
    }

    /// Records that the call ended without reaching the module.
    pub(crate) fn record_unreached(&self, reason: &str) {
        tracing::debug!(module = %self.slot.module(), reason, "call failed to reach module");
        self.slot.module_info().unreached.record(self.since, Instant::now(), reason);
    }

    /// Waits until `changed` completes or `wake_at` is reached, buffering the request body in the meantime.
    ///
    /// `is_starting` indicates that the module is starting on this node. In that case the wait does not time out,
    /// because
    /// startup has its own timeout.
    ///
    /// # Errors
    ///
    /// Returns an error if the wait has timed out or the total size of the queued requests exceeds the limit.
    pub(crate) async fn wait(
        &mut self,
        changed: Notified<'_>,
        wake_at: Option<Instant>,
        is_starting: bool,
        request: &ReplayableRequest,
    ) -> Result<(), CallError> {
        let until = if is_starting { None } else { self.until };
        if until.is_some_and(|until| until <= Instant::now()) {
            return Err(CallError::NoHost { module: self.slot.module().clone(), epoch: self.slot.epoch() });
        }
        #[cfg(outpost_simulation)]
        let _noted = self.slot.module_info().waits.note(self.since, is_starting);
        let Self { slot, counted, edge, .. } = self;
        let max = if edge.is_none() { slot.module_info().queue_limits.max_bytes } else { usize::MAX };
        let until = until.into_iter().chain(wake_at).min();
        let timer = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = counted.overflows(|cx| request.read_ahead(cx), max) => Err(CallError::QueueBytesExceeded { module: slot.module().clone(), max }),
            () = changed => Ok(()),
            // Let the caller make one more attempt. If the timeout has expired, the next call to `wait` fails.
            () = timer => Ok(()),
        }
    }
}
