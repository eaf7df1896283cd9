//! Runs a call in its module, inside the gate.

use std::{future::poll_fn, task::Poll};

use super::{
    gate::{Pass, Refusal},
    panics::GuardedFuture,
    shard::Shard,
};
use crate::context::{CallContext, error::CallError};

/// Runs a module's code for a call that is inside the module's gate.
///
/// # Errors
/// The module panicked, or the call was cut off.
pub(crate) fn run_inside<'a, F: Future + Unpin + 'a>(
    shard: &'a Shard,
    path: &'a str,
    context: CallContext,
    pass: &'a mut Pass,
    make: impl FnOnce() -> F,
) -> impl Future<Output = Result<F::Output, CallError>> + 'a {
    let mut call = GuardedFuture::start(shard, path, context, make);
    poll_fn(move |cx| {
        let Ok(call) = &mut call else { return Poll::Ready(Err(CallError::Panicked)) };
        let cut = |pass: &Pass| Refusal::Cut.of(&shard.name, pass.epoch());
        if pass.is_cut() {
            return Poll::Ready(Err(cut(pass)));
        }
        match call.poll_guarded(cx) {
            Ok(Poll::Pending) => pass.poll_cut(cx).map(|()| Err(cut(pass))),
            Ok(Poll::Ready(ended)) => Poll::Ready(Ok(ended)),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    })
}

/// Checks whether the answer of a call in this process counts.
pub(crate) fn may_answer(pass: &Pass, shard: &Shard) -> Result<(), CallError> {
    pass.may_answer().map_err(|refusal| refusal.of(&shard.name, pass.epoch()))
}
