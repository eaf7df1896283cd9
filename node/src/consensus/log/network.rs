//! Sends Raft's messages to other members.
//!
//! A member is dialled by its id, at the address that gossip has at the time of the call. Gossip may be wrong, and
//! addresses change hands. So each message names the cluster and both ends, and a member refuses the messages that are not
//! for it.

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
    peers::{Peers, response_within},
    types::{Peer, Snapshot, SnapshotMeta, Types, Vote},
};

/// The size from which an append may take longer than a heartbeat, in bytes. On a slow link, it would never arrive.
///
/// A small append keeps the short limit. Raft sends nothing new while it waits, and a member whose answers are held up
/// needs the next entries for its lease.
const LARGE: usize = 16 << 10;
/// The number of heartbeats that a large append may take.
const LARGE_HEARTBEATS: u32 = 12;

/// The answer to a request for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) response: VoteResponse<Types>,
    /// The time since the voter's [`LeaderContact`].
    pub(super) silence: Duration,
}

/// The message that comes with a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
}

/// The factory of Raft's connections.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) me: RaftId,
    /// The id of the cluster; empty before it is known.
    pub(crate) cluster: watch::Receiver<String>,
    pub(crate) contact: Arc<LeaderContact>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: RaftId, peer: &Peer) -> Connection {
        Connection { network: self.clone(), target, node: peer.node() }
    }
}

/// The connection of one member to another.
#[derive(Debug)]
pub(crate) struct Connection {
    network: Network,
    target: RaftId,
    /// The target's name in the log. Gossip is only asked for its address.
    node: Option<NodeId>,
}

/// The methods of the consensus service.
enum Method {
    Append,
    Vote,
    PreVote,
    InstallSnapshot(Vec<u8>),
    TransferLeader,
}

/// Each error on the way counts as "unreachable", since Raft then waits before it tries again.
fn unreachable(error: impl ToString) -> Unreachable<Types> {
    Unreachable::from_string(error.to_string())
}

impl Connection {
    /// Calls the member, and returns its answer within the limit. A large append gets more time.
    async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        message: &impl Serialize,
        limit: Duration,
    ) -> Result<T, Unreachable<Types>> {
        let Network { peers, me, cluster, .. } = &self.network;
        let Some((node, member)) = peers.find(self.target, self.node.as_ref()) else {
            return Err(unreachable(format!("gossip does not know where member {:x} is", self.target)));
        };
        let body = serde_json::to_vec(message).map_err(unreachable)?;
        let is_large = matches!(method, Method::Append) && body.len() >= LARGE;
        let limit = if is_large { limit * LARGE_HEARTBEATS } else { limit };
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
            Method::Append => Box::pin(client.append(request)),
            Method::Vote => Box::pin(client.vote(request)),
            Method::PreVote => Box::pin(client.pre_vote(request)),
            Method::InstallSnapshot(snapshot) => {
                request.get_mut().snapshot = snapshot;
                Box::pin(client.install_snapshot(request))
            }
            Method::TransferLeader => Box::pin(client.transfer_leader(request)),
        };
        let response = response_within(limit, call).await.map_err(unreachable)?;
        serde_json::from_slice(&response.body).map_err(unreachable)
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // This is the serializable form of the result. It has no conflict hint, so the leader uses a binary search.
        let result: StreamAppendResult<Types> = self.call(Method::Append, &request, option.hard_ttl()).await?;
        Ok(result.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let ballot: Ballot = self.call(Method::Vote, &request, option.hard_ttl()).await?;
        self.network.contact.note_report(ballot.silence, Instant::now());
        Ok(ballot.response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(Method::PreVote, &request, option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let head = SnapshotHead { vote, meta: snapshot.meta };
        tokio::select! {
            response = self.call(Method::InstallSnapshot(snapshot.snapshot), &head, option.hard_ttl()) => Ok(response?),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        Ok(self.call(Method::TransferLeader, &request, option.hard_ttl()).await?)
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::blank_ent;
    use outpost_proto::cluster::v1::{
        ConsensusResponse,
        consensus_server::{Consensus, ConsensusServer},
    };
    use tokio::{task::JoinSet, time::sleep};
    use tonic::{
        Response, Status,
        transport::{Server, server::TcpIncoming},
    };

    use super::*;
    use crate::{membership::Member, security::NodeTls};

    const HEARTBEAT: Duration = Duration::from_millis(200);
    const SILENCE: Duration = Duration::from_millis(50);

    /// A member that takes longer than a heartbeat for entries, and has heard from a leader a moment ago.
    struct SlowMember;

    type Reply = Result<Response<ConsensusResponse>, Status>;

    fn reply(message: &impl Serialize) -> Reply {
        Ok(Response::new(ConsensusResponse { body: serde_json::to_vec(message).unwrap() }))
    }

    #[tonic::async_trait]
    impl Consensus for SlowMember {
        async fn append(&self, _: Request<ConsensusRequest>) -> Reply {
            sleep(HEARTBEAT * 2).await;
            reply(&StreamAppendResult::<Types>::Ok(None))
        }

        async fn vote(&self, _: Request<ConsensusRequest>) -> Reply {
            reply(&Ballot { response: VoteResponse::new(Vote::new(2, 1), None, true), silence: SILENCE })
        }

        async fn pre_vote(&self, _: Request<ConsensusRequest>) -> Reply {
            Err(Status::unimplemented(""))
        }

        async fn install_snapshot(&self, _: Request<ConsensusRequest>) -> Reply {
            Err(Status::unimplemented(""))
        }

        async fn transfer_leader(&self, _: Request<ConsensusRequest>) -> Reply {
            Err(Status::unimplemented(""))
        }
    }

    /// Connects to a [`SlowMember`], from a node that has started a second ago.
    async fn connect(servers: &mut JoinSet<Result<(), tonic::transport::Error>>) -> Connection {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let node = NodeId::parse("a").unwrap();
        let member = Member { raft_id: 7, alive: true, ..Member::new(1, incoming.local_addr().unwrap()) };
        servers.spawn(Server::builder().serve_with_incoming(ConsensusServer::new(SlowMember), incoming));
        let members = watch::channel(Arc::new([(node.clone(), Arc::new(member))].into())).1;
        let mut network = Network {
            peers: Arc::new(Peers::new(members, HEARTBEAT * 10, NodeTls::default())),
            me: 1,
            cluster: watch::channel(String::new()).1,
            contact: Arc::new(LeaderContact::new(Instant::now() - Duration::from_secs(1))),
        };
        network.new_client(7, &Peer::new(&node)).await
    }

    #[tokio::test]
    async fn only_a_large_append_may_take_longer_than_a_heartbeat() {
        let mut servers = JoinSet::new();
        let mut connection = connect(&mut servers).await;
        let request = |entries: u64| AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: (0..entries).map(|index| blank_ent::<Types>(1, 1, index)).collect(),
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
        let asked = Instant::now();
        let request = VoteRequest::new(Vote::new(2, 1), None);
        connection.vote(request, RPCOption::new(HEARTBEAT * 50)).await.unwrap();
        assert!(connection.network.contact.last() >= asked - SILENCE);
    }
}
