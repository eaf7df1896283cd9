//! Remembers when this process last dropped an unfinished call that had a deadline, such as an attempt at a job.
//!
//! Such a call can leave work behind on a connection that it has borrowed. A pool then checks the connections that
//! come back more carefully than it could afford to all the time.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the call's connections may take to return to their pool.
const RECENT: Duration = Duration::from_secs(1);

static LAST: Mutex<Option<Instant>> = Mutex::new(None);

/// Must be called before the call's future is dropped.
#[cold]
pub(crate) fn record() {
    *LAST.lock() = Some(Instant::now());
}

/// Returns `true` if a call has just been dropped.
pub fn is_recent() -> bool {
    LAST.lock().is_some_and(|last| last.elapsed() < RECENT)
}

/// Records an interruption if it is dropped. Declare it after the call's future, so that it is dropped first.
pub struct InterruptionGuard(());

impl InterruptionGuard {
    pub fn new() -> Self {
        Self(())
    }

    /// Says that the call's future has completed.
    pub fn finish(self) {
        std::mem::forget(self);
    }
}

impl Drop for InterruptionGuard {
    fn drop(&mut self) {
        record();
    }
}
