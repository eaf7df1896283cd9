//! Load shedding: when the threads are overloaded, rejects calls that would not complete in time.
//!
//! A call waits for a thread three times: while its request is in the socket, before it starts running, and when its
//! response is ready. The node can only measure one of these waits, so a call is considered late if that wait used up a
//! sixth of its timeout. A short burst also makes calls late, but clears on its own. Late calls are therefore only
//! rejected while there is a standing queue, as in CoDel (K. Nichols and V. Jacobson, "Controlling Queue Delay", 2012).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Queueing delay below which a call is never considered late, regardless of its deadline.
const TARGET: Duration = Duration::from_millis(5);
/// Minimum time that a queue must persist to be treated as overload rather than a burst.
const INTERVAL: Duration = Duration::from_millis(100);

/// Detects sustained overload by tracking when the first and the most recent late call were seen.
#[derive(Debug, Default)]
pub(crate) struct Shedder(Mutex<Option<(Instant, Instant)>>);

impl Shedder {
    /// Returns `true` if a call should be rejected. `waited` is how long it waited for a thread, and `timeout` is the
    /// time it had left when it arrived.
    #[inline]
    pub(crate) fn should_shed(&self, now: Instant, waited: Duration, timeout: impl FnOnce() -> Duration) -> bool {
        waited >= TARGET && self.should_shed_delayed(now, waited, timeout())
    }

    #[cold]
    fn should_shed_delayed(&self, now: Instant, waited: Duration, timeout: Duration) -> bool {
        if waited < timeout / 6 {
            return false;
        }
        let mut late = self.0.lock();
        // A long enough gap since the last late call means that the previous overload is over.
        let first = late.filter(|(_, last)| now - *last <= timeout.max(INTERVAL)).map_or(now, |(first, _)| first);
        *late = Some((first, now));
        now - first >= INTERVAL.max(timeout / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Simulates a single thread serving 10 ms calls with a 1 s timeout.
    ///
    /// Returns the number of calls that completed in time and the number that were rejected.
    fn serve(arrivals: impl Iterator<Item = Duration>) -> (u32, u32) {
        let shedding = Shedder::default();
        let start = Instant::now();
        let mut now = Duration::ZERO;
        let mut in_time = 0;
        let mut rejected = 0;
        for arrived in arrivals {
            now = now.max(arrived);
            if shedding.should_shed(start + now, now - arrived, || 1000 * MS) {
                rejected += 1;
            } else {
                now += 10 * MS;
                in_time += u32::from(now - arrived <= 1000 * MS);
            }
        }
        (in_time, rejected)
    }

    #[test]
    fn bursts_that_fit_within_the_deadline_are_not_shed() {
        assert_eq!(serve((0..600).map(|call| call / 60 * 3000 * MS)), (600, 0));
    }

    #[test]
    fn overload_sustains_throughput_without_missing_deadlines() {
        let (in_time, rejected) = serve((0..4000).map(|call| call * 5 * MS));
        assert!(in_time >= 2000, "{in_time}");
        assert_eq!(in_time + rejected, 4000);
    }
}
