//! Admits a call to an instance: through the budget, the gate and the application's layers.
//!
//! The listener has shed the call by then, if it had to: shedding also protects a node that only forwards.

use std::{mem, sync::Arc, task::Context};

use http::{Extensions, HeaderMap};
use tonic::Status;

use super::{
    bulkhead::limiter::{Limiter, Permit},
    execution::Execution,
    fair_queue::Claim,
    gate::Pass,
    local::Local,
    shard::Shard,
};
use crate::{
    context::{CallContext, error::CallError, message::Request, origin::Origin},
    observe::{recorder::CallLocation, stats::Locality},
};

/// A call that asks an instance for admission.
pub(crate) struct AdmissionRequest<'a, 'l> {
    pub(crate) shard: &'a Arc<Shard>,
    pub(crate) path: &'a str,
    pub(crate) context: CallContext,
    pub(crate) origin: Origin,
    pub(crate) claim: Claim,
    /// The way that the call takes, if it is admitted.
    pub(crate) locality: Locality,
    pub(crate) location: &'l CallLocation,
}

/// The request of a call, as far as its admission needs it.
pub(crate) trait WaitingRequest {
    /// Returns the bytes of the request that are in this process, and wakes the task when there are more.
    fn size(&mut self, cx: &mut Context<'_>) -> usize;

    /// Lets `layers` change the headers and the extensions of the request.
    fn intercept(
        &mut self,
        layers: impl FnOnce(&mut HeaderMap, Extensions) -> Result<Extensions, Status>,
    ) -> Result<(), Status>;
}

/// A request whose one message is in this process.
pub(crate) struct WholeRequest<'a> {
    pub(crate) headers: &'a mut HeaderMap,
    pub(crate) extensions: &'a mut Extensions,
    /// The size of the encoded message, in bytes.
    pub(crate) size: usize,
}

impl WaitingRequest for WholeRequest<'_> {
    fn size(&mut self, _: &mut Context<'_>) -> usize {
        self.size
    }

    fn intercept(
        &mut self,
        layers: impl FnOnce(&mut HeaderMap, Extensions) -> Result<Extensions, Status>,
    ) -> Result<(), Status> {
        *self.extensions = layers(self.headers, mem::take(self.extensions))?;
        Ok(())
    }
}

/// A request without a body.
impl WaitingRequest for Request {
    fn size(&mut self, _: &mut Context<'_>) -> usize {
        0
    }

    fn intercept(
        &mut self,
        layers: impl FnOnce(&mut HeaderMap, Extensions) -> Result<Extensions, Status>,
    ) -> Result<(), Status> {
        let extensions = mem::take(self.extensions_mut());
        *self.extensions_mut() = layers(self.headers_mut(), extensions)?;
        Ok(())
    }
}

impl Local {
    /// Waits for the call's turn, and admits the call. Returns `None`, and has not changed the request, if the gate is
    /// closed to the call. It also returns `None` if `replaced` ends while the call waits: calls go elsewhere by then.
    ///
    /// # Errors
    /// The budget has no room for the call, or a layer has refused it.
    /// # Cancel safety
    /// Dropping the future gives up the call's place in the queue.
    pub(crate) async fn admit<'a, F: Future<Output = ()>>(
        &'a self,
        call: &AdmissionRequest<'a, '_>,
        request: &mut impl WaitingRequest,
        replaced: impl FnOnce() -> F,
    ) -> Result<Option<Execution<'a>>, Status> {
        let mut permit = None;
        if let Some(limiter) = self.limiter() {
            permit = limiter.try_acquire(call.claim);
            if permit.is_none() {
                // The wait is boxed, so that other calls do not carry its size.
                let Some(granted) = Box::pin(queue(limiter, call, request, replaced())).await? else { return Ok(None) };
                permit = Some(granted);
            }
        }
        let Some(mut pass) = self.gate.pass(call.context.call_path, call.origin) else { return Ok(None) };
        if let Some(permit) = permit {
            pass = pass.with(permit.used(!call.claim.is_stream));
        }
        call.location.here();
        if let Some(observation) = &call.location.observation {
            let place = call.shard.place(call.locality);
            request.intercept(|headers, extensions| observation.serve(place, call.context, headers, extensions))?;
        }
        let AdmissionRequest { shard, path, context, .. } = *call;
        Ok(Some(Execution { local: self, shard, path, context, pass, check: Pass::may_respond }))
    }
}

/// Waits in the queue of the budget. Returns `None` if `replaced` ends first.
async fn queue(
    limiter: &Arc<Limiter>,
    call: &AdmissionRequest<'_, '_>,
    request: &mut impl WaitingRequest,
    replaced: impl Future<Output = ()>,
) -> Result<Option<Permit>, CallError> {
    tokio::select! {
        biased;
        permit = call.shard.module.permit(limiter, call.claim, call.context.deadline, |cx| request.size(cx)) => permit.map(Some),
        () = replaced => Ok(None),
    }
}
