//! Steps shared by every call path, before and after the module runs.
//!
//! ```text
//! Slot::recorder ─▶ CallRecorder::observe ─▶ Slot::admit ─▶ Execution::run ─▶ Shard::prepare_response ─▶ Slot::succeeded
//! ```
//!
//! None of these functions is `async`, so they do not increase the size of a call's future.

use tonic::{Code, Status};

use super::slot::Slot;
use crate::{
    context::{CallContext, origin::CallOrigin},
    host::{
        admission::{AdmissionRequest, WaitingRequest},
        execution::Execution,
        fair_queue::QueueClaim,
        local::Local,
    },
    observe::{
        recorder::{CallLocation, CallRecorder},
        stats::Locality,
    },
};

impl Slot {
    /// Starts recording a call.
    ///
    /// `caller` is set only on the originating node, which is responsible for the per-method metrics.
    #[inline]
    pub(super) fn recorder(&self, path: &str, origin: CallOrigin, unary: bool, caller: Option<&str>) -> CallRecorder {
        let series = caller.map(|caller| self.service.series(path, caller));
        CallRecorder::open(&self.module_info().observer, origin, unary, series)
    }

    /// Builds the admission request for an encoded call to this slot's shard.
    #[inline]
    pub(super) fn admission<'a, 'l>(
        &'a self,
        path: &'a str,
        context: CallContext,
        origin: CallOrigin,
        claim: QueueClaim,
        location: &'l CallLocation,
    ) -> AdmissionRequest<'a, 'l> {
        AdmissionRequest { shard: self.shard(), path, context, origin, claim, locality: Locality::Local, location }
    }

    /// Admits a call using [`Local::admit`]. A queued call stops waiting if the slot no longer targets `local`.
    #[inline]
    pub(super) fn admit<'a>(
        &self,
        local: &'a Local,
        call: &AdmissionRequest<'a, '_>,
        request: &mut impl WaitingRequest,
    ) -> impl Future<Output = Result<Option<Execution<'a>>, Status>> {
        local.admit(call, request, move || self.leaves(local))
    }

    /// Records a call that received a response message on its first attempt.
    ///
    /// `code` is the status code that the caller receives. `may_retry` indicates whether this node would have retried
    /// the call had it failed. Only such calls refill the retry budget.
    #[inline]
    pub(super) fn succeeded(&self, recorder: &mut CallRecorder, code: Code, may_retry: bool) {
        if may_retry {
            self.service.retries.responded();
        }
        recorder.close(code);
    }
}
