//! The delivery settings of a method, as declared with `Queue`.

use std::{sync::Arc, time::Duration};

use outpost_core::debug_fields;
use outpost_proto::shard::Key;

/// Name of the built-in module that stores enqueued calls and enforces limits.
pub const QUEUES_MODULE: &str = "outpost-queues";
/// Upper bound on the default [margin](Rate::margin) of a rate.
///
/// An attempt waits for its receiver for half of the margin, and most moves complete within 200 ms. Giving up sooner
/// would waste a permit, which is expensive at a slow rate.
const MAX_DEFAULT_MARGIN: Duration = Duration::from_millis(400);

/// A limit on how often a method is called, for use with `Queue::rate`.
///
/// Calls are spread evenly, and no period contains more of them than the rate allows, so you can use a provider's quota
/// as it is. This holds as long as the time that calls take to arrive varies by less than the
/// [margin](Rate::margin), which costs some throughput: a limit of 100 calls per second sustains 87.
///
/// The state of a rate limit is kept in memory. When the `outpost-queues` module starts or moves, it assumes that the
/// limit has just been reached. For rates below one call per second, it lets the next call start after a second, which
/// can exceed the limit once.
///
/// # Examples
///
/// ```
/// use outpost::Rate;
///
/// let smooth = Rate::per_second(100);
/// let bursty = Rate::per_hour(5_000).burst(50);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct Rate {
    #[doc(hidden)]
    pub calls: u32,
    #[doc(hidden)]
    pub period: Duration,
    burst: Option<u32>,
    margin: Option<Duration>,
}

impl Rate {
    /// Allows `calls` calls in each `period`.
    pub const fn new(calls: u32, period: Duration) -> Self {
        Self { calls, period, burst: None, margin: None }
    }

    /// Allows `calls` calls per second.
    pub const fn per_second(calls: u32) -> Self {
        Self::new(calls, Duration::from_secs(1))
    }

    /// Allows `calls` calls per minute.
    pub const fn per_minute(calls: u32) -> Self {
        Self::new(calls, Duration::from_secs(60))
    }

    /// Allows `calls` calls per hour.
    pub const fn per_hour(calls: u32) -> Self {
        Self::new(calls, Duration::from_secs(3600))
    }

    /// Turns the limit into a token bucket, which lets this many calls start in quick succession after an idle period.
    ///
    /// The full rate is then sustained, and a period can contain up to one burst more than the rate allows.
    pub const fn burst(self, calls: u32) -> Self {
        Self { burst: Some(calls), ..self }
    }

    /// Sets how much later than the others a call can arrive without the limit being exceeded.
    ///
    /// Defaults to a tenth of the period, but at most 400 ms. Raise it if a provider still rejects calls,
    /// for example on a busy node or a slow network. A rate with a [burst](Rate::burst) delays part of the burst instead
    /// of lowering its throughput, so its margin is at most half of the time in which the burst would normally be spent.
    pub const fn margin(self, margin: Duration) -> Self {
        Self { margin: Some(margin), ..self }
    }

    /// Returns the [margin](Rate::margin) that is in effect.
    #[doc(hidden)]
    pub fn effective_margin(self) -> Duration {
        let margin = self.margin.unwrap_or(MAX_DEFAULT_MARGIN.min(self.period / 10));
        match self.burst_time() {
            Some(burst_time) => margin.min(burst_time / 2),
            None => margin,
        }
    }

    /// Returns the time between the first and the last call of a burst if the calls were spaced evenly.
    #[doc(hidden)]
    pub fn burst_time(self) -> Option<Duration> {
        Some((self.period / self.calls).saturating_mul(self.burst? - 1))
    }

    fn is_valid(self) -> bool {
        self.calls > 0 && !self.period.is_zero() && self.burst != Some(0)
    }
}

/// The limits for all calls to a method, or for the calls with one key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallLimits {
    pub concurrency: Option<u32>,
    pub rate: Option<Rate>,
}

/// Extracts the key from an encoded request, or returns `None` if that fails.
pub type QueueKeyFn = Arc<dyn Fn(&[u8]) -> Option<Key> + Send + Sync>;

#[derive(Clone, Default)]
pub struct QueueOptions {
    pub method: String,
    pub timeout: Option<Duration>,
    pub max_attempts: Option<u32>,
    /// The first and the longest delay between two attempts.
    pub backoff: Option<(Duration, Duration)>,
    pub limits: CallLimits,
    pub key: Option<QueueKeyFn>,
    pub key_limits: CallLimits,
    /// The method whose limits also count the calls to this one.
    pub shared_with: Option<String>,
    pub is_unordered: bool,
}

