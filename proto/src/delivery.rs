//! Types for storing and reporting deliveries, which include events, one-way calls, reminders and job runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::admin::v1::{Backlog, Delivery, MethodBacklog, change_deliveries_request::Action};

/// The name that stands for all deliveries, including reminders and cron jobs, where a method is paused or resumed.
pub const ALL_DELIVERIES: &str = "*";
/// The name under which the output and the deleted prefixes of jobs are recorded, as if they belonged to a module.
pub const JOBS_MODULE: &str = "outpost-jobs";

/// The kind of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryKind {
    /// An event or a one-way call.
    Call,
    /// A timer scheduled by an entity.
    Reminder,
    /// A background job.
    Job,
    /// A run of a cron job.
    Cron,
}

impl DeliveryKind {
    /// All delivery kinds.
    pub const ALL: [Self; 4] = [Self::Call, Self::Reminder, Self::Job, Self::Cron];

    /// Returns the name used for this kind in the admin API and in metric labels.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Reminder => "reminder",
            Self::Job => "job",
            Self::Cron => "cron",
        }
    }
}

/// The state of a job.
///
/// ```text
/// scheduled ─▶ ready ─▶ running ─▶ succeeded
///     ▲                    ├─────▶ dead letter
///     └────── retry ───────┘       any unfinished job can also end as failed or cancelled
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum JobState {
    /// The job is delayed, or is waiting for a retry.
    Scheduled,
    /// The job is waiting for an earlier one that has to finish first.
    Blocked,
    /// The job is due. It may be held back by a limit or a pause.
    Ready,
    /// An attempt is in progress.
    Running,
    /// The job has run out of attempts, and is kept until an operator retries or cancels it.
    DeadLetter,
    /// An attempt has succeeded.
    Succeeded,
    /// The job has missed its deadline or given up, or its reply has reported a failure.
    Failed,
    /// The job was cancelled.
    Cancelled,
}

impl JobState {
    /// All states.
    pub const ALL: [Self; 8] = [
        Self::Running,
        Self::DeadLetter,
        Self::Ready,
        Self::Scheduled,
        Self::Blocked,
        Self::Succeeded,
        Self::Failed,
        Self::Cancelled,
    ];

    /// Returns the name of the state, such as `dead-letter`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Blocked => "blocked",
            Self::Ready => "ready",
            Self::Running => "running",
            Self::DeadLetter => "dead-letter",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns the state with the given [name](JobState::as_str).
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.as_str() == name)
    }

    /// Returns `true` if the job will never run again.
    #[must_use]
    pub const fn is_finished(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }
}

/// The retry state of a single delivery.
///
/// This type is persisted in the store and in snapshots, so its field tags must never change.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct Attempts {
    /// Number of attempts started so far.
    #[prost(uint32, tag = "1")]
    pub count: u32,
    /// Whether an attempt is in progress. If a new owner finds this flag set, the attempt was interrupted.
    #[prost(bool, tag = "2")]
    pub is_running: bool,
    /// Number of attempts that were interrupted by a crash or forcibly cancelled.
    #[prost(uint32, tag = "3")]
    pub crashes: u32,
    /// Whether the delivery has been dead-lettered and requires operator action.
    #[prost(bool, tag = "4")]
    pub is_dead_letter: bool,
    /// Error from the most recent attempt.
    #[prost(string, tag = "5")]
    pub error: String,
    /// Earliest time for the next attempt, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "6")]
    pub retry_ms: u64,
    /// Time of the first failure since the last success, in milliseconds since the Unix epoch.
    ///
    /// For a recurring delivery, this is not reset between periods.
    #[prost(uint64, optional, tag = "7")]
    pub failing_since_ms: Option<u64>,
    /// Length of the delay that ends at `retry_ms`, in milliseconds. It limits the wait if the clock was wrong.
    #[prost(uint64, tag = "8")]
    #[serde(default)]
    pub delay_ms: u64,
    /// Time at which the method first asked to be retried later, in milliseconds since the Unix epoch.
    #[prost(uint64, optional, tag = "9")]
    #[serde(default)]
    pub deferred_since_ms: Option<u64>,
    /// The process that is still running an attempt, although it has given up the sender's shard.
    #[prost(message, optional, tag = "10")]
    #[serde(skip)]
    pub claim: Option<AttemptClaim>,
    /// Whether a slow attempt is in progress. Unlike `is_running`, this doesn't make a crash count against the delivery.
    #[prost(bool, tag = "11")]
    #[serde(skip)]
    pub is_slow: bool,
}

