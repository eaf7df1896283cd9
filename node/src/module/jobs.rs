//! Runs work on a schedule: once in the cluster by a calendar, or on each instance at a pace.

use std::{
    panic::AssertUnwindSafe,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use outpost_placement::{Command, Job, JobChange};
use outpost_proto::{id::ModuleName, text::with_causes};
use tokio::time::{sleep, timeout};
use twox_hash::XxHash3_64;

use super::{
    Context, Restart,
    context::{Proposer, shared},
};
use crate::{BoxError, context::panics::panic_text, outbox::cron::Cron, supervision::RunTimes};

/// The pause before the log is asked again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a run is begun, if crashes or moves cut it short.
const MAX_ATTEMPTS: u32 = 3;
/// The most bytes of an error that the log gets.
const MAX_ERROR: usize = 300;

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
        let work = shared(work);
        // The shards of a module must not all run at once.
        let phase = XxHash3_64::oneshot(format!("{} {name}", self.module()).as_bytes());
        self.supervise(name, Restart::Always, move || {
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
                        _ = timeout(period, context.clock.reaches(times.next_ms)) => {}
                    }
                    times.last_ms = context.clock.now().0;
                    context.trace(name, work()).await;
                }
            }
        });
    }

    /// Runs `work` at the times of a calendar, once in the cluster, however many hosts or shards the module has.
    ///
    /// The cluster remembers the last run. So all times that were missed in an outage lead to one run. A run that a crash or a
    /// move cuts short begins again, three times at most. After an error or a panic, the job waits for its next time.
    ///
    /// `outpost tree` shows the last and the next run, and `outpost run MODULE NAME` starts one now.
    ///
    /// ```
    /// # use outpost::{BoxError, Context, Cron};
    /// # async fn send_report() -> Result<(), BoxError> { Ok(()) }
    /// # fn new(ctx: Context) -> Result<(), BoxError> {
    /// ctx.cron("report", Cron::new("0 9 * * MON", "Europe/Berlin")?, send_report);
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// If the instance has a job of this name. In a factory, that fails the module's start.
    pub fn cron<F>(&self, name: &'static str, cron: Cron, work: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        assert!(self.ownership.add_job(name), "there are two jobs `{name}`; give each its own name");
        // One shard has the first hash, also after a split.
        let Some(proposer) = self.ownership.proposer().filter(|_| self.range().first() == 0) else { return };
        self.tasks.supervisor().task_timed(name, RunTimes { is_job: true, ..RunTimes::default() });
        let job = CronJob { context: self.clone(), proposer, name, cron };
        let work = shared(work);
        self.supervise(name, Restart::Always, move || {
            let work = work.clone();
            job.clone().keep(Box::new(move || work().boxed()))
        });
    }
}

/// Returns the first time after `after_ms` that is a whole number of periods from `phase`.
fn next_beat(after_ms: u64, period: Duration, phase: u64) -> u64 {
    let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).clamp(1, u64::MAX / 4);
    after_ms + period_ms - (after_ms + phase % period_ms) % period_ms
}

type JobWork = Box<dyn FnMut() -> BoxFuture<'static, Result<(), BoxError>> + Send>;

#[derive(Clone)]
struct CronJob {
    context: Context,
    proposer: Proposer,
    name: &'static str,
    cron: Cron,
}

impl CronJob {
    /// Makes each run that is due, until the module moves or stops.
    async fn keep(self, mut work: JobWork) -> Result<(), BoxError> {
        loop {
            let job = tokio::select! {
                biased;
                () = self.context.draining() => return Ok(()),
                job = self.begin() => job,
            };
            let error = if job.attempts < MAX_ATTEMPTS {
                self.run(&mut work).await.err()
            } else {
                Some(format!("crashes or moves have cut it short {MAX_ATTEMPTS} times"))
            };
            if let Some(error) = &error {
                self.context.tasks.supervisor().task_failed(self.name, error);
            }
            let error = error.map(|error| error[..error.floor_char_boundary(MAX_ERROR)].to_owned());
            let end = JobChange::End { by: self.proposer.me.clone(), error };
            while self.record().is_some_and(|job| job.runner.as_ref() == Some(&self.proposer.me)) {
                self.propose(end.clone()).await;
            }
        }
    }

    async fn run(&self, work: &mut JobWork) -> Result<(), String> {
        let run = self.context.trace(self.name, async move { work().await }.boxed());
        match AssertUnwindSafe(run).catch_unwind().await {
            Ok(ended) => ended.map_err(|error| with_causes(&*error)),
            Err(panic) => Err(format!("panic: {}", panic_text(&*panic))),
        }
    }

    /// Waits until a run is due, and the log has given it to this node. Returns the record as it was before.
    async fn begin(&self) -> Job {
        let Proposer { me, .. } = &self.proposer;
        let clock = &self.context.clock;
        let mut states = self.context.ownership.states();
        loop {
            let now = clock.until_trusted().await;
            let state = states.borrow_and_update().clone();
            let job = state.job(self.context.module().module(), self.name);
            let Some(job) = job.filter(|job| !job.is_ahead_of(now)).cloned() else {
                self.propose(JobChange::Enroll(now)).await;
                continue;
            };
            let due_ms = self.due_ms(&job, now.0);
            let last_ms = job.began.unwrap_or_default().0;
            let times = RunTimes { last_ms, next_ms: due_ms.unwrap_or_default(), is_job: true };
            self.context.tasks.supervisor().task_timed(self.name, times);
            let due_ms = due_ms.filter(|_| !state.runs_elsewhere(&job, self.context.module(), me));
            if due_ms.is_some_and(|due_ms| due_ms <= now.0) {
                if self.propose(JobChange::Begin { expect: job.version, by: me.clone(), at: now }).await {
                    self.context.tasks.supervisor().task_timed(self.name, RunTimes { last_ms: now.0, ..times });
                    return job;
                }
                continue;
            }
            // The next look comes soon in any case, since the clock may be set back.
            let due = clock.sleep(
                due_ms.map_or(Duration::MAX, |due_ms| Duration::from_millis(due_ms.saturating_sub(clock.now().0))),
            );
            tokio::select! {
                () = due => {}
                Ok(()) = states.changed() => {}
            }
        }
    }

    /// Returns the time of the next run. That of a requested or an unfinished one has passed.
    fn due_ms(&self, job: &Job, now_ms: u64) -> Option<u64> {
        let is_owed = job.is_requested || job.runner.is_some();
        if is_owed {
            Some(job.began.unwrap_or(job.done_until).0.min(now_ms))
        } else {
            self.cron.next_ms(job.done_until.0)
        }
    }

    fn record(&self) -> Option<Job> {
        self.context.ownership.states().borrow().job(self.context.module().module(), self.name).cloned()
    }

    /// Returns whether the log has taken a change. This node then knows of it.
    async fn propose(&self, change: JobChange) -> bool {
        let module = ModuleName::parse(self.context.module().module()).expect("a shard is named after its module");
        let command = Command::Job { module, name: self.name.to_owned(), change };
        let mut states = self.context.ownership.states();
        states.mark_unchanged();
        let proposal = self.proposer.propose.upgrade().map(|propose| propose(command));
        let Some(index) = OptionFuture::from(proposal).await.flatten() else {
            // Another node may have been first, and the next state tells that.
            tokio::select! {
                Ok(()) = states.changed() => {}
                () = sleep(RETRY_AFTER) => {}
            }
            return false;
        };
        states.wait_for(|state| state.index >= index).await.is_ok()
    }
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
