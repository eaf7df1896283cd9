//! Records the calls of this node that end without having reached their module.
//!
//! Most causes are reported where they arise. This is the safety net for all others (INV-17), such as a broken link between
//! two nodes that both look healthy.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::slot::Slot;
use crate::link::Link;

/// Calls must have missed the module for this long. A call that is cancelled during a move is not a problem.
const MIN_DURATION: Duration = Duration::from_secs(1);
/// The report ends after this time without a failure.
const QUIET: Duration = Duration::from_secs(5);
/// The most bytes of a reason. It is gossiped.
const MAX_REASON: usize = 160;

#[derive(Debug, Default)]
pub(crate) struct Unreached(Mutex<Option<Burst>>);

#[derive(Debug)]
struct Burst {
    began: Instant,
    last: Instant,
    reason: String,
}

impl Unreached {
    /// Records a call that has waited for the module from `since` until `now`, in vain.
    pub(super) fn record(&self, since: Instant, now: Instant, reason: &str) {
        let mut burst = self.0.lock();
        let earlier = burst.as_ref().filter(|burst| now - burst.last < QUIET);
        let began = earlier.map_or(since, |burst| burst.began.min(since));
        *burst = Some(Burst { began, last: now, reason: reason[..reason.floor_char_boundary(MAX_REASON)].to_owned() });
    }

    /// Returns why the last call failed, while calls keep failing.
    pub(crate) fn reason(&self, now: Instant) -> Option<String> {
        let burst = self.0.lock();
        let burst = burst.as_ref()?;
        (burst.last - burst.began >= MIN_DURATION && now - burst.last < QUIET).then(|| burst.reason.clone())
    }
}

/// A call that is on its way to another node. If it is dropped while that node is silent, it has not reached its module.
///
/// A link closes only after five seconds of silence, and calls with shorter deadlines fail long before that.
pub(super) struct InTransit<'a> {
    slot: &'a Slot,
    link: &'a Link,
    /// `None` once the link has returned a result.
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
            let reason = format!("node `{}` does not respond", self.link.node);
            self.slot.facts().unreached.record(since, Instant::now(), &reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_failures_are_reported_until_they_stop() {
        let unreached = Unreached::default();
        let start = Instant::now();
        unreached.record(start, start, "it moves");
        assert_eq!(unreached.reason(start), None);
        let later = start + MIN_DURATION;
        unreached.record(later, later, "no link");
        assert_eq!(unreached.reason(later).as_deref(), Some("no link"));
        let quiet = later + QUIET;
        assert_eq!(unreached.reason(quiet), None);
        unreached.record(quiet, quiet, "it moves");
        assert_eq!(unreached.reason(quiet), None, "a new burst begins");
    }
}
