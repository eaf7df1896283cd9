//! Counts a module's failures on one node and decides how far to escalate each of them. This module performs no I/O.
//!
//! ```text
//! task restarts ─ over the limit ─▶ module restarts ─ over the limit ─▶ module leaves ─ fails again ─▶ node not ready
//! ```
//!
//! The limit is modeled on OTP's restart intensity, but uses an exact sliding window and adds backoff between restarts.

use std::{collections::VecDeque, time::Duration};

use outpost_core::util::Backoff;
use outpost_placement::RestartLimit;

/// Time elapsed since the node started.
pub(super) type Tick = Duration;

const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);
/// How long the scheduler is asked to keep a failing module off this node. This prevents a module that fails on every
/// node from being moved endlessly.
const AVOID_FOR: Duration = Duration::from_secs(300);
/// Minimum number of panics within the restart window for the module to be considered failed.
const MIN_PANICS: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Escalation {
    /// Times of the task restarts within the current window.
    task_restarts: VecDeque<Tick>,
    /// Number of module failures since the module was last healthy.
    failures: u64,
    /// Time at which the module came back up after its last failure.
    up_since: Option<Tick>,
    avoided_until: Tick,
    /// Recent samples of the cumulative call and panic counts, as `(time, calls, panics)`.
    totals: VecDeque<(Tick, u64, u64)>,
}

impl Escalation {
    /// Records a task restart and returns the delay before it, or `None` if the restart limit has been exceeded.
    pub(crate) fn restart_task(&mut self, now: Tick, limit: RestartLimit) -> Option<Duration> {
        self.task_restarts.retain(|at| now - *at <= limit.within);
        let before = self.task_restarts.len() as u64;
        if before >= limit.max {
            return None;
        }
        self.task_restarts.push_back(now);
        // The delays add up to less than half of the window, so a task that always fails is guaranteed to hit the
        // limit.
        Some(limit.within.mul_f64(before as f64 / (limit.max * limit.max) as f64).min(MAX_RESTART_DELAY))
    }

    /// Records a module failure and returns the delay before restarting it.
    pub(crate) fn restart_module(&mut self, now: Tick, limit: RestartLimit) -> Duration {
        let before = self.failures(now, limit);
        *self = Self { failures: before + 1, avoided_until: self.avoided_until, ..Self::default() };
        if before >= limit.max {
            self.avoid(now);
        }
        let first = (limit.within / 10).clamp(Duration::from_millis(10), Duration::from_secs(1));
        if before == 0 { Duration::ZERO } else { Backoff::new(first, MAX_RESTART_DELAY).delay(before as u32) }
    }

    /// Records that the module is serving again or has left the node.
    pub(crate) fn recovered(&mut self, now: Tick) {
        self.task_restarts.clear();
        self.up_since.get_or_insert(now);
    }

    /// Returns the number of consecutive module failures.
    ///
    /// The count resets once the module has stayed up for twelve times the restart window, since a module takes a while
    /// to start and fail again. That period is capped at one minute, but is never shorter than the window.
    pub(crate) fn failures(&self, now: Tick, limit: RestartLimit) -> u64 {
        let healthy_after = (limit.within * 12).min(Duration::from_secs(60)).max(limit.within);
        if self.up_since.is_some_and(|since| now - since > healthy_after) { 0 } else { self.failures }
    }

    /// Requests that the module be placed on another node for the next [`AVOID_FOR`].
    pub(crate) fn avoid(&mut self, now: Tick) {
        self.avoided_until = now + AVOID_FOR;
    }

    pub(crate) fn is_avoided(&self, now: Tick) -> bool {
        now < self.avoided_until
    }

    /// Returns `true` if the module should have moved to another node but has failed on this one again.
    pub(crate) fn is_exhausted(&self, now: Tick, limit: RestartLimit) -> bool {
        self.failures(now, limit) > limit.max + 1
    }

