//! The server side of the Raft transport, which validates incoming messages and passes them to Raft.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest};
use outpost_placement::State;
use outpost_proto::{
    cluster::v1::{ConsensusRequest, ConsensusResponse, consensus_server::Consensus},
    id::{NodeId, RaftId},
};
use outpost_security as security;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::warn;

use super::{
    network::{InstallSnapshotMessage, VoteReply},
    shared::SharedState,
    types::{RaftSnapshot, RaftTypes, Vote},
};

/// The gRPC service that receives Raft messages from other members.
#[derive(Debug)]
pub struct RaftService {
    pub shared: Arc<SharedState>,
}

impl RaftService {
    /// Verifies that a message is addressed to this member and that its sender is authorized to participate in the
    /// cluster.
    async fn check(&self, request: Request<ConsensusRequest>) -> Result<ConsensusRequest, Status> {
        let shared = &self.shared;
        let peer = request.extensions().get::<security::Peer>().cloned();
        let request = request.into_inner();
        if shared.stop.is_cancelled() {
            return Err(Status::unavailable("the placement log on this node has stopped"));
        }
        if request.to != shared.me() {
            return Err(Status::failed_precondition(format!(
                "misdirected Raft message: received by member {:x} (node `{}`), but addressed to {:x}",
                shared.me(),
                shared.node,
                request.to
            )));
        }
        shared.check_cluster(&request.cluster)?;
        let state = Arc::clone(&shared.states.borrow());
        if state.retired.contains(&request.from) {
            warn!(from = request.from, "rejected Raft message from a member that has been replaced");
            return Err(Status::failed_precondition(
                "the sending Raft member has been replaced and cannot rejoin the cluster",
            ));
        }
        if let Some(peer) = peer {
            let node = self.name_of(request.from, &state);
            let node = node.ok_or_else(|| {
                Status::unavailable("cannot authorize Raft message: the sender's node name is not known yet")
            })?;
            security::verify_peer_node(Some(&peer), node.as_str())?;
        }
        // Bind only after all checks have passed, because the binding is permanent.
        shared.bind(&request.cluster).await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(request)
    }

    /// Looks up a member's node name, consulting the most reliable sources first.
    fn name_of(&self, raft_id: RaftId, state: &State) -> Option<NodeId> {
        if let Some((node, _)) = state.nodes.iter().find(|(_, record)| record.raft_id == raft_id && !record.left) {
            return Some(node.clone());
        }
        if let Some(node) = self.shared.leadership.borrow().voters.get(&raft_id) {
            return Some(node.clone());
        }
        // In a new cluster, no nodes have registered yet, so fall back to gossip.
        self.shared.peers.find(raft_id, None).map(|(node, _)| node)
    }
}

/// Decodes a message from a leader or candidate, and verifies that the vote it contains belongs to the sender.
fn decode<T: DeserializeOwned>(request: &ConsensusRequest, vote_of: fn(&T) -> &Vote) -> Result<T, Status> {
    let message: T =
        serde_json::from_slice(&request.body).map_err(|error| Status::invalid_argument(error.to_string()))?;
    if vote_of(&message).leader_id.node_id != request.from {
        return Err(Status::permission_denied("a Raft member cannot send messages on behalf of another member"));
    }
    Ok(message)
}

/// Converts a fatal Raft error into an `Unavailable` status.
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
        let append = decode::<AppendEntriesRequest<RaftTypes>>(&request, |append| &append.vote)?;
        // Record the contact before Raft can acknowledge the leader. Lease safety depends on this order.
        self.shared.contact.record(Instant::now());
        let result = self.shared.raft.append_entries(append).await.map_err(ended)?;
        let result: StreamAppendResult<RaftTypes> = result.map_err(Into::into);
        respond(&result)
    }

    async fn vote(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let vote = decode::<VoteRequest<RaftTypes>>(&request, |decoded| &decoded.vote)?;
        let response = self.shared.raft.vote(vote).await.map_err(ended)?;
        // Read the contact time after voting, because from that point on this member no longer acknowledges earlier
        // leaders.
        let silence = self.shared.contact.last().elapsed();
        respond(&VoteReply { response, silence })
    }

    async fn pre_vote(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let vote = decode::<VoteRequest<RaftTypes>>(&request, |decoded| &decoded.vote)?;
        respond(&self.shared.raft.pre_vote(vote).await.map_err(ended)?)
    }

    async fn install_snapshot(
        &self,
        request: Request<ConsensusRequest>,
    ) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let InstallSnapshotMessage { vote, meta } = decode::<InstallSnapshotMessage>(&request, |head| &head.vote)?;
        // As in `append`, record the contact before Raft can acknowledge the leader.
        self.shared.contact.record(Instant::now());
        let snapshot = RaftSnapshot { meta, snapshot: request.snapshot };
        respond(&self.shared.raft.install_full_snapshot(vote, snapshot).await.map_err(ended)?)
    }

    async fn transfer_leader(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let transfer = decode::<TransferLeaderRequest<RaftTypes>>(&request, TransferLeaderRequest::from_leader)?;
        respond(&self.shared.raft.handle_transfer_leader(transfer).await.map_err(ended)?)
    }
}
