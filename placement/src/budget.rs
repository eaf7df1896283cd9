//! Defines [`Budget`]: how much of a node a module may use, and how often it may fail.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use humantime::format_duration;
use serde::{Deserialize, Serialize};

const CONCURRENCY: RangeInclusive<u64> = 1..=1_000_000;
const QUEUE: RangeInclusive<u64> = 0..=1_000_000;
/// The numbers of threads. 0 stands for the shared workers.
const THREADS: RangeInclusive<u64> = 0..=512;
const RESTARTS: RangeInclusive<u64> = 0..=1000;
const DURATIONS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);

/// The budget of a module on each of its hosts. A registration and a placement document can both set each value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Budget {
    /// The most calls that run at once.
    pub concurrency: Option<u64>,
    /// The most calls that wait for their turn.
    pub queue: Option<u64>,
    pub queue_timeout: Option<Duration>,
    pub queue_bytes: Option<u64>,
    pub threads: Option<u64>,
    pub restart: Option<RestartLimit>,
    /// The tasks that an operator has stopped.
    pub stopped_tasks: Option<BTreeSet<String>>,
}

/// The most restarts within a time. OTP calls the two values intensity and period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartLimit {
    pub max: u64,
    pub within: Duration,
}

impl Default for RestartLimit {
    /// Returns Elixir's default.
    fn default() -> Self {
        Self { max: 3, within: Duration::from_secs(5) }
    }
}

impl Budget {
    /// Returns the defaults of a pool. Its calls are heavy, and may have to wait for a machine.
    pub fn of_pool() -> Self {
        Self { concurrency: Some(1), queue_timeout: Some(Duration::from_secs(60)), ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns this budget, with the values of `other` where it has none.
    pub fn or(&self, other: &Self) -> Self {
        Self {
            concurrency: self.concurrency.or(other.concurrency),
            queue: self.queue.or(other.queue),
            queue_timeout: self.queue_timeout.or(other.queue_timeout),
            queue_bytes: self.queue_bytes.or(other.queue_bytes),
            threads: self.threads.or(other.threads),
            restart: self.restart.or(other.restart),
            stopped_tasks: self.stopped_tasks.as_ref().or(other.stopped_tasks.as_ref()).cloned(),
        }
    }

    /// Returns whether an operator has stopped this task.
    pub fn stops(&self, task: &str) -> bool {
        self.stopped_tasks.as_ref().is_some_and(|tasks| tasks.contains(task))
    }

    /// Returns each value that is set, as TOML.
    pub fn values(&self) -> Vec<(&'static str, String)> {
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let restart =
            |RestartLimit { max, within }| format!("{{ max = {max}, within = \"{}\" }}", format_duration(within));
        let values = [
            ("concurrency", number(self.concurrency)),
            ("queue", number(self.queue)),
            ("queue_timeout", self.queue_timeout.map(|timeout| format!("\"{}\"", format_duration(timeout)))),
            ("queue_bytes", number(self.queue_bytes)),
            ("threads", number(self.threads)),
            ("restart", self.restart.map(restart)),
            // A JSON list of texts without control characters is TOML too.
            ("stopped_tasks", self.stopped_tasks.as_ref().and_then(|tasks| serde_json::to_string(tasks).ok())),
        ];
        values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Returns the key of each value that is out of its range, with the problem.
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let numbers = [
            ("concurrency", self.concurrency, CONCURRENCY),
            ("queue", self.queue, QUEUE),
            ("threads", self.threads, THREADS),
            ("restart.max", self.restart.map(|limit| limit.max), RESTARTS),
        ];
        let numbers = numbers.into_iter().filter_map(|(key, value, range)| {
            let value = value.filter(|value| !range.contains(value))?;
            Some((key, format!("{value} is out of range; use a number from {} to {}", range.start(), range.end())))
        });
        let times = [("queue_timeout", self.queue_timeout), ("restart.within", self.restart.map(|limit| limit.within))];
        let times = times.into_iter().filter_map(|(key, value)| {
            let value = format_duration(value.filter(|value| !DURATIONS.contains(value))?);
            Some((key, format!("{value} is out of range; use a time from 1ms to 24h")))
        });
        numbers.chain(times).collect()
    }
}
