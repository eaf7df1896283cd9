//! Holds what a node knows about its wall clock: whether the other nodes have the same time, and which time they have.
//!
//! A clock is described by its *origin*: its time minus this machine's boot clock, which nobody can set. An origin changes
//! only when its clock jumps or drifts. So each reading shows a jump since the last comparison, and needs no message.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use outpost_proto::id::Timestamp;
use tokio::{sync::watch, time::timeout};

use super::clock;

/// A clock has jumped if its origin has changed by more than this, in milliseconds.
const JUMP_MS: u64 = 2_000;
/// The longest sleep, since the clock may jump meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// The result of a comparison of this node's clock with those of other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockVerdict {
    /// The origin of the cluster's time, in milliseconds. It is that of this node's clock if that is trusted.
    pub(crate) origin: i64,
    pub(crate) is_trusted: bool,
}

/// The wall clock for all that acts on a time. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterClock {
    /// `None` before the first comparison.
    verdict: watch::Sender<Option<ClockVerdict>>,
    /// The milliseconds by which a test sets this node's clock ahead.
    error: Arc<AtomicI64>,
    /// The milliseconds by which a test has turned the time of the whole cluster ahead. Nodes compare their clocks without it.
    turned: watch::Sender<u64>,
}

impl ClusterClock {
    pub(crate) fn with_error(error: Arc<AtomicI64>) -> Self {
        Self { error, ..Self::default() }
    }

    pub(crate) fn turned_by(self, turned: watch::Sender<u64>) -> Self {
        Self { turned, ..self }
    }

    fn turn(&self, time: Timestamp) -> Timestamp {
        Timestamp(time.0.saturating_add(*self.turned.borrow()))
    }

    /// Returns the time by which a test has turned the clock ahead.
    pub(crate) fn turned(&self) -> Duration {
        Duration::from_millis(*self.turned.borrow())
    }

    /// Waits for a time, or for [`MAX_SLEEP`], or until a test turns the clock. Cancel safe.
    pub(crate) fn sleep(&self, time: Duration) -> impl Future<Output = ()> + use<> {
        let mut turns = self.turned.subscribe();
        async move { drop(timeout(time.min(MAX_SLEEP), turns.changed()).await) }
    }

    /// Waits until the cluster's time is at least `time`. Cancel safe.
    pub(crate) async fn reaches(&self, time: Timestamp) {
        while let left_ms @ 1.. = time.millis_since(self.now()) {
            self.sleep(Duration::from_millis(left_ms)).await;
        }
    }

    /// Returns the time by this node's own clock, right or wrong.
    pub(crate) fn own(&self) -> Timestamp {
        Timestamp(clock::wall().0.saturating_add_signed(self.error.load(Ordering::Relaxed)))
    }

    /// Returns the time by this node's own clock, if other nodes have confirmed the clock, and it has not jumped since.
    pub(crate) fn trusted(&self) -> Option<Timestamp> {
        let verdict = (*self.verdict.borrow())?;
        let now = self.own();
        (verdict.is_trusted && origin_of(now).abs_diff(verdict.origin) <= JUMP_MS).then(|| self.turn(now))
    }

    /// Waits until this node's clock is trusted, and returns its time. Cancel safe.
    pub(crate) async fn until_trusted(&self) -> Timestamp {
        let mut verdicts = self.verdict.subscribe();
        loop {
            if let Some(now) = self.trusted() {
                return now;
            }
            // `self` keeps the channel open.
            let _ = verdicts.changed().await;
        }
    }

    /// Returns the cluster's time, even if this node's clock is wrong. Returns `None` before the first comparison.
    pub(crate) fn agreed(&self) -> Option<Timestamp> {
        let verdict = (*self.verdict.borrow())?;
        if let Some(now) = self.trusted() {
            return Some(now);
        }
        let estimate = Timestamp(boot_ms().saturating_add(verdict.origin).try_into().unwrap_or_default());
        Some(self.turn(estimate))
    }

    /// Returns the cluster's time, or this node's own before the first comparison.
    pub(crate) fn now(&self) -> Timestamp {
        self.agreed().unwrap_or_else(|| self.turn(self.own()))
    }

    pub(crate) fn set(&self, verdict: ClockVerdict) {
        self.verdict.send_replace(Some(verdict));
    }
}

/// Returns the origin of a clock that shows this time now.
pub(crate) fn origin_of(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX).saturating_sub(boot_ms())
}

fn boot_ms() -> i64 {
    i64::try_from(clock::boottime().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use super::*;

    #[test]
    fn clock_that_jumps_loses_its_trust_at_once_and_keeps_the_time_of_the_cluster() {
        let error = Arc::new(AtomicI64::new(0));
        let clock = ClusterClock::with_error(Arc::clone(&error));
        assert_eq!(clock.trusted(), None, "nobody has confirmed it");
        assert_eq!(clock.agreed(), None);
        clock.set(ClockVerdict { origin: origin_of(clock.own()), is_trusted: true });
        let before = clock.trusted().unwrap();
        error.store(3_600_000, Ordering::Relaxed);
        assert_eq!(clock.trusted(), None);
        assert!(clock.now().0.abs_diff(before.0) < 60_000);
    }
}
