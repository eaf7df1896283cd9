//! Receives Raft's messages from other members, and refuses those that are not for this one.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest};
use outpost_placement::State;
use outpost_proto::{
    cluster::v1::{ConsensusRequest, ConsensusResponse, consensus_server::Consensus},
    id::{NodeId, RaftId},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::warn;

use super::{
    network::{Ballot, SnapshotHead},
    shared::SharedState,
    types::{Snapshot, Types, Vote},
};
use crate::security;

/// The service that receives Raft's messages.
#[derive(Debug)]
pub(crate) struct RaftService {
    pub(crate) shared: Arc<SharedState>,
}

impl RaftService {
    /// Checks that a message is for this member, and that its sender may be a member of this cluster.
    async fn check(&self, request: Request<ConsensusRequest>) -> Result<ConsensusRequest, Status> {
        let shared = &self.shared;
        let peer = request.extensions().get::<security::Peer>().cloned();
        let request = request.into_inner();
        if shared.stop.is_cancelled() {
            return Err(Status::unavailable("the placement log of this node has ended"));
        }
        if request.to != shared.me() {
            return Err(Status::failed_precondition(format!(
                "this is member {:x} (node {}), not {:x}",
                shared.me(),
                shared.node,
                request.to
            )));
        }
        shared.check_cluster(&request.cluster)?;
        let state = Arc::clone(&shared.states.borrow());
        if state.retired.contains(&request.from) {
            warn!(from = request.from, "a member that was replaced still sends; refused");
            return Err(Status::failed_precondition("the sender was replaced, and must not come back"));
        }
        if let Some(peer) = peer {
            let node = self.name_of(request.from, &state);
            let node = node.ok_or_else(|| Status::unavailable("what the sender is called is not known here yet"))?;
            security::may_speak_for(Some(&peer), node.as_str())?;
        }
        shared.bind(&request.cluster).await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(request)
    }

    /// Returns the name of a member, from the most reliable source that knows it.
    fn name_of(&self, raft_id: RaftId, state: &State) -> Option<NodeId> {
        if let Some((node, _)) = state.nodes.iter().find(|(_, record)| record.raft_id == raft_id && !record.left) {
            return Some(node.clone());
        }
        if let Some(node) = self.shared.leadership.borrow().voters.get(&raft_id) {
            return Some(node.clone());
        }
        // When the log of a new cluster begins, nobody is registered yet.
        self.shared.peers.find(raft_id, None).map(|(node, _)| node)
    }
}

/// Decodes a message of a leader or a candidate, and checks that it comes from that member itself.
fn decode<T: DeserializeOwned>(request: &ConsensusRequest, vote_of: fn(&T) -> &Vote) -> Result<T, Status> {
    let message: T =
        serde_json::from_slice(&request.body).map_err(|error| Status::invalid_argument(error.to_string()))?;
    if vote_of(&message).leader_id.node_id != request.from {
        return Err(Status::permission_denied("a member may only speak for itself"));
    }
    Ok(message)
}

/// Returns the status for a message that Raft did not take, since it has ended.
fn ended(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

fn respond(response: &impl Serialize) -> Result<Response<ConsensusResponse>, Status> {
    let body = serde_json::to_vec(response).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(ConsensusResponse { body }))
}

#[tonic::async_trait]
impl Consensus for RaftService {
    async fn append(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let append = decode::<AppendEntriesRequest<Types>>(&request, |append| &append.vote)?;
        self.shared.contact.note(Instant::now());
        let result = self.shared.raft.append_entries(append).await.map_err(ended)?;
        let result: StreamAppendResult<Types> = result.map_err(Into::into);
        respond(&result)
    }

    async fn vote(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let vote = decode::<VoteRequest<Types>>(&request, |asked| &asked.vote)?;
        let response = self.shared.raft.vote(vote).await.map_err(ended)?;
        // The contact is read after the vote, since from then on this member confirms no earlier leader.
        let silence = self.shared.contact.last().elapsed();
        respond(&Ballot { response, silence })
    }

    async fn pre_vote(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let vote = decode::<VoteRequest<Types>>(&request, |asked| &asked.vote)?;
        respond(&self.shared.raft.pre_vote(vote).await.map_err(ended)?)
    }

    async fn install_snapshot(
        &self,
        request: Request<ConsensusRequest>,
    ) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let SnapshotHead { vote, meta } = decode::<SnapshotHead>(&request, |head| &head.vote)?;
        self.shared.contact.note(Instant::now());
        let snapshot = Snapshot { meta, snapshot: request.snapshot };
        respond(&self.shared.raft.install_full_snapshot(vote, snapshot).await.map_err(ended)?)
    }

    async fn transfer_leader(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let transfer = decode::<TransferLeaderRequest<Types>>(&request, TransferLeaderRequest::from_leader)?;
        respond(&self.shared.raft.handle_transfer_leader(transfer).await.map_err(ended)?)
    }
}
