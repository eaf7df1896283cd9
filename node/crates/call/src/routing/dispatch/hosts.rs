//! Dispatches calls to the nodes that host a module.

use std::sync::Arc;

use outpost_core::machine::probes;
use tonic::Status;

use super::{Dispatch, HostSearch, remote_response};
use crate::{
    context::{arrival::ForwardedContext, deadline, headers, message::prepared},
    link::{Link, SendError},
    observe::stats::Locality,
    routing::{
        attempt::{Attempt, Responder, RetryWhen},
        balance::{HostChoice, HostSet},
        shard::ShardAddress,
        silent_host,
        unreached::InTransit,
    },
};

impl<'a> Dispatch<'a> {
    /// Tries each of the module's hosts at most once.
    pub(super) async fn attempt_hosts(&self, hosts: &HostSet, search: &mut HostSearch<'a>) -> Result<Attempt, Status> {
        // A node can reject the call after the request has been sent, and the next host will then need a copy.
        search.request.make_replayable();
        loop {
            match hosts.choose(&search.nodes, &self.slot.module_info().outliers) {
                HostChoice::Remote(link) => match self.attempt_node(hosts, link, search).await? {
                    Attempt::NotRun(_) => search.nodes.push(link.node.clone()),
                    responded => {
                        return Ok(responded.with_outlier_detection(self.slot, hosts.count(), self.arrival.requester));
                    }
                },
                HostChoice::Local(local) => {
                    let _counted = hosts.count_local_call();
                    match self.attempt_local(local, search).await? {
                        Attempt::NotRun(_) => break,
                        responded => {
                            return Ok(responded.with_outlier_detection(
                                self.slot,
                                hosts.count(),
                                self.arrival.requester,
                            ));
                        }
                    }
                }
                HostChoice::Exhausted => {
                    // Fail now if the request can no longer be replayed, since waiting would be pointless.
                    let request = self.take(search)?;
                    search.request.put_back(request);
                    break;
                }
            }
        }
        // A link can come back without any change to the placement, as it does when a node has just restarted.
        Ok(Attempt::NotRun(if search.nodes.is_empty() { RetryWhen::AfterChange } else { RetryWhen::AfterDelay }))
    }

    /// Sends the call to a single node and inspects the response headers, leaving the body unread.
    async fn attempt_node(
        &self,
        hosts: &HostSet,
        link: &Arc<Link>,
        search: &mut HostSearch<'a>,
    ) -> Result<Attempt, Status> {
        let slot = self.slot;
        let node = &link.node;
        let may_retry = self.method.idempotent;
        let in_transit = InTransit::new(slot, link);
        if silent_host::needs_ping(slot, link, may_retry)
            && let Err(reason) = Box::pin(silent_host::ping(slot, link, hosts.epoch)).await
        {
            in_transit.end();
            return Ok(search.missed(format!("node `{node}` is unreachable: {reason}"), RetryWhen::Immediately));
        }
        let mut request = self.take(search)?;
        if let Some(deadline) = self.context.deadline {
            deadline::write(deadline, request.headers_mut());
        }
        let range = self.address.and_then(ShardAddress::range_to_forward);
        let next_hop = ForwardedContext { range, ..self.arrival.next(hosts.epoch, &self.context) };
        self.location.elsewhere(slot.shard().place(Locality::Remote));
        probes::hops(slot.module(), &link.node, self.arrival.leg(), next_hop.leg(), request.headers());
        let sent = tokio::select! {
            biased;
            sent = link.send(&slot.module_info().name, prepared(request), next_hop, self.method.unary) => Ok(sent),
            error = silent_host::withdrawal(slot, link, hosts.epoch, may_retry) => Err(error),
        };
        in_transit.end();
        let reason = match sent? {
            Ok(response) => {
                return Ok(match remote_response::validate(slot, link, hosts.epoch, self.arrival.hops, response)? {
                    // The node rejected the call because it doesn't know yet that it hosts the module.
                    Attempt::NotRun(retry) => {
                        search.missed(format!("node `{node}` is not serving the module yet"), retry)
                    }
                    responded => responded,
                });
            }
            Err(SendError::NotSent(mut request, reason)) => {
                // Remove the routing headers that were added for this hop, since the next attempt may go elsewhere.
                headers::strip_request(request.headers_mut());
                search.request.put_back(*request);
                reason
            }
            Err(SendError::NotRun(reason)) => reason,
            Err(SendError::Broken(error)) => {
                return Err(Responder::Node(Arc::clone(link), Some(hosts.epoch)).connection_lost(slot, error).into());
            }
        };
        Ok(search.missed(format!("node `{node}` is unreachable: {reason}"), RetryWhen::Immediately))
    }
}
