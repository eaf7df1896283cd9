//! Sends a call to the servers of an external module.

use tonic::Status;

use super::{Dispatch, Search};
use crate::{
    call::{
        attempt::{Attempt, Retry},
        external::{ExternalCall, ServerOutcome},
        outliers::Host,
        target::External,
    },
    context::error::CallError,
};

impl Dispatch<'_> {
    /// Tries each server that is up once.
    pub(super) async fn attempt_external(
        &self,
        external: &External,
        search: &mut Search<'_>,
    ) -> Result<Attempt, Status> {
        let External { upstream, limiter } = external;
        // A server may take another spelling for a method that the policy forbids.
        if !self.slot.service.deliveries.knows(self.path) {
            return Err(
                CallError::UnknownMethod { module: self.slot.module().clone(), path: self.path.to_owned() }.into()
            );
        }
        let outgoing = search.request.remember();
        let mut permit = None;
        if let Some(limiter) = limiter {
            let granted = self
                .slot
                .facts()
                .host
                .permit(limiter, self.claim(), self.context.deadline, |cx| outgoing.read_ahead(cx));
            permit = Some(granted.await?.used(self.method.unary));
        }
        let mut tried = Vec::new();
        let outliers = &self.slot.facts().outliers;
        let ejected = outliers.ejected();
        let among = upstream.count();
        let Self { slot, method, context, location, .. } = *self;
        let call = ExternalCall { slot, upstream, method, context, location };
        while let Some(subchannel) = upstream.choose(&tried, |server| ejected.contains(&Host::Server(server))) {
            match call.send(&subchannel, among, self.take(search)?).await? {
                ServerOutcome::Responded(response) => {
                    let response = response.judged(self.slot, among, self.arrival.requester);
                    return Ok(Attempt::Response(response.holding((subchannel, permit))));
                }
                // A request that was not sent has the token by now. The next try begins with the original.
                ServerOutcome::NotTaken { reason } => {
                    search.why = format!("{} did not take the call: {reason}", subchannel.server).into()
                }
            }
            tried.push(subchannel.server);
        }
        if tried.is_empty() {
            let problem = upstream.health().problem.unwrap_or_else(|| "no server has answered yet".to_owned());
            search.why = format!("it is external at {}; {problem}", upstream.address).into();
        }
        Ok(Attempt::NotRun(Retry::AfterPause))
    }
}