debug_fields!(QueueOptions { method });

impl QueueOptions {
    /// Returns `true` if each attempt needs a permit from the built-in module.
    pub fn has_limits(&self) -> bool {
        self.limits != CallLimits::default() || self.key_limits != CallLimits::default()
    }

    /// Returns the smallest margin of the method's rates, or `None` if it has no rate.
    pub fn rate_margin(&self) -> Option<Duration> {
        self.limits.rate.into_iter().chain(self.key_limits.rate).map(Rate::effective_margin).min()
    }

    /// Returns the method that the limits belong to.
    pub fn limits_owner(&self) -> &str {
        self.shared_with.as_ref().unwrap_or(&self.method)
    }

    /// Returns the queue in `earlier` whose limits this one shares.
    fn shared_queue<'a>(&self, earlier: &'a [Arc<Self>]) -> Option<&'a Arc<Self>> {
        let method = self.shared_with.as_ref()?;
        earlier.iter().find(|queue| queue.method == *method && queue.shared_with.is_none())
    }

    /// Copies the shared limits from the queue that declares them.
    pub fn inherit_limits(&mut self, earlier: &[Arc<Self>]) {
        if let Some(shared) = self.shared_queue(earlier)
            && !self.has_limits()
        {
            self.limits = shared.limits;
            self.key_limits = shared.key_limits;
        }
    }

    fn sharing_problem(&self, earlier: &[Arc<Self>]) -> Option<&'static str> {
        self.shared_with.as_ref()?;
        match self.shared_queue(earlier) {
            None => {
                Some("`share_limits_with` must name a method whose queue declares the limits; add that queue first")
            }
            Some(shared) if (shared.limits, shared.key_limits) != (self.limits, self.key_limits) => {
                Some("a queue that shares another method's limits cannot have its own; remove them")
            }
            Some(_) => None,
        }
    }

    /// Returns the key of an encoded request. Requests without one share the empty key.
    pub fn key_of(&self, request: &[u8]) -> Key {
        self.key.as_ref().and_then(|key| key(request)).unwrap_or_else(|| Key::new(""))
    }

    pub fn limits_concurrency(&self) -> bool {
        self.limits.concurrency.is_some() || self.key_limits.concurrency.is_some()
    }

    fn problem(&self) -> Option<&'static str> {
        for CallLimits { concurrency, rate } in [self.limits, self.key_limits] {
            if concurrency == Some(0) {
                return Some("a concurrency limit must be at least 1");
            }
            if rate.is_some_and(|rate| !rate.is_valid()) {
                return Some("the calls, period and burst of a rate must be greater than zero");
            }
        }
        if self.key.is_none() && self.key_limits != CallLimits::default() {
            Some("a per-key limit requires a key; add `.key(|request| ...)`")
        } else if self.timeout.is_some_and(|timeout| timeout.is_zero()) {
            Some("the timeout must be greater than zero")
        } else if self.max_attempts == Some(0) {
            Some("`max_attempts` must be at least 1")
        } else if self.backoff.is_some_and(|(first, max)| first.is_zero() || first > max) {
            Some("the first backoff delay must be greater than zero, and must not exceed the maximum")
        } else {
            None
        }
    }
}

/// Validates the queues of a module that provides `services`.
pub fn errors(queues: &[Arc<QueueOptions>], services: &[String]) -> Vec<(&'static str, String)> {
    let mut errors = Vec::new();
    for (index, queue) in queues.iter().enumerate() {
        let method = &queue.method;
        let service = method.split('/').nth(1).unwrap_or_default();
        let problem = if !services.iter().any(|own| own == service) {
            Some("the method belongs to another module; declare the queue there")
        } else if queues[..index].iter().any(|earlier| earlier.method == *method) {
            Some("the method has two queues; merge them into one")
        } else {
            queue.sharing_problem(&queues[..index]).or(queue.problem())
        };
        if let Some(problem) = problem {
            errors.push(("queue", format!("`{method}`: {problem}")));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_caps_the_margin() {
        for (rate, margin_ms) in [
            (Rate::per_second(100), 100),
            (Rate::per_minute(6_000), 400),
            (Rate::per_minute(6_000).burst(10), 45),
            (Rate::per_minute(6_000).burst(10).margin(Duration::from_secs(1)), 45),
            (Rate::per_hour(10).burst(2), 400),
            (Rate::per_hour(10).burst(1), 0),
        ] {
            assert_eq!(rate.effective_margin(), Duration::from_millis(margin_ms), "{rate:?}");
        }
    }
}
