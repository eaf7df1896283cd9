//! Routes proposals and lease renewals to the leader, which may be the local node.

use std::time::Duration;

use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use outpost_placement::{Command, Proposal, ProposalResult, Registration};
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
    types::{ApplyResult, LogWrite, RaftMember},
};

/// Maximum size of a JSON-encoded proposal, in bytes.
pub(crate) const MAX_PROPOSAL: usize = 1 << 20;

/// Error returned when a proposal was not applied or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader was found, so the change was not proposed.
    #[error("timed out after {waited:?} waiting for a placement log leader: {status}")]
    NoLeader { waited: Duration, status: String },
    /// The outcome is unknown. The change may have been applied, or may be applied later.
    #[error(
        "timed out after {waited:?} waiting for the placement log; the change may still be applied (last error: \
         {last})"
    )]
    Unknown { waited: Duration, last: String },
    /// This node lost leadership. The change was not applied and never will be.
    #[error("this node is no longer the leader")]
    NotLeader,
    #[error("proposal is {0} bytes, which exceeds the size limit of the placement log")]
    TooLarge(usize),
    #[error("the placement log has stopped: {0}")]
    Ended(String),
}

/// The leader's response to a lease request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The lease was granted. It is measured from the time of the request and can be used once the node has applied
    /// `must_apply`.
    Granted { must_apply: u64 },
    /// The node has been replaced by a newer process with the same name.
    Superseded { by: u64 },
    /// The process is not registered with the cluster.
    Unknown,
    /// The node's modules are being failed over, or the leader is waiting for the store. The request should be retried
    /// shortly.
    Held,
}

/// Error returned when a lease request does not reach a leader.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    #[error("the placement log has no known leader: {0}")]
    NoLeader(String),
    #[error("lease request to leader `{node}` failed: {problem}")]
    Unreachable { node: NodeId, problem: String },
}

impl RenewError {
    fn unreachable(node: &NodeId, problem: &str) -> Self {
        Self::Unreachable { node: node.clone(), problem: problem.to_owned() }
    }
}

/// The result of an attempt to write an entry.
pub enum WriteOutcome {
    Applied(u64, ProposalResult),
    /// The entry was not applied because the node is not the leader. Contains a hint about the current leader, if
    /// available.
    NotLeader(Option<(RaftId, NodeId)>),
    Unknown(String),
    Ended(String),
}

