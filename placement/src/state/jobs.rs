//! Remembers the runs of jobs on a schedule, so that each is made once in the cluster.

use outpost_proto::id::{Incarnation, ModuleName, Timestamp};
use serde::{Deserialize, Serialize};

use super::{EventDraft, Rejection, State};

/// The record of one job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The index of the entry that last changed the record.
    pub version: u64,
    /// No time up to this one is due any more.
    pub done_until: Timestamp,
    /// The beginning of the last run.
    pub began: Option<Timestamp>,
    /// The process that has begun a run, and has not ended it.
    pub runner: Option<Incarnation>,
    /// How often that run was begun.
    pub attempts: u32,
    /// Whether an operator has asked for a run.
    pub is_requested: bool,
}

impl Job {
    /// Returns whether the record has a time that no correction of a good clock can explain. Vixie cron draws the line there too.
    pub fn is_ahead_of(&self, now: Timestamp) -> bool {
        const THREE_HOURS_MS: u64 = 3 * 3_600_000;
        self.done_until.max(self.began.unwrap_or_default()).0 > now.0.saturating_add(THREE_HOURS_MS)
    }
}

/// A change of a job's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobChange {
    /// Adds a new job, or takes back the times of a clock that was ahead. The next run is the first one after this time.
    Enroll(Timestamp),
    /// Begins a run, if the record still has version `expect`.
    Begin { expect: u64, by: Incarnation, at: Timestamp },
    /// Ends the run of a process. The text is its error, if it has failed.
    End { by: Incarnation, error: Option<String> },
    /// Asks for a run now.
    Request,
}

impl State {
    /// Returns the record of a module's job.
    pub fn job(&self, module: &str, name: &str) -> Option<&Job> {
        self.jobs.get(module)?.get(name)
    }

    /// Returns whether another host of a module, or of its shard, may still be at a job's run.
    pub fn runs_elsewhere(&self, job: &Job, shard: &ModuleName, me: &Incarnation) -> bool {
        let Some(runner) = job.runner.as_ref().filter(|runner| runner.node != me.node) else { return false };
        let is_host = self.assignments.get(shard).is_some_and(|it| it.hosts().contains(&&runner.node));
        is_host && self.incarnation(&runner.node).as_ref() == Some(runner)
    }

    pub(super) fn change_job(
        &mut self,
        module: &ModuleName,
        name: &str,
        change: &JobChange,
    ) -> Result<EventDraft, Rejection> {
        let refuse = |problem: String| Err(Rejection::Phase { module: module.clone(), problem });
        let (job, kind, text) = match (self.job(module.as_str(), name).cloned(), change) {
            (None, JobChange::Enroll(now)) => {
                (Job { done_until: *now, ..Job::default() }, "task-scheduled", "is on the schedule".to_owned())
            }
            (Some(job), JobChange::Enroll(now)) if job.is_ahead_of(*now) => {
                let text = "last ran by a clock that was ahead, and follows the present one".to_owned();
                (Job { done_until: *now, began: None, ..job }, "task-scheduled", text)
            }
            (None, _) => {
                let names = self.jobs.get(module.as_str()).into_iter().flat_map(|jobs| jobs.keys().cloned());
                let names = Some(names.collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty());
                return refuse(format!("it has no job `{name}`; its jobs: {}", names.as_deref().unwrap_or("none")));
            }
            (Some(job), JobChange::Begin { expect, by, at }) if job.version == *expect => {
                let attempts = job.attempts + 1;
                let job = Job { began: Some(*at), runner: Some(by.clone()), attempts, is_requested: false, ..job };
                (job, "task-begun", format!("begins on {}", by.node))
            }
            (Some(job), JobChange::End { by, error }) if job.runner.as_ref() == Some(by) => {
                let done_until = job.done_until.max(job.began.unwrap_or_default());
                let text = error.as_ref().map_or("is done".to_owned(), |error| format!("has failed: {error}"));
                (Job { done_until, runner: None, attempts: 0, ..job }, "task-done", text)
            }
            (Some(job), JobChange::Request) => {
                (Job { is_requested: true, ..job }, "task-requested", "is to run now".to_owned())
            }
            (Some(_), _) => return refuse(format!("another node has changed its job `{name}`")),
        };
        let job = Job { version: self.index, ..job };
        self.jobs.entry(module.to_string()).or_default().insert(name.to_owned(), job);
        Ok(EventDraft::new(kind, format!("job `{name}` of {module} {text}")).about(module))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_that_was_enrolled_by_a_wrong_clock_follows_the_right_one() {
        const DAY_MS: u64 = 86_400_000;
        let office = ModuleName::parse("office").unwrap();
        let mut state = State::default();
        let mut enroll = |at_ms| state.change_job(&office, "report", &JobChange::Enroll(Timestamp(at_ms))).is_ok();
        assert_eq!(
            [400 * DAY_MS, 400 * DAY_MS - 1000, DAY_MS, 2 * DAY_MS].map(&mut enroll),
            [true, false, true, false]
        );
        assert_eq!(state.job("office", "report").unwrap().done_until, Timestamp(DAY_MS));
    }
}
