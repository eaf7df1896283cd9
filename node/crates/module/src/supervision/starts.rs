//! Tracks whether a module's factory succeeds on this node. This module performs no I/O.
//!
//! All shards of a module share the same factory, so the outcome for one shard predicts the outcome for the others.

use std::time::Duration;

/// Minimum time that a factory may run before it is considered overdue. Factories known to be slow are given longer.
///
/// This is short because a stopping node only has half of `node.stop_timeout` to move its modules, and needs time to
/// try another target.
const MIN_START_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_START_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Default)]
pub struct FactoryStats {
    /// Whether the factory has ever succeeded in this process.
    pub has_succeeded: bool,
    /// The error message if the factory's last run failed or is overdue. Cleared by the next successful run.
    pub failure: Option<String>,
    /// The longest time that the factory has been observed to take.
    longest: Duration,
}

impl FactoryStats {
    /// Returns how long the factory may run before it is considered overdue.
    ///
    /// The timeout doubles after each overdue run, so a factory that is merely slow is eventually given enough time.
    pub fn start_timeout(&self) -> Duration {
        (self.longest * 2).clamp(MIN_START_TIMEOUT, MAX_START_TIMEOUT)
    }

    pub(super) fn succeeded(&mut self, took: Duration) {
        self.has_succeeded = true;
        self.failure = None;
        self.longest = self.longest.max(took);
    }

    pub(super) fn failed(&mut self, ran: Duration, reason: String) {
        self.failure = Some(reason);
        self.longest = self.longest.max(ran);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_doubles_once_for_concurrent_overdue_runs() {
        let mut starts = FactoryStats::default();
        for _shard in 0..8 {
            starts.failed(MIN_START_TIMEOUT, "overdue".to_owned());
        }
        assert_eq!(starts.start_timeout(), MIN_START_TIMEOUT * 2);
        starts.succeeded(Duration::from_secs(5));
        assert_eq!(starts.start_timeout(), Duration::from_secs(10));
        assert_eq!(starts.failure, None);
    }
}