impl SharedState {
    /// Appends an entry to the log if this node is the leader.
    pub async fn write(&self, request: LogWrite, limit: Duration) -> WriteOutcome {
        if let Some(Proposal { command: Command::Register(Registration { node, record, .. }), .. }) = &request.proposal
        {
            // Update the lease table before the planner can see the new node, so that it is not mistaken for an
            // unresponsive one.
            let incarnation = Incarnation { node: node.clone(), generation: record.generation };
            self.leases.lock().record_join(&incarnation, Instant::now());
        }
        match timeout(limit, self.raft.client_write(request)).await {
            Ok(Ok(written)) => match written.data {
                ApplyResult::Applied(outcome) => WriteOutcome::Applied(written.log_id.index, outcome),
                ApplyResult::OtherTerm => WriteOutcome::NotLeader(None),
                ApplyResult::Nothing => {
                    WriteOutcome::Unknown("the committed entry did not contain a proposal".to_owned())
                }
            },
            // A leader that has lost its quorum rejects new entries, but it may regain the quorum in the same term and
            // then commit its earlier entries. This rejection must therefore not be mistaken for the end of the term.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))))
                if forward.reason == ForwardReason::LeaseExpired =>
            {
                WriteOutcome::Unknown("the leader cannot reach a quorum".to_owned())
            }
            // A leadership transfer cannot be undone, so a rejection caused by one does mean that the term is over.
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let node = forward.leader_node.as_ref().and_then(RaftMember::node);
                WriteOutcome::NotLeader(forward.leader_id.zip(node))
            }
            Ok(Err(RaftError::APIError(error))) => WriteOutcome::Unknown(error.to_string()),
            Ok(Err(RaftError::Fatal(error))) => WriteOutcome::Ended(error.to_string()),
            Err(_) => WriteOutcome::Unknown("timed out waiting for a quorum to commit the entry".to_owned()),
        }
    }

    pub(super) async fn propose(&self, proposal: Proposal) -> Result<ProposalResult, ProposeError> {
        let encoded = serde_json::to_vec(&proposal).unwrap_or_default();
        if encoded.len() > MAX_PROPOSAL {
            return Err(ProposeError::TooLarge(encoded.len()));
        }
        let waited = self.timing.propose;
        let deadline = Instant::now() + waited;
        let mut changes = self.leadership.subscribe();
        // The leader suggested by the node we contacted last.
        let mut hint = None;
        let mut unknown = None;
        while Instant::now() < deadline {
            let leader = hint.take().or_else(|| changes.borrow_and_update().leader.clone());
            // If an attempt takes longer than an election, leadership may have changed, so it is better to retry.
            let limit = (self.timing.election_max * 2).min(deadline - Instant::now());
            let written = match &leader {
                None => WriteOutcome::NotLeader(None),
                Some((me, _)) if *me == self.me() => {
                    self.write(LogWrite { proposal: Some(proposal.clone()), term: None }, limit).await
                }
                Some((other, node)) => self.forward(*other, node, encoded.clone(), limit).await,
            };
            match written {
                WriteOutcome::Applied(index, outcome) => {
                    let mut states = self.states.subscribe();
                    // The change is committed, so report success even if it does not reach this node before the
                    // deadline.
                    let _ = timeout_at(deadline, states.wait_for(|state| state.index >= index)).await;
                    return Ok(outcome);
                }
                WriteOutcome::NotLeader(Some(other)) if leader.as_ref() != Some(&other) => {
                    hint = Some(other);
                    // Follow the hint almost immediately. The short delay prevents a busy loop if two nodes point to
                    // each other.
                    sleep(Duration::from_millis(5)).await;
                    continue;
                }
                WriteOutcome::NotLeader(_) => {}
                WriteOutcome::Unknown(problem) => {
                    debug!(problem, "proposal outcome unknown; retrying");
                    unknown = Some(problem);
                }
                WriteOutcome::Ended(reason) => return Err(ProposeError::Ended(reason)),
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(deadline.min(Instant::now() + self.timing.heartbeat / 2)) => {}
            }
        }
        // If any attempt had an unknown outcome, we cannot claim that the change was not applied.
        match unknown {
            Some(last) => Err(ProposeError::Unknown { waited, last }),
            None => Err(ProposeError::NoLeader { waited, status: self.status() }),
        }
    }

    /// Forwards an encoded proposal to the presumed leader.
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
                    Err(error) => WriteOutcome::Unknown(format!("failed to decode the leader's response: {error}")),
                }
            }
            Ok(Some(wire::propose_response::Result::NotLeader(leader))) => {
                WriteOutcome::NotLeader(NodeId::parse(&leader.node).ok().map(|node| (leader.raft_id, node)))
            }
            Ok(None) => WriteOutcome::Unknown("the leader returned an empty or unrecognized response".to_owned()),
            // The peer failed the cluster ID check before writing anything, so the change is known not to be applied.
            Err(status) if status.code() == Code::FailedPrecondition => WriteOutcome::NotLeader(None),
            Err(status) => WriteOutcome::Unknown(status.message().to_owned()),
        }
    }

    pub(super) async fn renew(&self, applied: u64) -> Result<LeaseResponse, RenewError> {
        let incarnation = Incarnation { node: self.node.clone(), generation: self.identity.generation };
        let leader = self.leadership.borrow().leader.clone();
        let Some((raft_id, node)) = leader else { return Err(RenewError::NoLeader(self.status())) };
        if raft_id == self.me() {
            let renewed = self.grant(&incarnation, applied).await;
            return renewed.ok_or_else(|| RenewError::NoLeader(self.status()));
        }
        let Some((found, member)) = self.peers.find(raft_id, Some(&node)) else {
            return Err(RenewError::unreachable(&node, "the leader's address is unknown"));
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
                self.leader_index.send_replace(must_apply);
                Ok(LeaseResponse::Granted { must_apply })
            }
            Some(Reply::SupersededBy(by)) => Ok(LeaseResponse::Superseded { by }),
            Some(Reply::Unknown(_)) => Ok(LeaseResponse::Unknown),
            Some(Reply::Held(_)) => Ok(LeaseResponse::Held),
            Some(Reply::NotLeader(_)) | None => Err(RenewError::unreachable(&node, "the node is no longer the leader")),
        }
    }

    /// Handles a lease request on the leader. Returns `None` if this node is not the leader.
    pub async fn grant(&self, incarnation: &Incarnation, applied: u64) -> Option<LeaseResponse> {
        let requested_at = Instant::now();
        // Nothing serves the confirmation queue once the log has been stopped.
        if !self.leadership.borrow().is_me || !self.stop.run_until_cancelled(self.confirmations.confirm()).await? {
            return None;
        }
        match self.states.borrow().nodes.get(&incarnation.node) {
            Some(record) if record.generation > incarnation.generation => {
                return Some(LeaseResponse::Superseded { by: record.generation });
            }
            Some(record) if record.generation == incarnation.generation && !record.left => {}
            Some(_) | None => return Some(LeaseResponse::Unknown),
        }
        if !self.leases.lock().renew(incarnation, requested_at, applied) {
            // Either the node is on hold for a failover, or we have just lost leadership.
            return self.leadership.borrow().is_me.then_some(LeaseResponse::Held);
        }
        // The request has been recorded regardless, so that the node's modules don't fail over once grants resume.
        if !self.can_grant_leases() {
            return Some(LeaseResponse::Held);
        }
        // Read the index after updating the lease table, so that it covers every failover that completed before this
        // grant.
        Some(LeaseResponse::Granted { must_apply: self.states.borrow().index })
    }
}
