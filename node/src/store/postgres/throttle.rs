//! Limits the rate of connection attempts to a host that has stopped responding. This module performs no I/O.
//!
//! Abandoned attempts are not free. A paused PgBouncer, for example, counts each of them toward `max_client_conn` until
//! it resumes, so a few nodes could lock everybody else out.

use std::time::Duration;

/// Silence after which attempts are throttled. This is also the initial interval between them.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between attempts. If nodes noticed a recovery much further apart, the cluster would move shards.
const MAX_INTERVAL: Duration = Duration::from_secs(3);

/// The recent connection attempts to one host. Times are relative to an arbitrary starting point.
#[derive(Debug, Default)]
pub(super) struct ConnectThrottle {
    /// Start of the first attempt since the host last responded.
    silent_since: Option<Duration>,
    last_attempt: Duration,
}

impl ConnectThrottle {
    /// Returns `true` and records an attempt if one may start now.
    pub(super) fn try_start(&mut self, now: Duration) -> bool {
        let silence = now.saturating_sub(*self.silent_since.get_or_insert(now));
        let interval = (silence / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        if silence >= MIN_INTERVAL && now < self.last_attempt + interval {
            return false;
        }
        self.last_attempt = now;
        true
    }

    /// Records that the host has accepted or refused a connection.
    pub(super) fn responded(&mut self) {
        self.silent_since = None;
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
        throttle.responded();
        assert!(throttle.try_start(Duration::from_secs(30)));
    }
}
