//! Decides whether another process with this node's name has lasted for long enough to act on it.
//!
//! After a restart, the node's own last process may count as alive for a long time. Other nodes pass its last heartbeats on
//! late, and a failure detector that has seen long pauses expects more of them. So only new heartbeats prove that it runs.

use std::time::Duration;

use tokio::time::Instant;

/// The number of looks that must find a higher heartbeat, once the patience has run out.
const BEATS: u32 = 2;

/// Another process with this node's name.
#[derive(Debug)]
pub(super) struct Rival {
    /// The end of the time that the process has to go by itself.
    deadline: Instant,
    heartbeat: u64,
    late_beats: u32,
    /// Whether the node has acted on the process.
    pub(super) is_judged: bool,
}

impl Rival {
    pub(super) fn new(now: Instant, rival_timeout: Duration) -> Self {
        Self { deadline: now + rival_timeout, heartbeat: 0, late_beats: 0, is_judged: false }
    }

    /// Notes the highest heartbeat that gossip has of the process.
    pub(super) fn hear(&mut self, now: Instant, heartbeat: u64) {
        if heartbeat > self.heartbeat && self.has_lasted(now) {
            self.late_beats = self.late_beats.saturating_add(1);
        }
        self.heartbeat = heartbeat;
    }

    pub(super) fn has_lasted(&self, now: Instant) -> bool {
        now >= self.deadline
    }

    /// Returns whether the process is known to have run after its deadline.
    pub(super) fn runs(&self) -> bool {
        self.late_beats >= BEATS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a rival runs that had these heartbeats, one each second, with a patience of three seconds.
    fn runs(heartbeats: &[u64]) -> bool {
        let start = Instant::now();
        let mut rival = Rival::new(start, Duration::from_secs(3));
        for (second, heartbeat) in (0..).zip(heartbeats) {
            rival.hear(start + Duration::from_secs(second), *heartbeat);
        }
        rival.runs()
    }

    #[test]
    fn only_heartbeats_after_the_patience_prove_that_a_process_runs() {
        assert!(runs(&[1, 2, 3, 4, 5]));
        assert!(!runs(&[1, 2, 3, 3, 3, 3]), "its last heartbeats were passed on");
        assert!(!runs(&[1, 2, 3, 3, 9, 9]), "a node that was frozen has passed on the very last");
    }
}
