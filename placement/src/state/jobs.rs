//! Tracks the runs of scheduled jobs, so that each occurrence runs on only one node in the cluster.

use outpost_proto::{
    delivery::Attempts,
    id::{Incarnation, ModuleName, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{EventDraft, Rejection, State};

/// The state of a scheduled job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Index of the entry that last changed this record.
    pub version: u64,
    /// Cron expression, including its time zone.
    pub cron: String,
    /// All occurrences scheduled up to this time have been handled.
    pub done_until: Timestamp,
    /// Time at which the most recent run started.
    pub started_at: Option<Timestamp>,
    /// Process that is currently running the job, if any.
    pub runner: Option<Incarnation>,
    pub attempts: Attempts,
    /// Whether the job should run immediately regardless of its schedule, because an operator requested a run or a move
    /// cancelled the previous one.
    pub is_requested: bool,
}

impl Job {
    /// Returns `true` if the record has a timestamp too far in the future to be explained by a normal clock adjustment.
    ///
    /// The threshold is three hours, the same as in Vixie cron.
    pub fn is_ahead_of(&self, now: Timestamp) -> bool {
        const THREE_HOURS_MS: u64 = 3 * 3_600_000;
        self.done_until.max(self.started_at.unwrap_or_default()).0 > now.0.saturating_add(THREE_HOURS_MS)
    }
}

/// A change to a job's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobChange {
    /// Replaces the record if its current version matches `record.version`, which is 0 for a new job. `step` and `text`
    /// describe the resulting event.
    Set { record: Box<Job>, step: JobStep, text: String },
    /// Requests an immediate run.
    Request,
}

/// The kind of event emitted when a job's record changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStep {
    Scheduled,
    Requested,
    Started,
    Done,
}

impl JobStep {
    fn event(self) -> &'static str {
        match self {
            Self::Scheduled => "task-scheduled",
            Self::Requested => "task-requested",
            Self::Started => "task-started",
            Self::Done => "task-completed",
        }
    }
}

impl State {
    /// Returns the record of the given job, if it exists.
    pub fn job(&self, module: &str, name: &str) -> Option<&Job> {
        self.jobs.get(module)?.get(name)
    }

    /// Returns `true` if the job may still be running on another host of the given module or shard.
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
        let known = self.job(module.as_str(), name).cloned();
        let (job, kind, text) = match (known, change) {
            (known, JobChange::Set { record, step, text }) => {
                if known.unwrap_or_default().version != record.version {
                    let problem = format!("job `{name}` was modified concurrently by another node");
                    return Err(Rejection::InvalidChange { module: module.clone(), problem });
                }
                (Job::clone(record), step.event(), text.as_str())
            }
            (Some(job), JobChange::Request) => {
                // A manual run resets the attempt count of a dead-lettered job.
                let attempts = if job.attempts.is_dead_letter { Attempts::default() } else { job.attempts };
                (Job { is_requested: true, attempts, ..job }, JobStep::Requested.event(), "was triggered manually")
            }
            (None, JobChange::Request) => {
                let names: Vec<&str> =
                    self.jobs.get(module.as_str()).into_iter().flatten().map(|(name, _)| &**name).collect();
                let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                let problem = format!("job `{name}` not found (available jobs: {names})");
                return Err(Rejection::InvalidChange { module: module.clone(), problem });
            }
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
    fn only_one_host_can_start_a_run() {
        let office = ModuleName::parse("office").unwrap();
        let mut state = State { index: 7, ..State::default() };
        let start = JobChange::Set { record: Box::default(), step: JobStep::Started, text: String::new() };
        assert!(state.change_job(&office, "report", &start).is_ok());
        assert!(state.change_job(&office, "report", &start).is_err());
    }

    #[test]
    fn is_ahead_tolerates_small_clock_adjustments() {
        let job = Job { done_until: Timestamp(86_400_000), ..Job::default() };
        assert!(job.is_ahead_of(Timestamp(0)));
        assert!(!job.is_ahead_of(Timestamp(86_399_000)));
    }
}
