//! Measures how long the cluster record has been unchanged. This module performs no I/O.

use std::time::Duration;

use outpost_store::cluster_record::RecordVersion;
use tokio::time::Instant;

/// A timer that runs for as long as successive reads return the same version of the record.
///
/// It only uses the local monotonic clock, so the clocks of the nodes and the database don't have to agree.
#[derive(Debug, Default)]
pub(super) struct SilenceTimer(Option<Silence>);

#[derive(Debug)]
struct Silence {
    version: RecordVersion,
    since: Instant,
    last_read: Instant,
}

impl SilenceTimer {
    /// Records a read that completed at `now`. Returns the length of the silence, or `None` if the record has changed.
    pub(super) fn observe(&mut self, version: &RecordVersion, lease: Duration, now: Instant) -> Option<Duration> {
        let previous = self.0.take();
        let silence = self.0.insert(Silence { version: version.clone(), since: now, last_read: now });
        let Some(previous) = previous else { return Some(Duration::ZERO) };
        if previous.version != *version {
            return None;
        }
        // A long gap means that this node was paused or the store was down. In either case, nobody checked for a leader,
        // and the cluster may not have had a chance to write.
        if now - previous.last_read <= max_gap(lease) {
            silence.since = previous.since;
        }
        Some(now - silence.since)
    }

    pub(super) fn restart(&mut self, now: Instant) {
        if let Some(silence) = &mut self.0 {
            silence.since = now;
        }
    }
}

/// Returns the longest time between two reads that doesn't restart the timer.
///
/// The minimum leaves room for a probe of an unreachable node, which takes a second.
fn max_gap(lease: Duration) -> Duration {
    (lease / 2).max(Duration::from_secs(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(8);

    #[test]
    fn silence_starts_over_after_a_heartbeat_a_gap_or_a_restart() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut timer = SilenceTimer::default();
        let observe = |timer: &mut SilenceTimer, heartbeat, seconds| {
            let version = RecordVersion { cluster: "a".to_owned(), heartbeat };
            timer.observe(&version, LEASE, at(seconds)).map(|silence| silence.as_secs())
        };
        assert_eq!(observe(&mut timer, 1, 0), Some(0));
        assert_eq!(observe(&mut timer, 1, 3), Some(3));
        assert_eq!(observe(&mut timer, 2, 4), None);
        assert_eq!(observe(&mut timer, 2, 6), Some(2));
        assert_eq!(observe(&mut timer, 2, 30), Some(0));
        timer.restart(at(31));
        assert_eq!(observe(&mut timer, 2, 33), Some(2));
    }
}