/// A process's claim on a call whose attempt it is running.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AttemptClaim {
    /// Name of the node.
    #[prost(string, tag = "1")]
    pub node: String,
    /// Generation of the node's process.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// Time by which the attempt has timed out, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub until_ms: u64,
}

impl Attempts {
    /// Returns `delivery` with its attempt count, dead-letter flag and error filled in from this state.
    #[must_use]
    pub fn describe(&self, delivery: Delivery) -> Delivery {
        Delivery { attempts: self.count, is_dead_letter: self.is_dead_letter, error: self.error.clone(), ..delivery }
    }
}

impl Action {
    /// Returns `true` if the action retries deliveries, and `false` if it discards them.
    #[must_use]
    pub fn is_retry(self) -> bool {
        matches!(self, Self::Retry | Self::RetryPending)
    }

    /// Returns `true` if the action is not limited to dead letters.
    #[must_use]
    pub fn includes_pending(self) -> bool {
        matches!(self, Self::RetryPending | Self::DiscardPending)
    }
}

impl Backlog {
    /// Aggregates the backlogs of several shards or nodes.
    ///
    /// The result contains one backlog per kind and target, sorted by kind and then by target.
    #[must_use]
    pub fn merged(parts: Vec<Self>) -> Vec<Self> {
        let mut sums: BTreeMap<(String, String), Self> = BTreeMap::new();
        for part in parts {
            let sum = sums.entry((part.kind.clone(), part.target.clone())).or_default();
            sum.kind = part.kind;
            sum.target = part.target;
            sum.waiting += part.waiting;
            sum.dead_letters += part.dead_letters;
            sum.delivered += part.delivered;
            sum.lag_ms = sum.lag_ms.max(part.lag_ms);
            sum.next_attempt_ms = sum.next_attempt_ms.into_iter().chain(part.next_attempt_ms).min();
            if sum.error.is_empty() {
                sum.error = part.error;
            }
            sum.methods.extend(part.methods);
        }
        for sum in sums.values_mut() {
            sum.methods = MethodBacklog::merged(std::mem::take(&mut sum.methods));
        }
        sums.into_values().collect()
    }
}

impl MethodBacklog {
    /// Aggregates the backlogs of several shards, nodes or senders into one backlog per method, sorted by path.
    #[must_use]
    pub fn merged(parts: Vec<Self>) -> Vec<Self> {
        let mut sums: BTreeMap<String, Self> = BTreeMap::new();
        for part in parts {
            let sum = sums.entry(part.method.clone()).or_default();
            sum.method = part.method;
            sum.pending += part.pending;
            sum.running += part.running;
            sum.throttled += part.throttled;
            sum.dead_letters += part.dead_letters;
            sum.delivered += part.delivered;
            sum.interrupted += part.interrupted;
            sum.lag_ms = sum.lag_ms.max(part.lag_ms);
            if sum.error.is_empty() {
                sum.error = part.error;
            }
        }
        sums.into_values().collect()
    }

    /// Returns the number of pending calls that are not running, throttled or dead-lettered.
    #[must_use]
    pub fn waiting(&self) -> u64 {
        // The counters are not read atomically, so their sum can briefly exceed `pending`.
        self.pending.saturating_sub(self.running + self.throttled + self.dead_letters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(method: &str, error: &str, lag_ms: Option<u64>) -> Backlog {
        let method = MethodBacklog {
            method: method.to_owned(),
            pending: 10,
            running: 1,
            throttled: 2,
            dead_letters: 3,
            delivered: 5,
            error: error.to_owned(),
            interrupted: 1,
            lag_ms,
        };
        Backlog { target: "mail".to_owned(), methods: vec![method], ..Backlog::default() }
    }

    #[test]
    fn merged_backlog_has_one_entry_per_method() {
        let parts = vec![
            backlog("/Mail/Send", "", Some(9)),
            backlog("/Mail/Bounce", "", None),
            backlog("/Mail/Send", "down", Some(4)),
        ];
        let merged = Backlog::merged(parts);
        let [bounce, send] = &merged[0].methods[..] else { panic!("expected two methods: {merged:?}") };
        assert_eq!((bounce.waiting(), bounce.lag_ms), (4, None));
        assert_eq!([send.waiting(), send.running, send.throttled, send.dead_letters, send.delivered], [8, 2, 4, 6, 10]);
        assert_eq!((send.error.as_str(), send.lag_ms), ("down", Some(9)));
    }
}
