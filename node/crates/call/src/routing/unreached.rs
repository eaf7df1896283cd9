//! Tracks calls made from this node that never reach their target module.
//!
//! Most failures are reported where they occur. This module is the fallback for everything else (INV-17), such as a
//! broken link between two nodes that both appear healthy.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::slot::Slot;
use crate::link::Link;

/// How long calls must keep failing before a problem is reported. This filters out calls that are cancelled during a
/// move.
const MIN_DURATION: Duration = Duration::from_secs(1);
/// Time without a failure after which the problem is considered resolved.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// Maximum length of a reason in bytes. Reasons are truncated because they are spread by gossip.
const MAX_REASON_LEN: usize = 160;

#[derive(Debug, Default)]
pub struct UnreachedCalls(Mutex<Option<FailureBurst>>);

#[derive(Debug)]
struct FailureBurst {
    started_at: Instant,
    last: Instant,
    reason: String,
}

impl UnreachedCalls {
    /// Records a call that failed to reach the module after waiting from `since` until `now`.
    pub(super) fn record(&self, since: Instant, now: Instant, reason: &str) {
        let mut burst = self.0.lock();
        let earlier = burst.as_ref().filter(|burst| now - burst.last < QUIET_PERIOD);
        let started_at = earlier.map_or(since, |burst| burst.started_at.min(since));
        *burst = Some(FailureBurst {
            started_at,
            last: now,
            reason: reason[..reason.floor_char_boundary(MAX_REASON_LEN)].to_owned(),
        });
    }

    /// Returns the reason for the most recent failure if calls are failing persistently.
    pub fn reason(&self, now: Instant) -> Option<String> {
        let burst = self.0.lock();
        let burst = burst.as_ref()?;
        (burst.last - burst.started_at >= MIN_DURATION && now - burst.last < QUIET_PERIOD).then(|| burst.reason.clone())
    }
}

/// A guard for a call that has been sent to another node.
///
/// If the guard is dropped while that node is unresponsive, the call is recorded as not having reached its module. This
/// is needed because a link is closed only after five seconds of silence, so calls with shorter deadlines never see a
/// link error.
pub(super) struct InTransit<'a> {
    slot: &'a Slot,
    link: &'a Link,
    /// Time at which the call was sent, or `None` once the link has returned a result.
    since: Option<Instant>,
}

impl<'a> InTransit<'a> {
    pub(super) fn new(slot: &'a Slot, link: &'a Link) -> Self {
        Self { slot, link, since: Some(Instant::now()) }
    }

    pub(super) fn end(mut self) {
        self.since = None;
    }
}

impl Drop for InTransit<'_> {
    fn drop(&mut self) {
        if let Some(since) = self.since
            && self.link.was_silent_for(since.elapsed())
        {
            let reason = format!("node `{}` is not responding", self.link.node);
            self.slot.module_info().unreached.record(since, Instant::now(), &reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistent_failures_are_reported_until_they_stop() {
        let unreached = UnreachedCalls::default();
        let start = Instant::now();
        unreached.record(start, start, "it moves");
        assert_eq!(unreached.reason(start), None);
        let later = start + MIN_DURATION;
        unreached.record(later, later, "no link");
        assert_eq!(unreached.reason(later).as_deref(), Some("no link"));
        let quiet = later + QUIET_PERIOD;
        assert_eq!(unreached.reason(quiet), None);
        unreached.record(quiet, quiet, "it moves");
        assert_eq!(unreached.reason(quiet), None, "a failure after the quiet period should start a new burst");
    }
}
