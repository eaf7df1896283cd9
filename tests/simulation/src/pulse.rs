//! A supervised task in each module, which the seed makes fail (INV-9). The task must run only at the module's owner, and
//! must run again once the faults have stopped.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use outpost::{BoxError, Context, RestartPolicy};

use crate::{app::Admit, book};

const INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
struct Pulse {
    last_ms: u64,
    /// The runs of the task that will fail.
    crashes: u32,
    /// The runs of the factory that will fail.
    failed_starts: u32,
}

thread_local! {
    static PULSES: RefCell<BTreeMap<&'static str, Pulse>> = RefCell::default();
}

fn with<T>(module: &'static str, act: impl FnOnce(&mut Pulse) -> T) -> T {
    PULSES.with_borrow_mut(|pulses| act(pulses.entry(module).or_default()))
}

/// Fails if a failure is `left`, and uses it up.
fn survive(left: &mut u32) -> Result<(), BoxError> {
    let Some(fewer) = left.checked_sub(1) else { return Ok(()) };
    *left = fewer;
    Err("the seed says so".into())
}

/// Starts the task of an instance.
///
/// # Errors
/// The seed makes this start fail.
pub fn start(ctx: &Context, admit: Admit) -> Result<Admit, BoxError> {
    with(admit.module, |pulse| survive(&mut pulse.failed_starts))?;
    ctx.supervise("pulse", RestartPolicy::Always, move || async move {
        loop {
            admit.note("its task");
            with(admit.module, |pulse| survive(&mut pulse.crashes).map(|()| pulse.last_ms = book::now_ms()))?;
            tokio::time::sleep(INTERVAL).await;
        }
    });
    Ok(admit)
}

/// Makes the next runs of a module's task and of its factory fail.
pub fn doom(module: &'static str, crashes: u32, failed_starts: u32) {
    with(module, |pulse| {
        pulse.crashes = crashes;
        pulse.failed_starts = failed_starts;
    });
}

/// Returns whether the task of a module has just run.
#[must_use]
pub fn beats(module: &'static str) -> bool {
    with(module, |pulse| u128::from(book::now_ms() - pulse.last_ms) < 4 * INTERVAL.as_millis())
}
