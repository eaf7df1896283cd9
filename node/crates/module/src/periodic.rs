//! Periodic tasks, which run at a fixed interval on every serving instance.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outpost_proto::id::Timestamp;
use tokio::time::timeout;
use twox_hash::XxHash3_64;

use crate::{Context, RestartPolicy, context::callable, supervision::RunTimes};

impl Context {
    /// Returns the current cluster time, which is used to schedule reminders and jobs.
    ///
    /// Tests can advance this clock through the test kit.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.clock.now().0)
    }

    /// Runs `work` once every `period` on the node that serves the module.
    ///
    /// The schedule is preserved across moves and restarts, so the first run may happen immediately. A tick is skipped
    /// if the previous run is still in progress or no node is serving the module. For work that must not be skipped,
    /// use [`Context::cron`].
    ///
    /// Like a method call, the work only runs on the module's current owner. A move waits up to `cluster.seal_timeout`
    /// for a run to finish, and then cancels it. Every shard, and every host of a replicated module, runs the work
    /// independently.
    ///
    /// If `work` panics, it is restarted like any other [supervised](Context::supervise) task.
    ///
    /// ```
    /// # use std::{sync::{Arc, Mutex}, time::Duration};
    /// # use outpost::Context;
    /// # fn new(ctx: Context, links: Arc<Mutex<Vec<u32>>>) {
    /// ctx.every("expire", Duration::from_secs(60), move || {
    ///     let links = Arc::clone(&links);
    ///     async move { links.lock().unwrap().clear() }
    /// });
    /// # }
    /// ```
    pub fn every<F>(&self, name: &'static str, period: Duration, work: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.clone();
        let work = callable(work);
        // Derive an offset from the shard name, so that a module's shards do not all run at the same time.
        let phase = XxHash3_64::oneshot(format!("{} {name}", self.module()).as_bytes());
        self.supervise(name, RestartPolicy::Always, move || {
            let context = context.clone();
            let work = work.clone();
            async move {
                let mut times = RunTimes::default();
                loop {
                    // Never start before the previous tick, so that a tick is not repeated if the clock goes backwards.
                    let after_ms = context.clock.now().0.max(times.next_ms);
                    times.next_ms = next_tick(after_ms, period, phase);
                    context.tasks.supervisor().set_task_times(name, times);
                    tokio::select! {
                        biased;
                        () = context.draining() => return Ok(()),
                        // The timeout bounds the wait in case the clock jumps backwards.
                        _ = timeout(period, context.clock.reaches(Timestamp(times.next_ms))) => {}
                    }
                    times.last_ms = context.clock.now().0;
                    context.trace(name, work()).await;
                }
            }
        });
    }
}

/// Returns the first tick after `after_ms`. Ticks are `period` apart and offset by `phase`.
fn next_tick(after_ms: u64, period: Duration, phase: u64) -> u64 {
    // Clamp the period to avoid a division by zero or an overflow below.
    let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).clamp(1, u64::MAX / 4);
    after_ms + period_ms - (after_ms + phase % period_ms) % period_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_does_not_depend_on_instance_start_time() {
        let day = Duration::from_secs(86_400);
        let tick_ms = next_tick(1_800_000_000_000, day, 12_345);
        assert_eq!(
            [tick_ms - 86_400_000, tick_ms - 1].map(|started_ms| next_tick(started_ms, day, 12_345)),
            [tick_ms; 2]
        );
        assert_eq!(next_tick(tick_ms, day, 12_345), tick_ms + 86_400_000);
    }
}
