//! Records a module's incidents on one node and formats them for operators. This module performs no I/O.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use indexmap::IndexMap;
use outpost_proto::{admin::v1 as admin, id::Timestamp};

use super::{Stall, escalation::Tick};

/// Number of recent incidents to retain.
const MAX_INCIDENTS: usize = 20;
/// Maximum length of a stored error message, in bytes. The full message is available in the node's logs.
const MAX_TEXT: usize = 400;
/// Minimum interval between cluster events for the same incident, so that repeats do not flood the short event log.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// An intermittent symptom, such as a stall, is considered resolved if it does not recur for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// The kind of an event reported by supervision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Incident {
    TaskRestarted,
    TaskFailed,
    TaskExited,
    CallPanicked,
    ModuleFailed,
    ModuleRestarted,
    ModuleEscalated,
    ModuleStalled,
    ModuleStuck,
    ModuleHostsLost,
    EntityBusy,
    ProblemStarted,
    ProblemResolved,
    StateLost,
}

impl Incident {
    /// Returns the event kind as a string. These values are stable, since scripts may depend on them.
    pub fn kind(self) -> &'static str {
        match self {
            Self::TaskRestarted => "task-restarted",
            Self::TaskFailed => "task-failed",
            Self::TaskExited => "task-exited",
            Self::CallPanicked => "call-panicked",
            Self::ModuleFailed => "module-failed",
            Self::ModuleRestarted => "module-restarted",
            Self::ModuleEscalated => "module-escalated",
            Self::ModuleStalled => "module-stalled",
            Self::ModuleStuck => "module-stuck",
            Self::ModuleHostsLost => "module-hosts-lost",
            Self::EntityBusy => "entity-busy",
            Self::ProblemStarted => "problem-started",
            Self::ProblemResolved => "problem-resolved",
            Self::StateLost => outpost_placement::Notice::STATE_LOST,
        }
    }
}

/// The state of a supervised task.
///
/// If several tasks share a name, operators are shown whichever of their states comes first in this enum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskState {
    /// The task failed and will not be restarted in this instance.
    Failed,
    Restarting,
    Running,
    /// The task was stopped by an operator.
    Stopped,
    /// The task is waiting for its instance to start serving.
    Waiting,
    /// The task completed successfully and will not be restarted in this instance.
    Ended,
}

impl TaskState {
    fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Restarting => "restarting",
            Self::Running => "running",
            Self::Stopped => "stopped",
            Self::Waiting => "waiting",
            Self::Ended => "exited",
        }
    }
}

/// The last and next run times of a scheduled task, in milliseconds since the Unix epoch. Zero means that there is no
/// such run.
#[derive(Debug, Clone, Copy, Default)]
pub struct RunTimes {
    pub last_ms: u64,
    pub next_ms: u64,
    /// Whether the task is a job that runs on a calendar schedule.
    pub is_job: bool,
}

/// Aggregated status of all tasks that share a name.
#[derive(Debug, Default)]
pub(super) struct TaskStatus {
    /// The restart policy. Empty for tasks started with `Context::spawn`.
    pub(super) policy: &'static str,
    pub(super) times: RunTimes,
    /// Number of live tasks in each state.
    pub(super) live: BTreeMap<TaskState, u64>,
    /// The most severe terminal state that any of these tasks has reached in the current instance.
    pub(super) end: Option<TaskState>,
    pub(super) restarts: u64,
    pub(super) failures: u64,
    pub(super) last_error: Option<(Tick, String)>,
}

impl TaskStatus {
    fn state(&self) -> TaskState {
        let live = self.live.iter().filter(|(_, count)| **count > 0).map(|(state, _)| *state);
        live.chain(self.end).min().unwrap_or(TaskState::Ended)
    }
}

/// Stall statistics for one method or task.
#[derive(Debug, Default)]
struct StallStats {
    count: u64,
    longest: Duration,
    total: Duration,
    last: Tick,
}

#[derive(Debug, Default)]
pub(super) struct IncidentHistory {
    pub(super) tasks: BTreeMap<&'static str, TaskStatus>,
    pub(super) restarts: u64,
    pub(super) failed_starts: u64,
    /// Describes the module's most recent failure and what happened as a result.
    pub(super) last_failure: String,
    /// The most recent failure that did not trigger a restart. It is reported repeatedly for as long as it persists.
    pub(super) unresolved_failure: Option<(Tick, String)>,
    stalls: BTreeMap<String, StallStats>,
    incidents: VecDeque<(Timestamp, Incident, String)>,
    announced: IndexMap<(Incident, String), Tick>,
}

impl IncidentHistory {
    /// Records an incident.
    ///
    /// Returns `true` if the incident should be published to the cluster. Returns `false` if the same incident was
    /// recently published for `subject`.
    pub(super) fn add(&mut self, now: Tick, at: Timestamp, incident: Incident, subject: &str, text: &str) -> bool {
        self.announced.retain(|_, at| now - *at < REPEAT_AFTER);
        let key = (incident, subject.to_owned());
        let is_notable = !self.announced.contains_key(&key);
        self.announced.entry(key).or_insert(now);
        // Stalls and panics can repeat rapidly, so skip the repeats to keep them from evicting other incidents.
        if is_notable || !matches!(incident, Incident::ModuleStalled | Incident::ModuleStuck | Incident::CallPanicked) {
            if self.incidents.len() == MAX_INCIDENTS {
                self.incidents.pop_front();
            }
            self.incidents.push_back((at, incident, text.to_owned()));
        }
        is_notable
    }

