//! Takes proposals and renewals of leases to the leader, which may be this node.

use std::time::Duration;

use openraft::{
    ReadPolicy,
    errors::{ClientWriteError, ForwardReason, RaftError},
};
use outpost_placement::{Command, Outcome, Proposal, Registration};
use outpost_proto::{
    cluster::v1 as wire,
    id::{Incarnation, NodeId, RaftId},
};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Code;
use tracing::debug;

use super::{
    peers::response_within,
    shared::SharedState,
    types::{ApplyResult, Peer, Request},
};

/// The largest proposal, in bytes of JSON.
pub(crate) const MAX_PROPOSAL: usize = 1 << 20;

/// The reasons why it is not known that a proposal was applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    /// Nothing was proposed.
    #[error("no leader of the placement log was found in {waited:?}: {status}")]
    NoLeader { waited: Duration, status: String },
    /// The change may be applied, now or later.
    #[error("the placement log did not answer in {waited:?}; the change may still be made: {last}")]
    Unknown { waited: Duration, last: String },
    /// The change was not applied, and will not be.
    #[error("this node leads no more")]
    LostLead,
    #[error("a proposal of {0} bytes is too large for the placement log")]
    TooLarge(usize),
    #[error("the placement log has ended: {0}")]
    Ended(String),
}

/// The answer to a request for a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The node may serve for a while, counted from its request, as soon as it has applied this index.
    Granted { must_apply: u64 },
    /// A newer process of the same name has taken this node's place.
    Superseded { by: u64 },
    /// The cluster does not know this process, which has to register.
    Unknown,
    /// The node was silent for a whole lease, and others are taking over. It should ask again soon.
    Held,
}

/// The reasons why a request for a lease had no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RenewError {
    #[error("no leader of the placement log is known: {0}")]
    NoLeader(String),
    #[error("the leader, node `{node}`, did not answer: {problem}")]
    Unreachable { node: NodeId, problem: String },
}

impl RenewError {
    fn unreachable(node: &NodeId, problem: &str) -> Self {
        Self::Unreachable { node: node.clone(), problem: problem.to_owned() }
    }
}

/// The result of an attempt to write an entry.
pub(crate) enum WriteOutcome {
    Applied(u64, Outcome),
    /// The entry is not in the log. The node that is named here may lead.
    NotLeader(Option<(RaftId, NodeId)>),
    Unknown(String),
    Ended(String),
}