    /// Records the cumulative number of completed calls and panics. If there have been enough recent panics for the
    /// module to count as failed, returns how many.
    ///
    /// More than half of the recent calls must have panicked. Otherwise, a single client sending a bad request could
    /// take the module down for everyone.
    pub(crate) fn panics(&mut self, now: Tick, limit: RestartLimit, calls: u64, panics: u64) -> Option<u64> {
        // Retain one sample from before the window, which serves as the baseline.
        while self.totals.get(1).is_some_and(|(at, ..)| now - *at >= limit.within) {
            self.totals.pop_front();
        }
        // Store about 20 samples per window at most, however often this is called.
        if self.totals.back().is_none_or(|(at, ..)| now - *at >= limit.within / 20) {
            self.totals.push_back((now, calls, panics));
        }
        let (_, calls_before, panics_before) = *self.totals.front()?;
        let calls = calls.saturating_sub(calls_before);
        let panics = panics.saturating_sub(panics_before);
        let has_failed = panics >= MIN_PANICS && panics * 2 > calls;
        if has_failed {
            // Start over, so that the same panics are not reported twice.
            self.totals.clear();
        }
        has_failed.then_some(panics)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the one-based index of the crash that causes the module to fail.
    fn fatal(limit: RestartLimit, crashes_ms: impl IntoIterator<Item = u32>) -> Option<usize> {
        let mut escalation = Escalation::default();
        crashes_ms.into_iter().position(|at| escalation.restart_task(at * MS, limit).is_none()).map(|index| index + 1)
    }

    #[test]
    fn fourth_crash_exceeds_the_default_limit() {
        assert_eq!(fatal(RestartLimit::default(), [0; 9]), Some(4));
        assert_eq!(fatal(RestartLimit { max: 0, within: SECOND }, [0; 9]), Some(1));
    }

    #[test]
    fn window_slides() {
        assert_eq!(fatal(RestartLimit::default(), [0, 3000, 6000, 6000, 6000]), Some(5));
        assert_eq!(fatal(RestartLimit::default(), (0..100).map(|crash| crash * 2000)), None);
    }

    #[test]
    fn window_is_exact() {
        let limit = RestartLimit { max: 1, within: 2 * SECOND };
        for start in (0..1000).step_by(50) {
            assert_eq!(fatal(limit, [start, start + 2000]), Some(2));
            assert_eq!(fatal(limit, [start, start + 2001]), None);
        }
    }

    #[test]
    fn backoff_grows_from_zero_and_still_reaches_limit() {
        for max in [3, 10, 1000] {
            let mut escalation = Escalation::default();
            let limit = RestartLimit { max, within: 5 * SECOND };
            let mut delays: Vec<Duration> = Vec::new();
            while let Some(delay) = escalation.restart_task(delays.iter().sum(), limit) {
                delays.push(delay);
                assert!(delays.len() as u64 <= max);
            }
            assert!(delays[0].is_zero() && delays.is_sorted_by(|a, b| a < b), "{delays:?}");
            assert!(delays.iter().sum::<Duration>() > SECOND, "the module should survive a one-second outage");
        }
    }

    #[test]
    fn sixteenth_crash_moves_the_module_and_later_restarts_are_rare() {
        let mut escalation = Escalation::default();
        let limit = RestartLimit::default();
        let mut now = Tick::ZERO;
        let mut crashes = 0;
        while now < 3600 * SECOND {
            crashes += 1;
            match escalation.restart_task(now, limit) {
                Some(delay) => now += delay,
                None => {
                    now += escalation.restart_module(now, limit);
                    escalation.recovered(now);
                }
            }
            assert_eq!(
                (escalation.is_avoided(now), escalation.is_exhausted(now, limit)),
                (crashes >= 16, crashes >= 20)
            );
        }
        assert!(escalation.failures(now, limit) < 125, "expected about two restarts per minute");
        assert_eq!(
            escalation.restart_module(now + 61 * SECOND, limit),
            Duration::ZERO,
            "a healthy minute should reset the backoff"
        );
        assert!(!escalation.is_avoided(now + AVOID_FOR));
    }

    #[test]
    fn module_fails_only_if_many_and_most_recent_calls_panic() {
        let fails = |calls_a_second: u64, panics_a_second: u64| {
            let mut escalation = Escalation::default();
            let limit = RestartLimit::default();
            (0..60).any(|at| {
                escalation.panics(Duration::from_secs(at), limit, at * calls_a_second, at * panics_a_second).is_some()
            })
        };
        assert!(fails(3, 2));
        assert!(!fails(1, 1));
        assert!(!fails(100, 50));
    }
}
