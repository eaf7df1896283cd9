//! Counts the attempts of a saved call, and parks it. Pure.

use std::time::Duration;

use outpost_proto::admin::v1 as admin;

/// The number of crashes and forced cuts during a call at which it is parked.
const MAX_INTERRUPTIONS: u32 = 2;
/// The most bytes of an error that are kept.
const MAX_ERROR: usize = 300;
/// The pause after the first attempt. It doubles up to [`MAX_PAUSE`].
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const MAX_PAUSE: Duration = FIRST_PAUSE.saturating_mul(1 << 12);

/// The attempts of one call. Snapshots and stores have this encoding, so its tags never change.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Attempts {
    #[prost(uint32, tag = "1")]
    pub(crate) count: u32,
    /// Whether an attempt has begun and has not ended. If that is saved before the method runs, it outlives a crash.
    #[prost(bool, tag = "2")]
    is_under_way: bool,
    /// The number of attempts that a crash or a forced cut has ended.
    #[prost(uint32, tag = "3")]
    interruptions: u32,
    #[prost(bool, tag = "4")]
    pub(crate) is_parked: bool,
    /// The error of the last attempt, or the reason why the call is parked.
    #[prost(string, tag = "5")]
    pub(crate) error: String,
}

impl Attempts {
    /// Returns whether a crash or a forced cut has ended an attempt. Ask only while no attempt runs.
    pub(crate) fn was_interrupted(&self) -> bool {
        self.is_under_way || self.interruptions > 0
    }

    /// Counts an attempt that another instance has begun and has not ended. If `is_presumed`, there may have been one that
    /// nobody has noted.
    pub(crate) fn count_interruption(&mut self, is_presumed: bool) {
        self.interruptions += u32::from(std::mem::take(&mut self.is_under_way));
        self.interruptions = self.interruptions.max(is_presumed.into());
        if self.interruptions >= MAX_INTERRUPTIONS {
            self.park("it was under way at two crashes or forced cuts, and may have caused them");
        }
    }

    /// Begins an attempt, unless the call is parked or has used up its attempts. Returns whether it has begun.
    pub(crate) fn begin(&mut self, most: u32) -> bool {
        self.is_parked |= self.count >= most;
        self.is_under_way = !self.is_parked;
        self.count += u32::from(self.is_under_way);
        self.is_under_way
    }

    /// Ends an attempt that has failed.
    pub(crate) fn fail(&mut self, error: &str, most: u32) {
        if std::mem::take(&mut self.is_under_way) {
            self.is_parked = self.count >= most;
            self.error = clip(error);
        }
    }

    /// Takes back an attempt that was given up through no fault of the call.
    pub(crate) fn withdraw(&mut self) {
        if std::mem::take(&mut self.is_under_way) {
            self.count = self.count.saturating_sub(1);
        }
    }

    pub(crate) fn park(&mut self, reason: &str) {
        self.is_under_way = false;
        self.is_parked = true;
        self.error = clip(reason);
    }

    /// Adds the attempts to the description of their call.
    pub(crate) fn describe(&self, call: admin::Reminder) -> admin::Reminder {
        admin::Reminder { attempts: self.count, parked: self.is_parked, error: self.error.clone(), ..call }
    }

    /// Returns the pause before the next attempt.
    pub(crate) fn pause(&self) -> Duration {
        MAX_PAUSE.min(FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.count.saturating_sub(1))))
    }
}

fn clip(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_ERROR)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_interruption_parks_and_a_withdrawn_attempt_is_none() {
        let mut attempts = Attempts::default();
        for _ in 0..5 {
            assert!(attempts.begin(3));
            attempts.withdraw();
            attempts.count_interruption(false);
        }
        assert!(!attempts.was_interrupted());
        for _ in 0..2 {
            assert!(attempts.begin(3));
            attempts.count_interruption(false);
            assert!(attempts.was_interrupted());
        }
        assert!(attempts.is_parked && !attempts.begin(3));
    }
}