impl SharedState {
    /// Adds an entry, if this node leads.
    pub(crate) async fn write(&self, request: Request, limit: Duration) -> WriteOutcome {
        if let Some(Proposal { command: Command::Register(Registration { node, record, .. }), .. }) = &request.proposal
        {
            // This comes before anybody plans with the node: a node that has just joined does not count as silent.
            let incarnation = Incarnation { node: node.clone(), generation: record.generation };
            self.leases.lock().joins(&incarnation, Instant::now());
        }
        match timeout(limit, self.raft.client_write(request)).await {
            Ok(Ok(written)) => match written.data {
                ApplyResult::Applied(outcome) => WriteOutcome::Applied(written.log_id.index, outcome),
                ApplyResult::OtherTerm => WriteOutcome::NotLeader(None),
                ApplyResult::Nothing => WriteOutcome::Unknown("the entry was none of ours".to_owned()),
            },
            // A leader that no majority answers refuses new entries. But it may lead again in this term, and then commit its
            // earlier ones. So its refusal must not pass for the end of the term.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))))
                if forward.reason == ForwardReason::LeaseExpired =>
            {
                WriteOutcome::Unknown("no majority answers the leader".to_owned())
            }
            // A transfer of the lead is never taken back, so its refusal does count as the end of the term.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let node = forward.leader_node.as_ref().and_then(Peer::node);
                WriteOutcome::NotLeader(forward.leader_id.zip(node))
            }
            Ok(Err(RaftError::APIError(error))) => WriteOutcome::Unknown(error.to_string()),
            Ok(Err(RaftError::Fatal(error))) => WriteOutcome::Ended(error.to_string()),
            Err(_) => WriteOutcome::Unknown("no majority has confirmed it".to_owned()),
        }
    }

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
                None => WriteOutcome::NotLeader(None),
                Some((me, _)) if *me == self.me() => {
                    self.write(Request { proposal: Some(proposal.clone()), term: None }, limit).await
                }
                Some((other, node)) => self.forward(*other, node, encoded.clone(), limit).await,
            };
            match written {
                WriteOutcome::Applied(index, outcome) => {
                    let mut states = self.states.subscribe();
                    // The change is decided, even if this node does not hear of it in time.
                    let _ = timeout_at(deadline, states.wait_for(|state| state.index >= index)).await;
                    return Ok(outcome);
                }
                WriteOutcome::NotLeader(Some(other)) if leader.as_ref() != Some(&other) => {
                    hint = Some(other);
                    sleep(Duration::from_millis(5)).await;
                    continue;
                }
                WriteOutcome::NotLeader(_) => {}
                WriteOutcome::Unknown(problem) => {
                    debug!(problem, "proposing again");
                    unknown = Some(problem);
                }
                WriteOutcome::Ended(reason) => return Err(ProposeError::Ended(reason)),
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
    async fn forward(&self, leader: RaftId, node: &NodeId, proposal: Vec<u8>, limit: Duration) -> WriteOutcome {
        let Some((node, member)) = self.peers.find(leader, Some(node)) else { return WriteOutcome::NotLeader(None) };
        let cluster = self.cluster.borrow().clone();
        let mut request = tonic::Request::new(wire::ProposeRequest { cluster, proposal });
        request.set_timeout(limit);
        let mut client = self.peers.placement(member.address, Some(&node));
        match response_within(limit, client.propose(request)).await.map(|response| response.result) {
            Ok(Some(wire::propose_response::Result::Applied(applied))) => {
                match serde_json::from_slice(&applied.outcome) {
                    Ok(outcome) => WriteOutcome::Applied(applied.index, outcome),
                    Err(error) => WriteOutcome::Unknown(format!("the leader's answer can't be read: {error}")),
                }
            }
            Ok(Some(wire::propose_response::Result::NotLeader(leader))) => {
                WriteOutcome::NotLeader(NodeId::parse(&leader.node).ok().map(|node| (leader.raft_id, node)))
            }
            Ok(None) => WriteOutcome::Unknown("the leader's answer can't be read".to_owned()),
            Err(status) if status.code() == Code::FailedPrecondition => WriteOutcome::NotLeader(None),
            Err(status) => WriteOutcome::Unknown(status.message().to_owned()),
        }
    }

    pub(super) async fn renew(&self, applied: u64) -> Result<Renewal, RenewError> {
        let incarnation = Incarnation { node: self.node.clone(), generation: self.identity.generation };
        let leader = self.leadership.borrow().leader.clone();
        let Some((raft_id, node)) = leader else { return Err(RenewError::NoLeader(self.status())) };
        if raft_id == self.me() {
            let renewed = self.grant(&incarnation, applied).await;
            return renewed.ok_or_else(|| RenewError::NoLeader(self.status()));
        }
        let Some((found, member)) = self.peers.find(raft_id, Some(&node)) else {
            return Err(RenewError::unreachable(&node, "gossip does not know where it is"));
        };
        let limit = self.timing.lease / 2;
        let mut request = tonic::Request::new(wire::RenewRequest {
            cluster: self.cluster.borrow().clone(),
            node: incarnation.node.to_string(),
            generation: incarnation.generation,
            applied,
        });
        request.set_timeout(limit);
        let mut client = self.peers.placement(member.address, Some(&found));
        let responded = response_within(limit, client.renew(request)).await;
        let response = responded.map_err(|status| RenewError::unreachable(&node, status.message()))?;
        use wire::renew_response::Result as Reply;
        match response.result {
            Some(Reply::Granted(must_apply)) => {
                self.decided.send_replace(must_apply);
                Ok(Renewal::Granted { must_apply })
            }
            Some(Reply::SupersededBy(by)) => Ok(Renewal::Superseded { by }),
            Some(Reply::Unknown(_)) => Ok(Renewal::Unknown),
            Some(Reply::Held(_)) => Ok(Renewal::Held),
            Some(Reply::NotLeader(_)) | None => Err(RenewError::unreachable(&node, "it leads no more")),
        }
    }

    /// Grants a lease as the leader. Returns `None` if this node does not lead.
    pub(crate) async fn grant(&self, incarnation: &Incarnation, applied: u64) -> Option<Renewal> {
        let asked = Instant::now();
        if !self.leadership.borrow().is_me || !self.confirm(asked).await {
            return None;
        }
        match self.states.borrow().nodes.get(&incarnation.node) {
            Some(record) if record.generation > incarnation.generation => {
                return Some(Renewal::Superseded { by: record.generation });
            }
            Some(record) if record.generation == incarnation.generation && !record.left => {}
            Some(_) | None => return Some(Renewal::Unknown),
        }
        if !self.leases.lock().renew(incarnation, asked, applied) {
            // The node is held, or this one has just lost the lead.
            return self.leadership.borrow().is_me.then_some(Renewal::Held);
        }
        // The index is read after the table, so it covers each take-over that was finished before.
        Some(Renewal::Granted { must_apply: self.states.borrow().index })
    }

    /// Returns whether a majority confirms, later than `asked`, that this node leads. Then this node has also applied all
    /// that was committed before. Callers that ask at the same time share one round.
    async fn confirm(&self, asked: Instant) -> bool {
        let mut confirmed = self.confirmed.lock().await;
        if confirmed.is_some_and(|at| at >= asked) {
            return true;
        }
        let started = Instant::now();
        // This node is one of the majority.
        self.contact.note(started);
        let confirms = timeout(self.timing.election_min, self.raft.ensure_linearizable(ReadPolicy::ReadIndex)).await;
        let yes = matches!(confirms, Ok(Ok(_)));
        if yes {
            *confirmed = Some(started);
        }
        yes
    }
}
