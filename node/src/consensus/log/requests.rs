//! Takes proposals and renewals of leases to the leader, which may be this node.

use std::time::Duration;

use outpost_proto::{
    cluster::v1 as wire,
    id::{Incarnation, NodeId, RaftId},
};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Code;
use tracing::debug;

use super::{MAX_PROPOSAL, ProposeError, RenewError, Renewed, Shared, Written, store::Request};
use crate::placement::{Outcome, Proposal};

impl Shared {
    pub(super) async fn propose(&self, proposal: Proposal) -> Result<Outcome, ProposeError> {
        let encoded = serde_json::to_vec(&proposal).unwrap_or_default();
        if encoded.len() > MAX_PROPOSAL {
            return Err(ProposeError::TooLarge(encoded.len()));
        }
        let waited = self.timing.propose;
        let deadline = Instant::now() + waited;
        let mut changes = self.leadership.subscribe();
        // The leader that the last node named.
        let mut hint = None;
        let mut unknown = None;
        while Instant::now() < deadline {
            let leader = hint.take().or_else(|| changes.borrow_and_update().leader.clone());
            // An attempt that takes longer than an election is better made again.
            let limit = (self.timing.election_max * 2).min(deadline - Instant::now());
            let written = match &leader {
                None => Written::NotLeader(None),
                Some((me, _)) if *me == self.me() => {
                    self.write(Request { proposal: Some(proposal.clone()), term: None }, limit).await
                }
                Some((other, node)) => self.forward(*other, node, encoded.clone(), limit).await,
            };
            match written {
                Written::Applied(index, outcome) => {
                    let mut states = self.states.subscribe();
                    // The change is decided, even if this node does not hear of it in time.
                    let _ = timeout_at(deadline, states.wait_for(|state| state.index >= index)).await;
                    return Ok(outcome);
                }
                Written::NotLeader(Some(other)) if leader.as_ref() != Some(&other) => {
                    hint = Some(other);
                    sleep(Duration::from_millis(5)).await;
                    continue;
                }
                Written::NotLeader(_) => {}
                Written::Unknown(problem) => {
                    debug!(problem, "proposing again");
                    unknown = Some(problem);
                }
                Written::Ended(reason) => return Err(ProposeError::Ended(reason)),
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(deadline.min(Instant::now() + self.timing.heartbeat / 2)) => {}
            }
        }
        match unknown {
            Some(last) => Err(ProposeError::Unknown { waited, last }),
            None => Err(ProposeError::NoLeader { waited, status: self.status() }),
        }
    }

    /// Forwards a proposal to another node, which adds the entry.
    async fn forward(&self, leader: RaftId, node: &NodeId, proposal: Vec<u8>, limit: Duration) -> Written {
        let Some((node, member)) = self.peers.find(leader, Some(node)) else { return Written::NotLeader(None) };
        let cluster = self.cluster.borrow().clone();
        let mut request = tonic::Request::new(wire::ProposeRequest { cluster, proposal });
        request.set_timeout(limit);
        let mut client = self.peers.placement(member.address, Some(&node));
        let answered = match timeout(limit, client.propose(request)).await {
            Ok(answered) => answered,
            Err(_) => return Written::Unknown("the leader did not answer".to_owned()),
        };
        match answered.map(|response| response.into_inner().result) {
            Ok(Some(wire::propose_response::Result::Applied(applied))) => {
                match serde_json::from_slice(&applied.outcome) {
                    Ok(outcome) => Written::Applied(applied.index, outcome),
                    Err(error) => Written::Unknown(format!("the leader's answer can't be read: {error}")),
                }
            }
            Ok(Some(wire::propose_response::Result::NotLeader(leader))) => {
                Written::NotLeader(NodeId::parse(&leader.node).ok().map(|node| (leader.raft_id, node)))
            }
            Ok(None) => Written::Unknown("the leader's answer can't be read".to_owned()),
            Err(status) if status.code() == Code::FailedPrecondition => Written::NotLeader(None),
            Err(status) => Written::Unknown(status.message().to_owned()),
        }
    }

    pub(super) async fn renew(&self, applied: u64) -> Result<Renewed, RenewError> {
        let incarnation = Incarnation { node: self.node.clone(), generation: self.identity.generation };
        let leader = self.leadership.borrow().leader.clone();
        let Some((raft_id, node)) = leader else { return Err(RenewError::NoLeader(self.status())) };
        if raft_id == self.me() {
            let renewed = self.grant(&incarnation, applied).await;
            return renewed.ok_or_else(|| RenewError::NoLeader(self.status()));
        }
        let unreachable = |problem: String| RenewError::Unreachable { node: node.clone(), problem };
        let (found, member) = self
            .peers
            .find(raft_id, Some(&node))
            .ok_or_else(|| unreachable("gossip does not know where it is".to_owned()))?;
        let limit = self.timing.lease / 2;
        let mut request = tonic::Request::new(wire::RenewRequest {
            cluster: self.cluster.borrow().clone(),
            node: incarnation.node.to_string(),
            generation: incarnation.generation,
            applied,
        });
        request.set_timeout(limit);
        let mut client = self.peers.placement(member.address, Some(&found));
        let answered = timeout(limit, client.renew(request)).await;
        let answered = answered.map_err(|_| unreachable("it took too long".to_owned()))?;
        let answer = answered.map_err(|status| unreachable(status.message().to_owned()))?.into_inner();
        use wire::renew_response::Result as Answer;
        match answer.result {
            Some(Answer::Granted(must_apply)) => {
                self.decided.send_replace(must_apply);
                Ok(Renewed::Granted { must_apply })
            }
            Some(Answer::SupersededBy(by)) => Ok(Renewed::Superseded { by }),
            Some(Answer::Unknown(_)) => Ok(Renewed::Unknown),
            Some(Answer::Held(_)) => Ok(Renewed::Held),
            Some(Answer::NotLeader(_)) | None => Err(unreachable("it leads no more".to_owned())),
        }
    }

    /// Grants a lease as the leader. Returns `None` if this node does not lead.
    pub(crate) async fn grant(&self, incarnation: &Incarnation, applied: u64) -> Option<Renewed> {
        let asked = Instant::now();
        if !self.leadership.borrow().is_me || !self.confirm(asked).await {
            return None;
        }
        match self.states.borrow().nodes.get(&incarnation.node) {
            Some(record) if record.generation > incarnation.generation => {
                return Some(Renewed::Superseded { by: record.generation });
            }
            Some(record) if record.generation == incarnation.generation && !record.left => {}
            Some(_) | None => return Some(Renewed::Unknown),
        }
        if !self.leases().renew(incarnation, asked, applied) {
            // The node is held, or this one has just lost the lead.
            return self.leadership.borrow().is_me.then_some(Renewed::Held);
        }
        // The index is read after the table, so it covers each take-over that was finished before.
        Some(Renewed::Granted { must_apply: self.states.borrow().index })
    }

    /// Returns whether a majority confirms, later than `asked`, that this node leads. Then this node has also applied all
    /// that was committed before. Callers that ask at the same time share one round.
    async fn confirm(&self, asked: Instant) -> bool {
        let mut confirmed = self.confirmed.lock().await;
        if confirmed.is_some_and(|at| at >= asked) {
            return true;
        }
        let begun = Instant::now();
        let confirms = timeout(self.timing.election_min, self.raft.ensure_linearizable()).await;
        let yes = matches!(confirms, Ok(Ok(_)));
        if yes {
            *confirmed = Some(begun);
        }
        yes
    }
}