    pub(super) fn stalled(&mut self, now: Tick, by: &str, stall: Stall) {
        let stalled = self.stalls.entry(by.to_owned()).or_default();
        stalled.count += u64::from(stall.reported.is_zero());
        stalled.total += stall.held - stall.reported;
        stalled.longest = stalled.longest.max(stall.held);
        stalled.last = now;
    }

    /// Returns descriptions of the current failures of the module and its tasks, starting with the module's own.
    pub(super) fn current_failures(&self, now: Tick) -> impl Iterator<Item = String> {
        let failure = self
            .unresolved_failure
            .iter()
            .filter(move |(at, _)| now - *at < QUIET_PERIOD)
            .map(|(_, text)| text.clone());
        let tasks = self.tasks.iter().filter_map(move |(name, task)| match (task.state(), &task.last_error) {
            (TaskState::Failed, Some((_, error))) => Some(format!("task `{name}` failed permanently: {error}")),
            (TaskState::Stopped, _) => {
                Some(format!("task `{name}` is stopped because the placement lists it in `stopped_tasks`"))
            }
            (state, Some((at, error))) if state == TaskState::Restarting || now - *at < QUIET_PERIOD => {
                Some(format!("task `{name}` failed {}: {error}", times(task.failures)))
            }
            (TaskState::Ended, _) if task.end.is_some() => Some(format!("task `{name}` exited without an error")),
            _ => None,
        });
        failure.chain(tasks)
    }

    /// Returns a warning if `name`, an entry in `stopped_tasks`, does not match any supervised task seen on this node.
    pub(super) fn unknown_task(&self, name: &str) -> Option<String> {
        let known: Vec<&str> =
            self.tasks.iter().filter(|(_, task)| !task.policy.is_empty()).map(|(name, _)| *name).collect();
        (!known.contains(&name)).then(|| {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            truncate_message(&format!(
                "unknown task `{name}` in `stopped_tasks` (supervised tasks in this module: {known})"
            ))
        })
    }

    /// Describes the worst recent stall: the method or task that has blocked shared threads for the longest total time.
    pub(super) fn worst_stall(&self, now: Tick) -> Option<String> {
        let recent = self.stalls.iter().filter(|(_, stalled)| now - stalled.last < QUIET_PERIOD);
        let (by, stalled) = recent.max_by_key(|(_, stalled)| stalled.total)?;
        Some(format!("{by} blocked a shared worker thread {}, for up to {:.1?}", times(stalled.count), stalled.longest))
    }

    pub(super) fn has_incidents(&self) -> bool {
        !self.incidents.is_empty()
    }

    pub(super) fn report(&self) -> admin::SupervisedModule {
        let tasks = self.tasks.iter().map(|(name, task)| admin::SupervisedTask {
            name: (*name).to_owned(),
            restart: task.policy.to_owned(),
            state: task.state().as_str().to_owned(),
            running: task.live.get(&TaskState::Running).copied().unwrap_or_default(),
            restarts: task.restarts,
            failures: task.failures,
            last_error: task.last_error.as_ref().map(|(_, error)| error.clone()).unwrap_or_default(),
            last_run_ms: task.times.last_ms,
            next_run_ms: task.times.next_ms,
            is_job: task.times.is_job,
        });
        let stalls = self.stalls.iter().map(|(by, stalled)| admin::Stall {
            source: by.clone(),
            count: stalled.count,
            longest_ms: stalled.longest.as_millis() as u64,
            total_ms: stalled.total.as_millis() as u64,
        });
        let history = self.incidents.iter().map(|(at, incident, text)| admin::Incident {
            at_ms: at.0,
            kind: incident.kind().to_owned(),
            text: text.clone(),
        });
        admin::SupervisedModule {
            restarts: self.restarts,
            failed_starts: self.failed_starts,
            last_error: self.last_failure.clone(),
            tasks: tasks.collect(),
            stalls: stalls.collect(),
            history: history.collect(),
            ..admin::SupervisedModule::default()
        }
    }
}

/// Truncates an error message to [`MAX_TEXT`] bytes and replaces control characters so that it fits on one line.
pub(super) fn truncate_message(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_TEXT)].replace(char::is_control, " ")
}

pub(super) fn times(count: u64) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovered_task_is_no_longer_reported() {
        let mut history = IncidentHistory::default();
        let last_error = Some((Tick::ZERO, "no feed".to_owned()));
        let live = BTreeMap::from([(TaskState::Restarting, 1)]);
        history.tasks.insert("rates", TaskStatus { failures: 1, last_error, live, ..TaskStatus::default() });
        let later = Duration::from_secs(20);
        assert_eq!(history.current_failures(later).collect::<Vec<_>>(), ["task `rates` failed once: no feed"]);
        history.tasks.get_mut("rates").unwrap().live = BTreeMap::from([(TaskState::Running, 1)]);
        assert_eq!(history.current_failures(later).count(), 0);
        assert_eq!(history.report().tasks[0].last_error, "no feed");
    }
}
