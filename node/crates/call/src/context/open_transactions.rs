//! Warns about calls that are made while the caller holds a SQL transaction. Release builds don't check this.
//!
//! If the callee needs a connection too, enough concurrent callers hold the whole pool while they wait for one more.
//! That only happens under load, so a developer would otherwise first see it in production.

use std::{cell::Cell, collections::BTreeSet};

use parking_lot::Mutex;

tokio::task_local! {
    /// Number of transactions that the current handler has begun and not ended.
    static OPEN: Cell<u32>;
}

/// The methods that have been the subject of a warning.
static REPORTED: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

/// Counts toward the transactions of the current handler until it is dropped.
#[derive(Debug)]
pub struct OpenTransaction(());

impl OpenTransaction {
    pub fn new() -> Self {
        let _ = OPEN.try_with(|open| open.set(open.get() + 1));
        Self(())
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        let _ = OPEN.try_with(|open| open.set(open.get().saturating_sub(1)));
    }
}

/// Runs a handler with its own count. A task cannot have one, because it may serve all requests of a connection.
#[inline(always)]
pub fn counted<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    #[cfg(dev_profile)]
    let handler = OPEN.scope(Cell::new(0), handler);
    handler
}

/// Warns once for each method that is called while a transaction is open.
#[inline(always)]
pub(crate) fn check_call(method: &'static str) {
    if cfg!(dev_profile) && OPEN.try_with(Cell::get).is_ok_and(|open| open > 0) && REPORTED.lock().insert(method) {
        tracing::warn!(
            method,
            "called a module while holding a `Tx`, which can exhaust the connection pool; make the call before the \
             transaction or after it, or enqueue it as a job"
        );
    }
}
