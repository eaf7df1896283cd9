//! Dispatches calls to the servers of an external module.

use tonic::Status;

use super::{Dispatch, HostSearch};
use crate::{
    context::error::CallError,
    routing::{
        attempt::{Attempt, RetryWhen},
        external::{ExternalCall, ServerOutcome},
        outliers::HostId,
        target::External,
    },
};

impl Dispatch<'_> {
    /// Tries each healthy server at most once.
    pub(super) async fn attempt_external(
        &self,
        external: &External,
        search: &mut HostSearch<'_>,
    ) -> Result<Attempt, Status> {
        let External { upstream, limiter } = external;
        // Forward only known methods. The server might accept an alternative spelling of a method that the policy
        // denies, which would bypass the policy.
        if !self.slot.service.deliveries.contains(self.path) {
            return Err(
                CallError::UnknownMethod { module: self.slot.module().clone(), path: self.path.to_owned() }.into()
            );
        }
        let outgoing = search.request.make_replayable();
        let mut permit = None;
        if let Some(limiter) = limiter {
            let granted = self
                .slot
                .module_info()
                .host
                .permit(limiter, self.claim(), self.context.deadline, |cx| outgoing.read_ahead(cx));
            permit = Some(granted.await?.start(self.method.unary));
        }
        let mut tried = Vec::new();
        let outliers = &self.slot.module_info().outliers;
        let ejected = outliers.ejected();
        let host_count = upstream.count();
        let Self { slot, method, context, location, .. } = *self;
        let call = ExternalCall { slot, upstream, method, context, location };
        while let Some(subchannel) = upstream.choose(&tried, |server| ejected.contains(&HostId::Server(server))) {
            match call.send(&subchannel, host_count, self.take(search)?).await? {
                ServerOutcome::Responded(response) => {
                    let response = response.with_outlier_detection(self.slot, host_count, self.arrival.requester);
                    return Ok(Attempt::Response(response.holding((subchannel, permit))));
                }
                // The unsent request already carries the auth token, so the next attempt starts over from the original.
                ServerOutcome::NotAccepted { reason } => {
                    search.reason = format!("server {} did not accept the call: {reason}", subchannel.server).into()
                }
            }
            tried.push(subchannel.server);
        }
        if tried.is_empty() {
            let problem = upstream.health().problem.unwrap_or_else(|| "no server has responded yet".to_owned());
            search.reason = format!("the external module at {} is unavailable: {problem}", upstream.address).into();
        }
        Ok(Attempt::NotRun(RetryWhen::AfterDelay))
    }
}
