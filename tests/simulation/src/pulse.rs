//! A supervised heartbeat task that runs in each module and can be made to fail (INV-9). The task must only run on the
//! module's owner, and must resume once faults stop.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use outpost::{BoxError, Context, RestartPolicy};

use crate::{app::Admit, book};

const INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
struct Pulse {
    last_ms: u64,
    /// Number of upcoming task runs that will fail.
    crashes: u32,
    /// Number of upcoming factory calls that will fail.
    failed_starts: u32,
}

thread_local! {
    static PULSES: RefCell<BTreeMap<&'static str, Pulse>> = RefCell::default();
}

fn with<T>(module: &'static str, act: impl FnOnce(&mut Pulse) -> T) -> T {
    PULSES.with_borrow_mut(|pulses| act(pulses.entry(module).or_default()))
}

/// Consumes one of the remaining injected failures and returns an error, or succeeds if none are `left`.
fn survive(left: &mut u32) -> Result<(), BoxError> {
    let Some(fewer) = left.checked_sub(1) else { return Ok(()) };
    *left = fewer;
    Err("the seed says so".into())
}

/// Starts the heartbeat task for a module instance.
///
/// # Errors
///
/// Returns an error if a startup failure has been injected.
pub fn start(ctx: &Context, admit: Admit) -> Result<Admit, BoxError> {
    with(admit.module, |pulse| survive(&mut pulse.failed_starts))?;
    ctx.supervise("pulse", RestartPolicy::Always, move || async move {
        loop {
            admit.note("the heartbeat task");
            with(admit.module, |pulse| survive(&mut pulse.crashes).map(|()| pulse.last_ms = book::now_ms()))?;
            tokio::time::sleep(INTERVAL).await;
        }
    });
    Ok(admit)
}

/// Injects failures into the next runs of a module's task and factory.
pub fn inject_failures(module: &'static str, crashes: u32, failed_starts: u32) {
    with(module, |pulse| {
        pulse.crashes = crashes;
        pulse.failed_starts = failed_starts;
    });
}

/// Returns `true` if the module's task has run recently.
#[must_use]
pub fn beats(module: &'static str) -> bool {
    with(module, |pulse| u128::from(book::now_ms() - pulse.last_ms) < 4 * INTERVAL.as_millis())
}
