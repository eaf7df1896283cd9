//! Counts the failures of one module on one node, and decides how far each one reaches. Pure.
//!
//! ```text
//! task restarts ─ over the limit ─▶ module restarts ─ over the limit ─▶ module leaves ─ fails again ─▶ node not ready
//! ```
//! The limit is OTP's restart intensity, in exact time, with growing pauses.

use std::{collections::VecDeque, time::Duration};

use outpost_placement::RestartLimit;

use crate::util::Backoff;

/// Time since the node began.
pub(crate) type Tick = Duration;

const MAX_PAUSE: Duration = Duration::from_secs(30);
/// How long a node asks not to host a module. Without this memory, a module that fails everywhere would move for ever.
const AVOID_FOR: Duration = Duration::from_secs(300);
/// Fewer panics within the limit's time are no failure of the module.
const MIN_PANICS: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Escalation {
    /// The times of the last restarts of tasks.
    task_restarts: VecDeque<Tick>,
    /// The module's failures since it was last healthy.
    failures: u64,
    /// The time since which the module has not been down.
    up_since: Option<Tick>,
    avoided_until: Tick,
    /// The totals of calls and of panics at the last looks.
    totals: VecDeque<(Tick, u64, u64)>,
}

impl Escalation {
    /// Counts a restart of a task. Returns the pause before it, or `None` if the module has failed.
    pub(crate) fn restart_task(&mut self, now: Tick, limit: RestartLimit) -> Option<Duration> {
        self.task_restarts.retain(|at| now - *at <= limit.within);
        let before = self.task_restarts.len() as u64;
        if before >= limit.max {
            return None;
        }
        self.task_restarts.push_back(now);
        // All pauses together take less than half of the limit's time. So a task that always fails reaches the limit.
        Some(limit.within.mul_f64(before as f64 / (limit.max * limit.max) as f64).min(MAX_PAUSE))
    }

    /// Counts a failure of the module. Returns the pause before its restart.
    pub(crate) fn restart_module(&mut self, now: Tick, limit: RestartLimit) -> Duration {
        let before = self.failures(now, limit);
        *self = Self { failures: before + 1, avoided_until: self.avoided_until, ..Self::default() };
        if before >= limit.max {
            self.avoid(now);
        }
        let first = (limit.within / 10).clamp(Duration::from_millis(10), Duration::from_secs(1));
        if before == 0 { Duration::ZERO } else { Backoff::new(first, MAX_PAUSE).delay(before as u32) }
    }

    /// Notes that the module serves again, or has left.
    pub(crate) fn recovered(&mut self, now: Tick) {
        self.task_restarts.clear();
        self.up_since.get_or_insert(now);
    }

    /// Returns the module's failures in a row. A module needs time to start and to fail, so the row lasts longer than the
    /// limit's time: twelve times as long, but a minute is enough.
    pub(crate) fn failures(&self, now: Tick, limit: RestartLimit) -> u64 {
        let healthy_after = (limit.within * 12).min(Duration::from_secs(60)).max(limit.within);
        if self.up_since.is_some_and(|since| now - since > healthy_after) { 0 } else { self.failures }
    }

    /// Asks for another node for the module.
    pub(crate) fn avoid(&mut self, now: Tick) {
        self.avoided_until = now + AVOID_FOR;
    }

    pub(crate) fn is_avoided(&self, now: Tick) -> bool {
        now < self.avoided_until
    }

    /// Returns whether the module has failed here again after it should have left.
    pub(crate) fn is_exhausted(&self, now: Tick, limit: RestartLimit) -> bool {
        self.failures(now, limit) > limit.max + 1
    }

    /// Takes the totals of ended calls and of panics. Returns the recent panics, if they are a failure of the module. They
    /// must be most of the calls: otherwise one client with a bad request would take the module from all others.
    pub(crate) fn panics(&mut self, now: Tick, limit: RestartLimit, calls: u64, panics: u64) -> Option<u64> {
        while self.totals.get(1).is_some_and(|(at, ..)| now - *at >= limit.within) {
            self.totals.pop_front();
        }
        if self.totals.back().is_none_or(|(at, ..)| now - *at >= limit.within / 20) {
            self.totals.push_back((now, calls, panics));
        }
        let (_, calls_before, panics_before) = *self.totals.front()?;
        let calls = calls.saturating_sub(calls_before);
        let panics = panics.saturating_sub(panics_before);
        let has_failed = panics >= MIN_PANICS && panics * 2 > calls;
        if has_failed {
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

    /// Returns the number of the crash that fails the module, from 1.
    fn fatal(limit: RestartLimit, crashes_ms: impl IntoIterator<Item = u32>) -> Option<usize> {
        let mut escalation = Escalation::default();
        crashes_ms.into_iter().position(|at| escalation.restart_task(at * MS, limit).is_none()).map(|index| index + 1)
    }

    #[test]
    fn fourth_crash_passes_the_default_limit() {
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
    fn pauses_grow_from_zero_and_let_each_limit_be_reached() {
        for max in [3, 10, 1000] {
            let mut escalation = Escalation::default();
            let limit = RestartLimit { max, within: 5 * SECOND };
            let mut pauses: Vec<Duration> = Vec::new();
            while let Some(pause) = escalation.restart_task(pauses.iter().sum(), limit) {
                pauses.push(pause);
                assert!(pauses.len() as u64 <= max);
            }
            assert!(pauses[0].is_zero() && pauses.is_sorted_by(|a, b| a < b), "{pauses:?}");
            assert!(pauses.iter().sum::<Duration>() > SECOND, "a second without a database fails the module");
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
                Some(pause) => now += pause,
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
        assert!(escalation.failures(now, limit) < 125, "two restarts a minute");
        assert_eq!(escalation.restart_module(now + 61 * SECOND, limit), Duration::ZERO, "a good minute ends the row");
        assert!(!escalation.is_avoided(now + AVOID_FOR));
    }

    #[test]
    fn panics_fail_a_module_only_if_they_are_many_recent_and_most_calls() {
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
