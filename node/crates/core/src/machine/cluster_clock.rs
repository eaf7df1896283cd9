//! Tracks whether this node's wall clock agrees with the rest of the cluster, and estimates the cluster time.
//!
//! Each clock is described by its *origin*: its current time minus this machine's boot clock, which cannot be adjusted.
//! The origin only changes when the clock jumps or drifts, so a jump since the last comparison can be detected locally
//! on every read.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use outpost_proto::id::Timestamp;
use tokio::{sync::watch, time::sleep};

use super::clock;

/// A clock is considered to have jumped if its origin changes by more than this many milliseconds.
const JUMP_MS: u64 = 2_000;
/// Maximum duration of a single sleep. Sleeps are capped because the clock may drift in the meantime.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// The result of comparing this node's clock with the clocks of other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockVerdict {
    /// Origin of the cluster time, in milliseconds. Equal to the origin of the local clock if that clock is trusted.
    pub origin: i64,
    pub is_trusted: bool,
}

/// A wall clock that is checked against the other nodes' clocks. Used for all time-based scheduling. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct ClusterClock {
    /// Result of the latest comparison, or `None` if there has not been one yet.
    verdict: watch::Sender<Option<ClockVerdict>>,
    /// Notified when a comparison finds that the cluster time has jumped.
    jumps: watch::Sender<()>,
    /// Artificial skew that tests apply to this node's clock, in milliseconds.
    skew: Arc<AtomicI64>,
    /// Milliseconds by which a test has advanced the time of the whole cluster. Ignored when nodes compare clocks.
    advanced: watch::Sender<u64>,
}

impl ClusterClock {
    pub fn with_skew(skew: Arc<AtomicI64>) -> Self {
        Self { skew, ..Self::default() }
    }

    pub fn with_advance(self, advanced: watch::Sender<u64>) -> Self {
        Self { advanced, ..self }
    }

    fn apply_advance(&self, time: Timestamp) -> Timestamp {
        Timestamp(time.0.saturating_add(*self.advanced.borrow()))
    }

    /// Returns how far a test has advanced the clock.
    pub fn advanced(&self) -> Duration {
        Duration::from_millis(*self.advanced.borrow())
    }

    /// Sleeps for `time`, capped at `MAX_SLEEP`, waking early if the cluster time jumps or a test advances it. This
    /// method is cancel safe.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + use<> {
        let mut advances = self.advanced.subscribe();
        let mut jumps = self.jumps.subscribe();
        async move {
            tokio::select! {
                () = sleep(time.min(MAX_SLEEP)) => {}
                _ = advances.changed() => {}
                _ = jumps.changed() => {}
            }
        }
    }

    /// Waits until the cluster time reaches `time`. This method is cancel safe.
    pub async fn reaches(&self, time: Timestamp) {
        while let left_ms @ 1.. = time.millis_since(self.now()) {
            self.sleep(Duration::from_millis(left_ms)).await;
        }
    }

    /// Returns the time according to the local clock, whether or not it is trusted.
    pub fn own(&self) -> Timestamp {
        Timestamp(clock::wall().0.saturating_add_signed(self.skew.load(Ordering::Relaxed)))
    }

    /// Returns the local time if the clock has been confirmed by other nodes and has not jumped since.
    pub fn trusted(&self) -> Option<Timestamp> {
        let verdict = (*self.verdict.borrow())?;
        let now = self.own();
        (verdict.is_trusted && origin_of(now).abs_diff(verdict.origin) <= JUMP_MS).then(|| self.apply_advance(now))
    }

    /// Waits until the local clock is trusted and returns the current time. This method is cancel safe.
    pub async fn until_trusted(&self) -> Timestamp {
        let mut verdicts = self.verdict.subscribe();
        loop {
            if let Some(now) = self.trusted() {
                return now;
            }
            // This cannot fail, because `self` owns the sender.
            let _ = verdicts.changed().await;
        }
    }

    /// Returns the cluster time, or `None` if clocks have not been compared yet. If the local clock is untrusted, the
    /// result is an estimate.
    pub fn agreed(&self) -> Option<Timestamp> {
        let verdict = (*self.verdict.borrow())?;
        if let Some(now) = self.trusted() {
            return Some(now);
        }
        let estimate = Timestamp(boot_ms().saturating_add(verdict.origin).try_into().unwrap_or_default());
        Some(self.apply_advance(estimate))
    }

    /// Returns the cluster time, falling back to the local time before the first comparison.
    pub fn now(&self) -> Timestamp {
        self.agreed().unwrap_or_else(|| self.apply_advance(self.own()))
    }

    pub fn set(&self, verdict: ClockVerdict) {
        let previous = self.verdict.send_replace(Some(verdict));
        if previous.is_some_and(|previous| previous.origin.abs_diff(verdict.origin) > JUMP_MS) {
            self.jumps.send_replace(());
        }
    }
}

/// Returns the origin of a clock that currently reads `time`.
pub fn origin_of(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX).saturating_sub(boot_ms())
}

fn boot_ms() -> i64 {
    i64::try_from(clock::boottime().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(all(test, not(outpost_simulation)))]
mod tests {
    use super::*;

    #[test]
    fn clock_jump_revokes_trust_immediately_and_preserves_cluster_time() {
        let skew = Arc::new(AtomicI64::new(0));
        let clock = ClusterClock::with_skew(Arc::clone(&skew));
        assert_eq!(clock.trusted(), None, "an unconfirmed clock should not be trusted");
        assert_eq!(clock.agreed(), None);
        clock.set(ClockVerdict { origin: origin_of(clock.own()), is_trusted: true });
        let before = clock.trusted().unwrap();
        skew.store(3_600_000, Ordering::Relaxed);
        assert_eq!(clock.trusted(), None);
        assert!(clock.now().0.abs_diff(before.0) < 60_000);
    }

    #[tokio::test(start_paused = true)]
    async fn sleep_ends_early_only_if_the_cluster_time_jumps() {
        let clock = ClusterClock::default();
        clock.set(ClockVerdict { origin: 0, is_trusted: true });
        for (origin, expected) in [(100, MAX_SLEEP), (3_600_000, Duration::ZERO)] {
            let started_at = tokio::time::Instant::now();
            let sleeping = clock.sleep(MAX_SLEEP);
            clock.set(ClockVerdict { origin, is_trusted: true });
            sleeping.await;
            assert_eq!(started_at.elapsed(), expected);
        }
    }
}
