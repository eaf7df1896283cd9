//! The client side of the Raft transport.
//!
//! Members are addressed by Raft ID, which is resolved to an address through gossip on each call. Gossip can be wrong
//! and addresses can be reassigned, so every message includes the cluster ID and the IDs of the sender and recipient.
//! Members reject messages that are not addressed to them.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use outpost_proto::{
    cluster::v1::ConsensusRequest,
    id::{NodeId, RaftId},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::watch, time::Instant};
use tonic::Request;

use super::{
    contact::LeaderContact,
    peers::{PeerConnections, response_within},
    types::{RaftMember, RaftSnapshot, RaftTypes, SnapshotMeta, Vote},
};

/// Size in bytes at which an append request is given an extended timeout. On a slow link, a large request could never
/// complete within one heartbeat interval.
///
/// Smaller requests keep the short timeout, because Raft sends nothing else to a member while waiting for its response.
/// A long wait would hold up the entries that the member needs before it can use its lease.
const LARGE_APPEND_BYTES: usize = 16 << 10;
/// Timeout for a large append request, as a multiple of the heartbeat interval.
const LARGE_APPEND_HEARTBEATS: u32 = 12;

/// The response to a vote request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteReply {
    pub(super) response: VoteResponse<RaftTypes>,
    /// Time elapsed since the voter last had contact with a leader. See [`LeaderContact`].
    pub(super) silence: Duration,
}

/// Metadata sent along with a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct InstallSnapshotMessage {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
}

/// Creates the connections that Raft uses to reach other members.
#[derive(Debug, Clone)]
pub(crate) struct RaftTransport {
    pub(crate) peers: Arc<PeerConnections>,
    pub(crate) me: RaftId,
    /// The cluster ID, which is empty until it is known.
    pub(crate) cluster: watch::Receiver<String>,
    pub(crate) contact: Arc<LeaderContact>,
}

impl RaftNetworkFactory<RaftTypes> for RaftTransport {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: RaftId, peer: &RaftMember) -> RaftConnection {
        RaftConnection { network: self.clone(), target, node: peer.node() }
    }
}

/// A connection to another Raft member.
#[derive(Debug)]
pub(crate) struct RaftConnection {
    network: RaftTransport,
    target: RaftId,
    /// The target's node name as recorded in the log. Gossip is only trusted to provide the address.
    node: Option<NodeId>,
}

/// An RPC method of the consensus service.
enum RaftMethod {
    Append,
    Vote,
    PreVote,
    InstallSnapshot(Vec<u8>),
    TransferLeader,
}

/// Converts a transport error to [`Unreachable`], which makes Raft back off before retrying.
fn unreachable(error: impl ToString) -> Unreachable<RaftTypes> {
    Unreachable::from_string(error.to_string())
}

impl RaftConnection {
    /// Calls the member and waits up to `limit` for its response. The timeout is extended for large append requests.
    async fn call<T: DeserializeOwned>(
        &self,
        method: RaftMethod,
        message: &impl Serialize,
        limit: Duration,
    ) -> Result<T, Unreachable<RaftTypes>> {
        let RaftTransport { peers, me, cluster, .. } = &self.network;
        let Some((node, member)) = peers.find(self.target, self.node.as_ref()) else {
            return Err(unreachable(format!("no known address for Raft member {:x}", self.target)));
        };
        let body = serde_json::to_vec(message).map_err(unreachable)?;
        let is_large = matches!(method, RaftMethod::Append) && body.len() >= LARGE_APPEND_BYTES;
        let limit = if is_large { limit * LARGE_APPEND_HEARTBEATS } else { limit };
        let mut request = Request::new(ConsensusRequest {
            cluster: cluster.borrow().clone(),
            from: *me,
            to: self.target,
            body,
            snapshot: Vec::new(),
        });
        request.set_timeout(limit);
        let mut client = peers.consensus(member.address, &node);
        let call: BoxFuture<'_, _> = match method {
            RaftMethod::Append => Box::pin(client.append(request)),
            RaftMethod::Vote => Box::pin(client.vote(request)),
            RaftMethod::PreVote => Box::pin(client.pre_vote(request)),
            RaftMethod::InstallSnapshot(snapshot) => {
                request.get_mut().snapshot = snapshot;
                Box::pin(client.install_snapshot(request))
            }
            RaftMethod::TransferLeader => Box::pin(client.transfer_leader(request)),
        };
        let response = response_within(limit, call).await.map_err(unreachable)?;
        serde_json::from_slice(&response.body).map_err(unreachable)
    }
}

