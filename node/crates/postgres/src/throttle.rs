//! Limits the rate of connection attempts to a host that is slow or silent. This module performs no I/O.
//!
//! Abandoned attempts are not free. A paused PgBouncer 1.18.0, for example, counts each of them toward
//! `max_client_conn` until it resumes, so a few nodes could lock everybody else out. PostgreSQL forks a process for
//! each attempt, so nodes that reacted to its slowness with more attempts would keep it slow.

use std::time::Duration;

/// Silence after which attempts are throttled. This is also the initial interval between them.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between attempts. If nodes noticed a recovery much further apart, the cluster would move shards.
const MAX_INTERVAL: Duration = Duration::from_secs(3);
/// A host that takes at least this long to accept a connection is considered busy.
const BUSY_LATENCY: Duration = Duration::from_millis(250);
/// Optional attempts to a busy host are spaced by this multiple of its latency.
const LATENCY_FACTOR: u32 = 8;
/// Maximum spacing of optional attempts.
const MAX_OPTIONAL_INTERVAL: Duration = Duration::from_secs(5);

/// The recent connection attempts to one host. Times are relative to an arbitrary starting point.
#[derive(Debug, Default)]
pub(crate) struct ConnectThrottle {
    /// Start of the first attempt since the host last responded.
    silent_since: Option<Duration>,
    last_attempt: Duration,
    /// Time that the host took to accept or refuse the most recent connection.
    latency: Duration,
}

impl ConnectThrottle {
    /// Returns `true` and records an attempt if one may start now.
    pub(crate) fn try_start(&mut self, now: Duration) -> bool {
        let silence = now.saturating_sub(*self.silent_since.get_or_insert(now));
        let interval = (silence / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        if silence >= MIN_INTERVAL && now < self.last_attempt + interval {
            return false;
        }
        self.last_attempt = now;
        true
    }

    /// Returns `true` if the host has been so slow that searches and duplicate attempts should leave it alone for now.
    pub(crate) fn is_busy(&self, now: Duration) -> bool {
        self.latency >= BUSY_LATENCY
            && now < self.last_attempt + MAX_OPTIONAL_INTERVAL.min(self.latency * LATENCY_FACTOR)
    }

    /// Records that the host has accepted or refused a connection after `latency`.
    pub(crate) fn responded(&mut self, latency: Duration) {
        self.silent_since = None;
        self.latency = latency;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_slow_down_while_the_host_is_silent() {
        let mut throttle = ConnectThrottle::default();
        assert!((0..7).all(|_| throttle.try_start(Duration::ZERO)), "all connections may open at once");
        let started: Vec<u64> = (1..=30).filter(|second| throttle.try_start(Duration::from_secs(*second))).collect();
        assert_eq!(started, [1, 2, 3, 4, 6, 8, 11, 14, 17, 20, 23, 26, 29]);
        throttle.responded(Duration::ZERO);
        assert!(throttle.try_start(Duration::from_secs(30)));
    }

    #[test]
    fn slow_host_is_spared_optional_attempts_for_a_limited_time() {
        for (latency_ms, busy_seconds) in [(20, 0), (500, 4), (4000, 5)] {
            let mut throttle = ConnectThrottle::default();
            assert!(throttle.try_start(Duration::ZERO));
            throttle.responded(Duration::from_millis(latency_ms));
            let busy = (0..60).filter(|second| throttle.is_busy(Duration::from_secs(*second))).count();
            assert_eq!(busy, busy_seconds, "latency of {latency_ms} ms");
            assert!(throttle.try_start(Duration::ZERO), "a connection that is needed shouldn't be delayed");
        }
    }
}
