//! Per-module resource and restart limits.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use humantime::format_duration;
use serde::{Deserialize, Serialize};

const CONCURRENCY: RangeInclusive<u64> = 1..=1_000_000;
const QUEUE: RangeInclusive<u64> = 0..=1_000_000;
/// Valid range for `threads`. A value of 0 runs the module on the shared worker threads.
const THREADS: RangeInclusive<u64> = 0..=512;
const RESTARTS: RangeInclusive<u64> = 0..=1000;
const DURATIONS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);

/// Resource and restart limits that apply to a module on each of its hosts.
///
/// Every limit is optional, because it can be set either in the module's registration or in the placement document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Budget {
    /// Maximum number of concurrent calls.
    pub concurrency: Option<u64>,
    /// Maximum number of queued calls.
    pub queue: Option<u64>,
    pub queue_timeout: Option<Duration>,
    pub queue_bytes: Option<u64>,
    pub threads: Option<u64>,
    pub restart: Option<RestartLimit>,
    /// Names of the background tasks that an operator has stopped.
    pub stopped_tasks: Option<BTreeSet<String>>,
}

/// The maximum number of restarts allowed within a time window.
///
/// This corresponds to a supervisor's restart intensity and period in Erlang/OTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartLimit {
    pub max: u64,
    pub within: Duration,
}

impl Default for RestartLimit {
    /// Returns a limit of 3 restarts in 5 seconds, which matches Elixir's default.
    fn default() -> Self {
        Self { max: 3, within: Duration::from_secs(5) }
    }
}

impl Budget {
    /// Returns the default budget for a pool.
    ///
    /// Pool calls are expected to be expensive, so each host runs one at a time. The queue timeout is long because a
    /// call may have to wait for a new machine to start.
    pub fn pool_defaults() -> Self {
        Self { concurrency: Some(1), queue_timeout: Some(Duration::from_secs(60)), ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a copy of this budget with any unset values filled in from `other`.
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

    /// Returns `true` if an operator has stopped the given task.
    pub fn stops(&self, task: &str) -> bool {
        self.stopped_tasks.as_ref().is_some_and(|tasks| tasks.contains(task))
    }

    /// Returns the key and TOML-formatted value of every limit that is set.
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
            // A JSON array of strings is also valid TOML, as long as the strings contain no control characters.
            ("stopped_tasks", self.stopped_tasks.as_ref().and_then(|tasks| serde_json::to_string(tasks).ok())),
        ];
        values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Validates the budget, returning the key and an error message for every value that is out of range.
    pub fn errors(&self) -> Vec<(&'static str, String)> {
        let numbers = [
            ("concurrency", self.concurrency, CONCURRENCY),
            ("queue", self.queue, QUEUE),
            ("threads", self.threads, THREADS),
            ("restart.max", self.restart.map(|limit| limit.max), RESTARTS),
        ];
        let numbers = numbers.into_iter().filter_map(|(key, value, range)| {
            let value = value.filter(|value| !range.contains(value))?;
            Some((
                key,
                format!("{value} is out of range; expected an integer between {} and {}", range.start(), range.end()),
            ))
        });
        let times = [("queue_timeout", self.queue_timeout), ("restart.within", self.restart.map(|limit| limit.within))];
        let times = times.into_iter().filter_map(|(key, value)| {
            let value = format_duration(value.filter(|value| !DURATIONS.contains(value))?);
            Some((key, format!("{value} is out of range; expected a duration between 1ms and 24h")))
        });
        numbers.chain(times).collect()
    }
}
