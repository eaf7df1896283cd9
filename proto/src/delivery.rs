//! Defines what nodes store and report about deliveries: events, one-way calls, reminders and job runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::admin::v1::{Backlog, Delivery};

/// The kind of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryKind {
    /// An event or a one-way call.
    Call,
    /// A timer of an entity.
    Reminder,
    /// A run of a cron job.
    Job,
}

impl DeliveryKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Call, Self::Reminder, Self::Job];

    /// Returns the name of the kind in the admin API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Reminder => "reminder",
            Self::Job => "job",
        }
    }
}

/// The attempts of one delivery. The store, snapshots and the placement log hold this encoding, so its tags never change.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct Attempts {
    /// The number of attempts that have started.
    #[prost(uint32, tag = "1")]
    pub count: u32,
    /// Whether an attempt has started and not ended. If the next owner finds this set, the attempt was interrupted.
    #[prost(bool, tag = "2")]
    pub is_running: bool,
    /// The number of attempts that a crash or a forced cut has interrupted.
    #[prost(uint32, tag = "3")]
    pub crashes: u32,
    /// Whether the delivery waits for an operator.
    #[prost(bool, tag = "4")]
    pub is_dead_letter: bool,
    /// The error of the last attempt.
    #[prost(string, tag = "5")]
    pub error: String,
    /// The earliest time of the next attempt, in milliseconds since 1970.
    #[prost(uint64, tag = "6")]
    pub retry_ms: u64,
    /// The time of the first failure since the last success, in milliseconds since 1970. It spans the periods of a periodic
    /// delivery.
    #[prost(uint64, optional, tag = "7")]
    pub failing_since_ms: Option<u64>,
}

impl Attempts {
    /// Adds the attempts to the description of their delivery.
    #[must_use]
    pub fn describe(&self, delivery: Delivery) -> Delivery {
        Delivery { attempts: self.count, is_dead_letter: self.is_dead_letter, error: self.error.clone(), ..delivery }
    }
}

impl Backlog {
    /// Adds up the backlogs of several shards or nodes. Returns one for each kind and target, in that order.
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
        }
        sums.into_values().collect()
    }
}
