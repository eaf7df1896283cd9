//! Watches the clocks, to notice that the machine was suspended.
//!
//! A lease ends by two clocks: one stands still while the machine is suspended, and the other can be set. So the watchdog
//! compares clocks ten times a second. If they disagree on how much time has passed, it revokes the lease.
//!
//! If a hypervisor has stopped the whole machine, all clocks stand still until one of them is corrected. A gate may
//! admit calls before that. Epochs make these calls harmless: callers and stores that know a newer epoch refuse them.

use std::{sync::Arc, time::Duration};

use super::{clock, lease_end::LeaseEnd};

/// The interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The machine counts as suspended if it was for longer than this.
const SUSPENDED: Duration = Duration::from_millis(500);
/// If the clocks differ by more than this, the wall clock was set, or all other clocks stood still.
const JUMP: Duration = Duration::from_secs(2);

/// Watches until the future is dropped. Must run on the control threads.
pub(crate) async fn watch(lease: Arc<LeaseEnd>) {
    let mut clocks = Clocks::default();
    loop {
        if let Some(jump) = clocks.look(clock::monotonic(), clock::boottime(), Duration::from_millis(clock::wall().0)) {
            tracing::warn!(
                jump,
                "this machine's clocks disagree on the elapsed time: giving up the lease and requesting a new one"
            );
            lease.revoke();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The monotonic clock, the boot clock and the wall clock at the last check.
#[derive(Debug, Default)]
struct Clocks(Option<(Duration, Duration, Duration)>);

impl Clocks {
    /// Returns how the clocks disagree on the time since the last check, if they do. The wall clock may be corrected
    /// little by little.
    fn look(&mut self, monotonic: Duration, boottime: Duration, wall: Duration) -> Option<&'static str> {
        let (monotonic_before, boottime_before, wall_before) = self.0.replace((monotonic, boottime, wall))?;
        let passed = boottime.saturating_sub(boottime_before);
        if passed.abs_diff(monotonic.saturating_sub(monotonic_before)) > SUSPENDED {
            return Some("the machine was suspended");
        }
        let by_wall = wall.checked_sub(wall_before);
        if by_wall.is_none_or(|by_wall| by_wall.abs_diff(passed) > JUMP) && wall_before.abs_diff(wall) > JUMP {
            return Some("the wall clock was set, or the whole machine stood still");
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
    fn suspends_and_clock_jumps_are_noticed() {
        let wall = ms(1_700_000_000_000);
        let mut clocks = Clocks::default();
        assert_eq!(clocks.look(ms(0), ms(0), wall), None);
        assert_eq!(clocks.look(ms(100), ms(100), wall + ms(100)), None);
        assert_eq!(clocks.look(ms(9_100), ms(9_100), wall + ms(9_100)), None, "a process that was stopped");
        assert_eq!(clocks.look(ms(9_200), ms(9_200), wall + ms(9_350)), None, "a clock that is corrected");
        let suspended = clocks.look(ms(9_300), ms(39_300), wall + ms(39_350));
        assert_eq!(suspended, Some("the machine was suspended"));
        let paused = clocks.look(ms(9_400), ms(39_400), wall + ms(49_350));
        assert_eq!(paused, Some("the wall clock was set, or the whole machine stood still"));
        let set_back = clocks.look(ms(9_500), ms(39_500), wall);
        assert_eq!(set_back, Some("the wall clock was set, or the whole machine stood still"));
        assert_eq!(clocks.look(ms(9_600), ms(39_600), wall + ms(100)), None);
    }

    #[test]
    fn revoked_lease_is_granted_again_under_a_new_term() {
        let lease = LeaseEnd::default();
        let end = clock::CoarseInstant::now() + Duration::from_secs(60);
        assert_eq!(lease.grant(end, 0), Some(1));
        assert_eq!(lease.grant(end, 0), Some(1));
        lease.revoke();
        assert!(!lease.holds_now());
        assert_eq!(lease.grant(end, 0), None, "it was asked for before that");
        assert_eq!(lease.grant(end, lease.revocations()), Some(2));
    }
}
