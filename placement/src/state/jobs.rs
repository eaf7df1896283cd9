//! Remembers the runs of jobs on a schedule, so that each is made once in the cluster.

use outpost_proto::{
    delivery::Attempts,
    id::{Incarnation, ModuleName, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{EventDraft, Rejection, State};

/// The record of one job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The index of the entry that last changed the record.
    pub version: u64,
    /// The cron expression and its time zone.
    pub cron: String,
    /// No time up to this one is due any more.
    pub done_until: Timestamp,
    /// The beginning of the last run.
    pub began: Option<Timestamp>,
    /// The process that has begun a run, and has not ended it.
    pub runner: Option<Incarnation>,
    pub attempts: Attempts,
    /// Whether a run is due now, whatever the calendar says: an operator has asked for it, or a move has cancelled the last one.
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
    /// Replaces the record, if it still has the version in `record`. A new job has version 0. `step` and `text` are for the event.
    Set { record: Box<Job>, step: JobStep, text: String },
    /// Asks for a run now.
    Request,
}

/// The kind of event that a change of a job's record emits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStep {
    Scheduled,
    Requested,
    Begun,
    Done,
}

impl JobStep {
    fn event(self) -> &'static str {
        match self {
            Self::Scheduled => "task-scheduled",
            Self::Requested => "task-requested",
            Self::Begun => "task-started",
            Self::Done => "task-completed",
        }
    }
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
        let known = self.job(module.as_str(), name).cloned();
        let (job, kind, text) = match (known, change) {
            (known, JobChange::Set { record, step, text }) => {
                if known.unwrap_or_default().version != record.version {
                    let problem = format!("another node has changed its job `{name}`");
                    return Err(Rejection::Phase { module: module.clone(), problem });
                }
                (Job::clone(record), step.event(), text.as_str())
            }
            (Some(job), JobChange::Request) => {
                let attempts = if job.attempts.is_dead_letter { Attempts::default() } else { job.attempts };
                (Job { is_requested: true, attempts, ..job }, JobStep::Requested.event(), "is to run now")
            }
            (None, JobChange::Request) => {
                let names: Vec<&str> =
                    self.jobs.get(module.as_str()).into_iter().flatten().map(|(name, _)| &**name).collect();
                let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                let problem = format!("it has no job `{name}`; its jobs: {names}");
                return Err(Rejection::Phase { module: module.clone(), problem });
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
    fn only_one_of_two_hosts_begins_a_run() {
        let office = ModuleName::parse("office").unwrap();
        let mut state = State { index: 7, ..State::default() };
        let begin = JobChange::Set { record: Box::default(), step: JobStep::Begun, text: String::new() };
        assert!(state.change_job(&office, "report", &begin).is_ok());
        assert!(state.change_job(&office, "report", &begin).is_err());
    }

    #[test]
    fn record_is_ahead_only_beyond_what_a_good_clock_may_be_corrected_by() {
        let job = Job { done_until: Timestamp(86_400_000), ..Job::default() };
        assert!(job.is_ahead_of(Timestamp(0)));
        assert!(!job.is_ahead_of(Timestamp(86_399_000)));
    }
}
