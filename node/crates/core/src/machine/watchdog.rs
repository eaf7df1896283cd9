//! Detects machine suspends and clock jumps.
//!
//! Lease expiry relies on two clocks, neither of which is fully reliable: the monotonic clock stops while the machine
//! is suspended, and the wall clock can be adjusted. The watchdog compares the clocks ten times per second and revokes
//! the lease if they disagree about how much time has passed.
//!
//! If a hypervisor pauses the whole machine, all clocks stop until one of them is corrected, and a gate may admit calls
//! in the meantime. Epoch fencing makes this safe, because callers and stores that have seen a newer epoch reject the
//! results.

use std::{sync::Arc, time::Duration};

use super::{clock, lease_end::LeaseExpiry};

/// Interval between clock checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The lease is revoked if the machine is suspended for at least this long.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(500);
/// Threshold above which a wall clock discrepancy is treated as a clock jump or a paused machine.
const JUMP_THRESHOLD: Duration = Duration::from_secs(2);
/// Maximum time between the readings of the clocks in one check.
const MAX_READ_TIME: Duration = Duration::from_millis(100);

/// Runs the watchdog until the future is dropped. This must run on the control threads.
pub async fn watch(lease: Arc<LeaseExpiry>) {
    let mut clocks = Clocks::default();
    loop {
        let (monotonic, boottime, wall) = read_clocks(clock::monotonic);
        if let Some(jump) = clocks.check(monotonic, boottime, wall) {
            tracing::warn!(jump, "clock discontinuity detected; dropping the current lease and requesting a new one");
            lease.revoke();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the monotonic, boot and wall clocks. Starts over if the thread was preempted, which would look like a jump.
fn read_clocks(mut monotonic: impl FnMut() -> Duration) -> (Duration, Duration, Duration) {
    loop {
        let started = monotonic();
        let readings = (started, clock::boottime(), Duration::from_millis(clock::wall().0));
        if monotonic().saturating_sub(started) < MAX_READ_TIME {
            return readings;
        }
    }
}

/// Readings of the monotonic, boot and wall clocks from the previous check.
#[derive(Debug, Default)]
struct Clocks(Option<(Duration, Duration, Duration)>);

impl Clocks {
    /// Checks the clocks against the previous readings and returns the likely cause if they disagree.
    ///
    /// Gradual corrections to the wall clock are tolerated.
    fn check(&mut self, monotonic: Duration, boottime: Duration, wall: Duration) -> Option<&'static str> {
        let (monotonic_before, boottime_before, wall_before) = self.0.replace((monotonic, boottime, wall))?;
        // The boot clock keeps running during a suspend and the monotonic clock does not, so they differ by the time
        // spent suspended.
        let passed = boottime.saturating_sub(boottime_before);
        if passed.abs_diff(monotonic.saturating_sub(monotonic_before)) > SUSPEND_THRESHOLD {
            return Some("the machine was suspended");
        }
        let by_wall = wall.checked_sub(wall_before);
        if by_wall.is_none_or(|by_wall| by_wall.abs_diff(passed) > JUMP_THRESHOLD)
            && wall_before.abs_diff(wall) > JUMP_THRESHOLD
        {
            return Some("the wall clock jumped or the machine was paused");
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn suspends_and_clock_jumps_are_detected() {
        let wall = ms(1_700_000_000_000);
        let mut clocks = Clocks::default();
        assert_eq!(clocks.check(ms(0), ms(0), wall), None);
        assert_eq!(clocks.check(ms(100), ms(100), wall + ms(100)), None);
        assert_eq!(
            clocks.check(ms(9_100), ms(9_100), wall + ms(9_100)),
            None,
            "a stopped process should not be reported"
        );
        assert_eq!(
            clocks.check(ms(9_200), ms(9_200), wall + ms(9_350)),
            None,
            "a small correction should not be reported"
        );
        let suspended = clocks.check(ms(9_300), ms(39_300), wall + ms(39_350));
        assert_eq!(suspended, Some("the machine was suspended"));
        let paused = clocks.check(ms(9_400), ms(39_400), wall + ms(49_350));
        assert_eq!(paused, Some("the wall clock jumped or the machine was paused"));
        let set_back = clocks.check(ms(9_500), ms(39_500), wall);
        assert_eq!(set_back, Some("the wall clock jumped or the machine was paused"));
        assert_eq!(clocks.check(ms(9_600), ms(39_600), wall + ms(100)), None);
    }

    #[test]
    fn clocks_are_read_again_after_a_preemption() {
        let mut readings = [0, 900, 901, 902].map(Duration::from_millis).into_iter();
        let (monotonic, ..) = read_clocks(|| readings.next().unwrap());
        assert_eq!(monotonic, Duration::from_millis(901));
    }

    #[test]
    fn revoked_lease_is_granted_again_under_a_new_term() {
        let lease = LeaseExpiry::default();
        let end = clock::CoarseInstant::now() + Duration::from_secs(60);
        assert_eq!(lease.grant(end, 0), Some(1));
        assert_eq!(lease.grant(end, 0), Some(1));
        lease.revoke();
        assert!(!lease.is_valid());
        assert_eq!(lease.grant(end, 0), None, "a grant requested before the revocation should be ignored");
        assert_eq!(lease.grant(end, lease.revocations()), Some(2));
    }
}
