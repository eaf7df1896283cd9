//! Catches the panics of modules, so that a panic ends one call and nothing else.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::atomic::Ordering,
    task::{Context, Poll},
};

use super::shard::Shard;
use crate::context::{CallContext, error::CallError, panics::panic_text};

/// Runs a piece of a module's code in the context of the call. A panic is logged and counted, and becomes an error
/// without the panic's text.
///
/// The module must guard the state that its calls share, as in any Rust server (a `Mutex` is poisoned).
#[inline]
pub(crate) fn run<T>(
    shard: &Shard,
    path: &str,
    context: CallContext,
    code: impl FnOnce() -> T,
) -> Result<T, CallError> {
    shard.module.site.at(path).enter(|| context.within(shard.module.call_path).enter(|| catch(shard, path, code)))
}

#[inline]
pub(crate) fn catch<T>(shard: &Shard, path: &str, code: impl FnOnce() -> T) -> Result<T, CallError> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        report(shard, path, &panic_text(&*panic));
        CallError::Panicked
    })
}

/// Polls a module's future as [`run`] does, and drops the future at its end.
#[inline]
pub(crate) fn poll<F: Future + Unpin>(
    shard: &Shard,
    path: &str,
    context: CallContext,
    future: &mut Option<F>,
    cx: &mut Context<'_>,
) -> Result<Poll<F::Output>, CallError> {
    run(shard, path, context, || {
        let polled = Pin::new(future.as_mut().expect("a future is not polled after its end")).poll(cx);
        if polled.is_ready() {
            *future = None;
        }
        polled
    })
}

/// Drops a module's value, and catches panics: destructors are the module's code too.
#[inline]
pub(crate) fn discard<T>(shard: &Shard, path: &str, value: T) {
    // The panic was logged and counted. No caller is left to get an error.
    let _ = catch(shard, path, || drop(value));
}

#[cold]
fn report(shard: &Shard, path: &str, message: &str) {
    shard.module.observer.metrics.panics.fetch_add(1, Ordering::Relaxed);
    shard.panics.fetch_add(1, Ordering::Relaxed);
    tracing::error!(module = %shard.name, method = path, panic = message, "a call panicked");
}
