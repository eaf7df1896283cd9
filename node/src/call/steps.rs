//! The steps that every call path takes before and after a module runs.
//!
//! ```text
//! Slot::recorder ─▶ CallRecorder::observe ─▶ Slot::admit ─▶ Execution::run ─▶ Shard::prepare_response ─▶ Slot::succeeded
//! ```
//! None of these functions is `async`, so they add no state to the future of a call.

use tonic::{Code, Status};

use super::slot::Slot;
use crate::{
    context::{CallContext, origin::Origin},
    host::{
        admission::{AdmissionRequest, WaitingRequest},
        execution::Execution,
        fair_queue::Claim,
        local::Local,
    },
    observe::{
        recorder::{CallLocation, CallRecorder},
        stats::Locality,
    },
};

impl Slot {
    /// Starts recording a call. `caller` is set only on the node where the call begins, which counts it by method.
    #[inline]
    pub(super) fn recorder(&self, path: &str, origin: Origin, unary: bool, caller: Option<&str>) -> CallRecorder {
        let series = caller.map(|caller| self.service.series(path, caller));
        CallRecorder::open(&self.facts().observer, origin, unary, series)
    }

    /// Returns the admission request for an encoded call to this slot's shard.
    #[inline]
    pub(super) fn admission<'a, 'l>(
        &'a self,
        path: &'a str,
        context: CallContext,
        origin: Origin,
        claim: Claim,
        location: &'l CallLocation,
    ) -> AdmissionRequest<'a, 'l> {
        AdmissionRequest { shard: self.shard(), path, context, origin, claim, locality: Locality::Local, location }
    }

    /// Admits a call as [`Local::admit`] does. A queued call gives up when the slot no longer leads to `local`.
    #[inline]
    pub(super) fn admit<'a>(
        &self,
        local: &'a Local,
        call: &AdmissionRequest<'a, '_>,
        request: &mut impl WaitingRequest,
    ) -> impl Future<Output = Result<Option<Execution<'a>>, Status>> {
        local.admit(call, request, move || self.leaves(local))
    }

    /// Records a call whose first attempt has returned a message. `code` is the code that the caller gets, and `may_retry`
    /// says whether this node would have retried the call. Only such calls refill the retry budget.
    #[inline]
    pub(super) fn succeeded(&self, recorder: &mut CallRecorder, code: Code, may_retry: bool) {
        if may_retry {
            self.service.retries.responded();
        }
        recorder.close(code);
    }
}
