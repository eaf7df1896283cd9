//! Determines whether another process with this node's name is really still running.
//!
//! After a restart, the node's previous process can appear alive for a long time. Peers relay its final heartbeats
//! late, and the failure detector becomes more tolerant once it has seen long pauses. A process is therefore only
//! considered running if its heartbeat keeps advancing after a grace period.

use std::time::Duration;

use tokio::time::Instant;

/// Number of times the heartbeat must advance after the grace period for the process to be considered running.
const MIN_LATE_HEARTBEATS: u32 = 2;

/// Tracks the heartbeats of another process that uses this node's name.
#[derive(Debug)]
pub(crate) struct DuplicateProcess {
    /// End of the grace period during which the process is expected to disappear on its own.
    deadline: Instant,
    heartbeat: u64,
    late_beats: u32,
    /// Whether the process has already been reported.
    pub(crate) is_reported: bool,
}

impl DuplicateProcess {
    pub(crate) fn new(now: Instant, duplicate_grace_period: Duration) -> Self {
        Self { deadline: now + duplicate_grace_period, heartbeat: 0, late_beats: 0, is_reported: false }
    }

    /// Records the latest heartbeat seen for the process.
    pub(crate) fn record_heartbeat(&mut self, now: Instant, heartbeat: u64) {
        if heartbeat > self.heartbeat && self.is_past_deadline(now) {
            self.late_beats = self.late_beats.saturating_add(1);
        }
        self.heartbeat = heartbeat;
    }

    pub(crate) fn is_past_deadline(&self, now: Instant) -> bool {
        now >= self.deadline
    }

    /// Returns `true` if the process is known to have been running after the grace period.
    pub(crate) fn is_running(&self) -> bool {
        self.late_beats >= MIN_LATE_HEARTBEATS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds in one heartbeat per second with a three-second grace period, and returns whether the process is
    /// considered running.
    fn is_running(heartbeats: &[u64]) -> bool {
        let start = Instant::now();
        let mut duplicate = DuplicateProcess::new(start, Duration::from_secs(3));
        for (second, heartbeat) in (0..).zip(heartbeats) {
            duplicate.record_heartbeat(start + Duration::from_secs(second), *heartbeat);
        }
        duplicate.is_running()
    }

    #[test]
    fn only_heartbeats_after_grace_period_prove_liveness() {
        assert!(is_running(&[1, 2, 3, 4, 5]));
        assert!(!is_running(&[1, 2, 3, 3, 3, 3]), "heartbeats relayed during the grace period should not count");
        assert!(!is_running(&[1, 2, 3, 3, 9, 9]), "a single late heartbeat from a paused peer should not count");
    }
}
