//! Catches the panics of modules, so that a panic ends one call and nothing else.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll},
};

use crate::call::{CallContext, CallError, Slot};

/// Runs a piece of a module's code in the context of the call. A panic is logged and counted, and becomes an error
/// without the panic's text.
///
/// The module must guard the state that its calls share, as in any Rust server (a `Mutex` is poisoned).
#[inline]
pub(crate) fn run<T>(slot: &Slot, path: &str, context: CallContext, code: impl FnOnce() -> T) -> Result<T, CallError> {
    slot.facts().site.at(path).enter(|| context.within(slot.call_path()).enter(|| catch(slot, path, code)))
}

#[inline]
pub(crate) fn catch<T>(slot: &Slot, path: &str, code: impl FnOnce() -> T) -> Result<T, CallError> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        slot.panicked(path, &text(&*panic));
        CallError::Panicked
    })
}

/// Polls a module's future as [`run`] does, and drops the future at its end.
#[inline]
pub(crate) fn poll<F: Future + Unpin>(
    slot: &Slot,
    path: &str,
    context: CallContext,
    future: &mut Option<F>,
    cx: &mut Context<'_>,
) -> Result<Poll<F::Output>, CallError> {
    run(slot, path, context, || {
        let polled = Pin::new(future.as_mut().expect("a future is not polled after its end")).poll(cx);
        if polled.is_ready() {
            *future = None;
        }
        polled
    })
}

/// Drops a module's value, and catches panics: destructors are the module's code too.
#[inline]
pub(crate) fn discard<T>(slot: &Slot, path: &str, value: T) {
    // The panic was logged and counted. No caller is left to get an error.
    let _ = catch(slot, path, || drop(value));
}

/// A module's future. Panics are caught when it is made, polled and dropped.
pub(crate) struct Guarded<'a, F> {
    slot: &'a Slot,
    path: &'a str,
    context: CallContext,
    future: Option<F>,
}

impl<'a, F> Guarded<'a, F> {
    #[inline]
    pub(crate) fn start(
        slot: &'a Slot,
        path: &'a str,
        context: CallContext,
        make: impl FnOnce() -> F,
    ) -> Result<Self, CallError> {
        let future = Some(catch(slot, path, make)?);
        Ok(Self { slot, path, context, future })
    }
}

impl<F: Future + Unpin> Guarded<'_, F> {
    #[inline]
    pub(crate) fn poll_guarded(&mut self, cx: &mut Context<'_>) -> Result<Poll<F::Output>, CallError> {
        poll(self.slot, self.path, self.context, &mut self.future, cx)
    }
}

impl<F: Future + Unpin> Future for Guarded<'_, F> {
    type Output = Result<F::Output, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.poll_guarded(cx) {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    }
}

impl<F> Drop for Guarded<'_, F> {
    #[inline]
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            discard(self.slot, self.path, future);
        }
    }
}

/// Returns the text of a panic.
pub(crate) fn text(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}
