//! Refuses calls that overloaded threads would not answer in time.
//!
//! A call waits for a thread three times: in its socket, before it begins, and with its answer. The node sees one of
//! these waits. So a call is late if that wait took a sixth of its time. A burst makes calls late too, and passes by
//! itself. So late calls are refused only while the queue stands, as in CoDel (K. Nichols, V. Jacobson: Controlling Queue
//! Delay, 2012).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A shorter wait is normal, whatever the deadline.
const TARGET: Duration = Duration::from_millis(5);
/// A queue that lasts for a shorter time is a burst, whatever the deadline.
const INTERVAL: Duration = Duration::from_millis(100);

/// The times of the first and of the last late call of the present overload.
#[derive(Debug, Default)]
pub(crate) struct Shedder(Mutex<Option<(Instant, Instant)>>);

impl Shedder {
    /// Returns whether to refuse a call that has `waited` for a thread, and had `timeout` when it arrived.
    #[inline]
    pub(crate) fn refuses(&self, now: Instant, waited: Duration, timeout: impl FnOnce() -> Duration) -> bool {
        waited >= TARGET && self.refuses_delayed(now, waited, timeout())
    }

    #[cold]
    fn refuses_delayed(&self, now: Instant, waited: Duration, timeout: Duration) -> bool {
        if waited < timeout / 6 {
            return false;
        }
        let mut late = self.0.lock();
        let first = late.filter(|(_, last)| now - *last <= timeout.max(INTERVAL)).map_or(now, |(first, _)| first);
        *late = Some((first, now));
        now - first >= INTERVAL.max(timeout / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Serves calls of 10 ms with a timeout of 1 s on one thread. Returns how many were answered in time, and refused.
    fn serve(arrivals: impl Iterator<Item = Duration>) -> (u32, u32) {
        let shedding = Shedder::default();
        let start = Instant::now();
        let mut now = Duration::ZERO;
        let mut in_time = 0;
        let mut refused = 0;
        for arrived in arrivals {
            now = now.max(arrived);
            if shedding.refuses(start + now, now - arrived, || 1000 * MS) {
                refused += 1;
            } else {
                now += 10 * MS;
                in_time += u32::from(now - arrived <= 1000 * MS);
            }
        }
        (in_time, refused)
    }

    #[test]
    fn bursts_that_fit_into_the_deadline_are_served_whole() {
        assert_eq!(serve((0..600).map(|call| call / 60 * 3000 * MS)), (600, 0));
    }

    #[test]
    fn twice_the_load_keeps_the_rate_and_misses_no_deadline() {
        let (in_time, refused) = serve((0..4000).map(|call| call * 5 * MS));
        assert!(in_time >= 2000, "{in_time}");
        assert_eq!(in_time + refused, 4000);
    }
}
