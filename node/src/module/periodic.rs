//! Runs work at a fixed interval on each instance that serves.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outpost_proto::id::Timestamp;
use tokio::time::timeout;
use twox_hash::XxHash3_64;

use super::{Context, RestartPolicy, context::callable};
use crate::supervision::RunTimes;

impl Context {
    /// Returns the cluster's time, by which reminders fire and jobs run. The test kit can turn it ahead.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.clock.now().0)
    }

    /// Runs `work` again and again on the node that serves the module, once in each period.
    ///
    /// The runs keep their times through moves and restarts, so the first one may come at once. A time is skipped if the last
    /// run still goes on, or if no node serves the module. For work that must not be skipped, use [`Context::cron`].
    ///
    /// The work is like a call of the module: only the owner runs it, through moves and crashes. A move waits until the
    /// work has ended, for `cluster.seal_timeout` at most, and then drops it. Each shard, and each host of a replicated module,
    /// runs the work. A panic in the work is the failure of a [supervised](Context::supervise) task, which starts again.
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
        // The shards of a module must not all run at once.
        let phase = XxHash3_64::oneshot(format!("{} {name}", self.module()).as_bytes());
        self.supervise(name, RestartPolicy::Always, move || {
            let context = context.clone();
            let work = work.clone();
            async move {
                let mut times = RunTimes::default();
                loop {
                    let after_ms = context.clock.now().0.max(times.next_ms);
                    times.next_ms = next_beat(after_ms, period, phase);
                    context.tasks.supervisor().task_timed(name, times);
                    tokio::select! {
                        biased;
                        () = context.draining() => return Ok(()),
                        // The limit is for a clock that goes back.
                        _ = timeout(period, context.clock.reaches(Timestamp(times.next_ms))) => {}
                    }
                    times.last_ms = context.clock.now().0;
                    context.trace(name, work()).await;
                }
            }
        });
    }
}

/// Returns the first time after `after_ms` that is a whole number of periods from `phase`.
fn next_beat(after_ms: u64, period: Duration, phase: u64) -> u64 {
    let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).clamp(1, u64::MAX / 4);
    after_ms + period_ms - (after_ms + phase % period_ms) % period_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beat_does_not_depend_on_when_an_instance_began() {
        let day = Duration::from_secs(86_400);
        let beat_ms = next_beat(1_800_000_000_000, day, 12_345);
        assert_eq!([beat_ms - 86_400_000, beat_ms - 1].map(|began_ms| next_beat(began_ms, day, 12_345)), [beat_ms; 2]);
        assert_eq!(next_beat(beat_ms, day, 12_345), beat_ms + 86_400_000);
    }
}