impl RaftNetworkV2<RaftTypes> for RaftConnection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, RPCError<RaftTypes>> {
        // `StreamAppendResult` is the serializable form of the result. It carries no conflict hint, so the leader falls
        // back to a binary search.
        let result: StreamAppendResult<RaftTypes> = self.call(RaftMethod::Append, &request, option.hard_ttl()).await?;
        Ok(result.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        let vote_reply: VoteReply = self.call(RaftMethod::Vote, &request, option.hard_ttl()).await?;
        self.network.contact.record_report(vote_reply.silence, Instant::now());
        Ok(vote_reply.response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        Ok(self.call(RaftMethod::PreVote, &request, option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let head = InstallSnapshotMessage { vote, meta: snapshot.meta };
        tokio::select! {
            response = self.call(RaftMethod::InstallSnapshot(snapshot.snapshot), &head, option.hard_ttl()) => Ok(response?),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        Ok(self.call(RaftMethod::TransferLeader, &request, option.hard_ttl()).await?)
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::blank_ent;
    use outpost_cluster::Member;
    use outpost_proto::cluster::v1::{
        ConsensusResponse,
        consensus_server::{Consensus, ConsensusServer},
    };
    use outpost_security::NodeTls;
    use tokio::{task::JoinSet, time::sleep};
    use tonic::{
        Response, Status,
        transport::{Server, server::TcpIncoming},
    };

    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(200);
    const SILENCE: Duration = Duration::from_millis(50);

    /// A mock member that takes longer than a heartbeat interval to append entries and was recently contacted by a
    /// leader.
    struct SlowMember;

    type ConsensusResult = Result<Response<ConsensusResponse>, Status>;

    fn reply(message: &impl Serialize) -> ConsensusResult {
        Ok(Response::new(ConsensusResponse { body: serde_json::to_vec(message).unwrap() }))
    }

    #[tonic::async_trait]
    impl Consensus for SlowMember {
        async fn append(&self, _: Request<ConsensusRequest>) -> ConsensusResult {
            sleep(HEARTBEAT * 2).await;
            reply(&StreamAppendResult::<RaftTypes>::Ok(None))
        }

        async fn vote(&self, _: Request<ConsensusRequest>) -> ConsensusResult {
            reply(&VoteReply { response: VoteResponse::new(Vote::new(2, 1), None, true), silence: SILENCE })
        }

        async fn pre_vote(&self, _: Request<ConsensusRequest>) -> ConsensusResult {
            Err(Status::unimplemented(""))
        }

        async fn install_snapshot(&self, _: Request<ConsensusRequest>) -> ConsensusResult {
            Err(Status::unimplemented(""))
        }

        async fn transfer_leader(&self, _: Request<ConsensusRequest>) -> ConsensusResult {
            Err(Status::unimplemented(""))
        }
    }

    /// Connects to a `SlowMember` from a node that started one second ago.
    async fn connect(servers: &mut JoinSet<Result<(), tonic::transport::Error>>) -> RaftConnection {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let node = NodeId::parse("a").unwrap();
        let member = Member { raft_id: 7, alive: true, ..Member::new(1, incoming.local_addr().unwrap()) };
        servers.spawn(Server::builder().serve_with_incoming(ConsensusServer::new(SlowMember), incoming));
        let members = watch::channel(Arc::new([(node.clone(), Arc::new(member))].into())).1;
        let mut network = RaftTransport {
            peers: Arc::new(PeerConnections::new(members, HEARTBEAT * 10, NodeTls::default())),
            me: 1,
            cluster: watch::channel(String::new()).1,
            contact: Arc::new(LeaderContact::new(Instant::now() - Duration::from_secs(1))),
        };
        network.new_client(7, &RaftMember::new(&node)).await
    }

    #[tokio::test]
    async fn only_large_appends_get_an_extended_timeout() {
        let mut servers = JoinSet::new();
        let mut connection = connect(&mut servers).await;
        let request = |entries: u64| AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: (0..entries).map(|index| blank_ent::<RaftTypes>(1, 1, index)).collect(),
            leader_commit: None,
        };
        let large = connection.append_entries(request(500), RPCOption::new(HEARTBEAT)).await;
        assert_eq!(large.unwrap(), Ok(None));
        let small = connection.append_entries(request(1), RPCOption::new(HEARTBEAT)).await;
        assert!(matches!(small, Err(RPCError::Unreachable(_))), "{small:?}");
    }

    #[tokio::test]
    async fn candidate_learns_the_last_contact_of_its_voter() {
        let mut servers = JoinSet::new();
        let mut connection = connect(&mut servers).await;
        let sent_at = Instant::now();
        let request = VoteRequest::new(Vote::new(2, 1), None);
        connection.vote(request, RPCOption::new(HEARTBEAT * 50)).await.unwrap();
        assert!(connection.network.contact.last() >= sent_at - SILENCE);
    }
}
