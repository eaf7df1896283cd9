//! Sends a call to the nodes that serve its module.

use std::sync::Arc;

use tonic::Status;

use super::{Dispatch, Search, remote_response};
use crate::{
    call::{
        attempt::{Attempt, Responder, Retry},
        balance::{Choice, Hosts},
        shard::Address,
        unreached::InTransit,
    },
    context::{arrival::Arrival, deadline, headers, message::prepared},
    link::{Link, SendError},
    machine::probes,
    observe::stats::Locality,
};

impl<'a> Dispatch<'a> {
    /// Tries each host that the placement names once.
    pub(super) async fn attempt_hosts(&self, hosts: &Hosts, search: &mut Search<'a>) -> Result<Attempt, Status> {
        search.request.remember();
        loop {
            match hosts.choose(&search.nodes, &self.slot.facts().outliers) {
                Choice::There(link) => match self.attempt_node(hosts, link, search).await? {
                    Attempt::NotRun(_) => search.nodes.push(link.node.clone()),
                    responded => return Ok(responded.judged(self.slot, hosts.count(), self.arrival.requester)),
                },
                Choice::Here(local) => {
                    let _counted = hosts.count_here();
                    match self.attempt_here(local, search).await? {
                        Attempt::NotRun(_) => break,
                        responded => return Ok(responded.judged(self.slot, hosts.count(), self.arrival.requester)),
                    }
                }
                Choice::Nowhere => {
                    // A request that can't be sent again has nothing to wait for.
                    let request = self.take(search)?;
                    search.request.put_back(request);
                    break;
                }
            }
        }
        // The node where a call begins keeps trying. The others only wait for news of the placement.
        let keeps_trying = self.arrival.hops == 0 && !search.nodes.is_empty();
        Ok(Attempt::NotRun(if keeps_trying { Retry::AfterPause } else { Retry::AfterChange }))
    }

    /// Sends the call to one node. Looks only at the headers of the answer.
    async fn attempt_node(&self, hosts: &Hosts, link: &Arc<Link>, search: &mut Search<'a>) -> Result<Attempt, Status> {
        let slot = self.slot;
        let mut request = self.take(search)?;
        if let Some(deadline) = self.context.deadline {
            deadline::write(deadline, request.headers_mut());
        }
        let range = self.address.and_then(Address::range_to_tell);
        let way = Arrival { range, ..self.arrival.next(hosts.epoch, &self.context) };
        self.location.elsewhere(slot.shard().place(Locality::Remote));
        probes::hops(slot.module(), &link.node, self.arrival.leg(), way.leg(), request.headers());
        let node = &link.node;
        let in_transit = InTransit::new(slot, link);
        let sent = link.send(&slot.facts().name, prepared(request), way, self.method.unary).await;
        in_transit.end();
        let reason = match sent {
            Ok(response) => {
                return Ok(match remote_response::judge(slot, link, hosts.epoch, self.arrival.hops, response)? {
                    // That node does not know yet that it serves the module, and has sent the call back.
                    Attempt::NotRun(retry) => search.missed(format!("node `{node}` does not serve it yet"), retry),
                    responded => responded,
                });
            }
            Err(SendError::NotSent(mut request, reason)) => {
                headers::strip_request(request.headers_mut());
                search.request.put_back(*request);
                reason
            }
            Err(SendError::NotRun(reason)) => reason,
            Err(SendError::Broken(error)) => {
                return Err(Responder::Node(Arc::clone(link), Some(hosts.epoch)).broken(slot, error).into());
            }
        };
        Ok(search.missed(format!("node `{node}` can't be reached: {reason}"), Retry::AtOnce))
    }
}
