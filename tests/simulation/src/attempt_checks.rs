//! Checks that planned changes neither interrupt nor repeat an attempt (INV-32).
//!
//! Any real fault may do both, so this check only runs with `--only stop`, which also leaves the store undisturbed.

use std::{cell::RefCell, collections::BTreeSet};

use crate::reply_checks::violation;

#[derive(Debug, Default)]
struct AttemptHistory {
    is_enabled: bool,
    /// The calls that are running or have succeeded.
    started: BTreeSet<u64>,
}

thread_local! {
    static HISTORY: RefCell<AttemptHistory> = RefCell::default();
}

pub(crate) fn enable() {
    HISTORY.with_borrow_mut(|history| history.is_enabled = true);
}

fn report(invariant: &'static str, text: String) {
    if HISTORY.with_borrow(|history| history.is_enabled) {
        violation(invariant, text);
    }
}

/// A guard for an attempt at a call without a deadline, which must not be dropped before the attempt has ended.
pub(crate) struct WatchedAttempt {
    id: u64,
    has_ended: bool,
}

impl WatchedAttempt {
    pub(crate) fn start(id: u64) -> Self {
        if !HISTORY.with_borrow_mut(|history| history.started.insert(id)) {
            report("INV-32, repeated", format!("call {id} started again, although no attempt has failed"));
        }
        Self { id, has_ended: false }
    }

    pub(crate) fn end(mut self, has_failed: bool) {
        self.has_ended = true;
        if has_failed {
            HISTORY.with_borrow_mut(|history| history.started.remove(&self.id));
        }
    }
}

impl Drop for WatchedAttempt {
    fn drop(&mut self) {
        if !self.has_ended {
            report("INV-32, interrupted", format!("an attempt at call {} was cancelled", self.id));
        }
    }
}
