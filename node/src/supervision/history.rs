//! Remembers what has happened to one module on one node, and puts it into words. Pure.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use outpost_proto::{admin::v1 as admin, id::Timestamp};

use super::{Stall, escalation::Tick};

/// The number of incidents that are kept.
const KEPT: usize = 20;
/// The most bytes of an error that are kept. The node's log has the rest.
const MAX_TEXT: usize = 400;
/// The cluster hears of a repeated incident once within this time. Its list of events is short.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// A trouble that comes in bursts, such as a stall, has no end of its own. It is over when it has not come for this long.
const OVER_AFTER: Duration = Duration::from_secs(10);

/// The kinds of events that supervision reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Incident {
    TaskRestarted,
    TaskFailed,
    TaskEnded,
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
    /// Returns the kind of the event. Scripts may rely on these words.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::TaskRestarted => "task-restarted",
            Self::TaskFailed => "task-failed",
            Self::TaskEnded => "task-ended",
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

/// The states of a task. If several tasks have one name, operators see the first of their states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskState {
    /// The task has failed, and does not start again in this instance.
    Failed,
    Restarting,
    Running,
    /// An operator has stopped the task.
    Stopped,
    /// The task waits until its instance serves.
    Waiting,
    /// The task has ended without an error, and does not start again in this instance.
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
            Self::Ended => "ended",
        }
    }
}

/// The runs of a task on a schedule, in milliseconds since 1970. 0 stands for none.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RunTimes {
    pub(crate) last_ms: u64,
    pub(crate) next_ms: u64,
    /// Whether the runs are those of a calendar.
    pub(crate) is_job: bool,
}

/// The tasks of one name.
#[derive(Debug, Default)]
pub(super) struct Task {
    /// The restart rule; empty for a task of `Context::spawn`.
    pub(super) rule: &'static str,
    pub(super) times: RunTimes,
    /// The number of live tasks in each state.
    pub(super) live: BTreeMap<TaskState, u64>,
    /// The worst final state of a task of the present instance.
    pub(super) end: Option<TaskState>,
    pub(super) restarts: u64,
    pub(super) failures: u64,
    pub(super) last_error: Option<(Tick, String)>,
}

impl Task {
    fn state(&self) -> TaskState {
        let live = self.live.iter().filter(|(_, count)| **count > 0).map(|(state, _)| *state);
        live.chain(self.end).min().unwrap_or(TaskState::Ended)
    }
}

/// The stalls of one method or task.
#[derive(Debug, Default)]
struct StallStats {
    count: u64,
    longest: Duration,
    total: Duration,
    last: Tick,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) tasks: BTreeMap<&'static str, Task>,
    pub(super) restarts: u64,
    pub(super) failed_starts: u64,
    /// The module's last failure, with what followed.
    pub(super) last_failure: String,
    /// The last failure that no restart has followed. Its reporter repeats it while it lasts.
    pub(super) unmended: Option<(Tick, String)>,
    stalls: BTreeMap<String, StallStats>,
    incidents: VecDeque<(Timestamp, Incident, String)>,
    announced: BTreeMap<(Incident, String), Tick>,
}

impl History {
    /// Keeps an incident. Returns whether the cluster should hear of it: it is the first about `subject` for a while.
    pub(super) fn add(&mut self, now: Tick, at: Timestamp, incident: Incident, subject: &str, text: &str) -> bool {
        self.announced.retain(|_, at| now - *at < REPEAT_AFTER);
        let key = (incident, subject.to_owned());
        let is_news = !self.announced.contains_key(&key);
        self.announced.entry(key).or_insert(now);
        if is_news || !matches!(incident, Incident::ModuleStalled | Incident::ModuleStuck) {
            if self.incidents.len() == KEPT {
                self.incidents.pop_front();
            }
            self.incidents.push_back((at, incident, text.to_owned()));
        }
        is_news
    }

    pub(super) fn stalled(&mut self, now: Tick, by: &str, stall: Stall) {
        let stalled = self.stalls.entry(by.to_owned()).or_default();
        stalled.count += u64::from(stall.reported.is_zero());
        stalled.total += stall.held - stall.reported;
        stalled.longest = stalled.longest.max(stall.held);
        stalled.last = now;
    }

    /// Returns the present troubles of the module and its tasks, the worst first.
    pub(super) fn troubles(&self, now: Tick) -> impl Iterator<Item = String> {
        let failure = self.unmended.iter().filter(move |(at, _)| now - *at < OVER_AFTER).map(|(_, text)| text.clone());
        let tasks = self.tasks.iter().filter_map(move |(name, task)| match (task.state(), &task.last_error) {
            (TaskState::Failed, Some((_, error))) => Some(format!("task `{name}` has failed for good: {error}")),
            (TaskState::Stopped, _) => Some(format!("task `{name}` is stopped (`stopped_tasks` of the placement)")),
            (state, Some((at, error))) if state == TaskState::Restarting || now - *at < OVER_AFTER => {
                Some(format!("task `{name}` has failed {}: {error}", times(task.failures)))
            }
            (TaskState::Ended, _) if task.end.is_some() => Some(format!("task `{name}` has ended without an error")),
            _ => None,
        });
        failure.chain(tasks)
    }

    /// Returns a warning for a name in `stopped_tasks` that no supervised task has had on this node.
    pub(super) fn unknown_task(&self, name: &str) -> Option<String> {
        let known: Vec<&str> =
            self.tasks.iter().filter(|(_, task)| !task.rule.is_empty()).map(|(name, _)| *name).collect();
        (!known.contains(&name)).then(|| {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            clip(&format!("`stopped_tasks` names the unknown task `{name}`; the module's supervised tasks: {known}"))
        })
    }

    /// Describes the method or task that has held shared threads for the longest time, if that was recently.
    pub(super) fn worst_stall(&self, now: Tick) -> Option<String> {
        let recent = self.stalls.iter().filter(|(_, stalled)| now - stalled.last < OVER_AFTER);
        let (by, stalled) = recent.max_by_key(|(_, stalled)| stalled.total)?;
        Some(format!("{by} has held a shared thread {}, for up to {:.1?}", times(stalled.count), stalled.longest))
    }

    pub(super) fn has_incidents(&self) -> bool {
        !self.incidents.is_empty()
    }

    pub(super) fn report(&self) -> admin::SupervisedModule {
        let tasks = self.tasks.iter().map(|(name, task)| admin::SupervisedTask {
            name: (*name).to_owned(),
            restart: task.rule.to_owned(),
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

/// Returns the beginning of an error, on one line.
pub(super) fn clip(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_TEXT)].replace(char::is_control, " ")
}

pub(super) fn times(count: u64) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_that_runs_again_is_no_trouble() {
        let mut history = History::default();
        let last_error = Some((Tick::ZERO, "no feed".to_owned()));
        let live = BTreeMap::from([(TaskState::Restarting, 1)]);
        history.tasks.insert("rates", Task { failures: 1, last_error, live, ..Task::default() });
        let later = Duration::from_secs(20);
        assert_eq!(history.troubles(later).collect::<Vec<_>>(), ["task `rates` has failed once: no feed"]);
        history.tasks.get_mut("rates").unwrap().live = BTreeMap::from([(TaskState::Running, 1)]);
        assert_eq!(history.troubles(later).count(), 0);
        assert_eq!(history.report().tasks[0].last_error, "no feed");
    }
}
