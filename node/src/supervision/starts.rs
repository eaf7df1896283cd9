//! Records whether a module's factory works on this node. Pure.
//!
//! The shards of a module share one factory, so the result of one run predicts the next run for all of them.

use std::time::Duration;

/// A factory that runs for longer than this is overdue, unless it is known to be slow. A stopping node has half of
/// `node.stop_timeout` for its moves, and must still have time to try another target.
const MIN_START_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_START_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Default)]
pub(crate) struct Starts {
    /// Whether the factory has ever succeeded in this process.
    pub(crate) has_succeeded: bool,
    /// The reason why the last run failed or is overdue. The next success clears it.
    pub(crate) failure: Option<String>,
    /// The longest time that a run is known to take.
    longest: Duration,
}

impl Starts {
    /// Returns the time after which a run is overdue. It doubles with each overdue run, so a factory that is only slow
    /// eventually gets the time that it needs.
    pub(crate) fn start_timeout(&self) -> Duration {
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
    fn patience_doubles_once_for_runs_that_are_overdue_together() {
        let mut starts = Starts::default();
        for _shard in 0..8 {
            starts.failed(MIN_START_TIMEOUT, "overdue".to_owned());
        }
        assert_eq!(starts.start_timeout(), MIN_START_TIMEOUT * 2);
        starts.succeeded(Duration::from_secs(5));
        assert_eq!(starts.start_timeout(), Duration::from_secs(10));
        assert_eq!(starts.failure, None);
    }
}
