//! Carries Raft's messages between members.
//!
//! A member is dialled by its id, at the address that gossip has at the time of the call. Gossip may be wrong, and
//! addresses change hands. So each message names the cluster and both ends, and a member refuses the messages that are not
//! for it.

use std::{io, sync::Arc, time::Duration};

use openraft::{
    LogId, RaftNetwork, RaftNetworkFactory, Vote,
    error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
        VoteResponse,
    },
};
use outpost_proto::{
    cluster::v1::{ConsensusRequest, ConsensusResponse, consensus_server::Consensus},
    id::{NodeId, RaftId},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::JoinSet};
use tonic::{Request, Response, Status};
use tracing::{info, warn};

use super::{
    Shared,
    peers::Peers,
    store::{Peer, Types},
};
use crate::security;

/// The factory of Raft's connections.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) me: RaftId,
    /// The id of the cluster; empty before it is known.
    pub(crate) cluster: watch::Receiver<String>,
    /// The time that Raft leaves a member alone after it could not be reached.
    pub(crate) pause: Duration,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Line;

    async fn new_client(&mut self, target: RaftId, peer: &Peer) -> Line {
        Line { network: self.clone(), target, node: peer.node(), large: JoinSet::new(), taken: None }
    }
}

/// The connection of one member to another.
#[derive(Debug)]
pub(crate) struct Line {
    network: Network,
    target: RaftId,
    /// The target's name in the log. Gossip is only asked for its address.
    node: Option<NodeId>,
    /// The large append that is under way. It ends with its answer, and the id of its last entry.
    large: JoinSet<(Answered, Option<LogId<RaftId>>)>,
    /// The last entry of a large append that the member has taken after Raft gave up.
    taken: Option<LogId<RaftId>>,
}

/// The size from which an append may take longer than a heartbeat, in bytes.
const LARGE: usize = 16 << 10;
/// The number of heartbeats that a large append may take.
const LARGE_HEARTBEATS: u32 = 12;

/// The methods of the consensus service.
#[derive(Clone, Copy)]
enum Method {
    Append,
    Vote,
    InstallSnapshot,
    TakeLead,
}

type Rpc<T, E> = Result<T, RPCError<RaftId, Peer, E>>;

impl Network {
    /// Calls a member, and returns the body of its answer.
    async fn call(
        &self,
        target: (RaftId, Option<&NodeId>),
        method: Method,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, Status> {
        let (target, called) = target;
        let (node, member) = self
            .peers
            .find(target, called)
            .ok_or_else(|| Status::unavailable(format!("gossip does not know where member {target:x} is")))?;
        let cluster = self.cluster.borrow().clone();
        let mut request = Request::new(ConsensusRequest { cluster, from: self.me, to: target, body });
        request.set_timeout(limit);
        let mut client = self.peers.consensus(member.address, &node);
        let response = match method {
            Method::Append => client.append(request).await,
            Method::Vote => client.vote(request).await,
            Method::InstallSnapshot => client.install_snapshot(request).await,
            Method::TakeLead => client.take_lead(request).await,
        };
        Ok(response?.into_inner().body)
    }

    /// Asks a voter to stand for election.
    ///
    /// # Errors
    /// Fails if the voter refuses, or can't be reached.
    pub(crate) async fn take_lead(
        &self,
        target: RaftId,
        called: Option<&NodeId>,
        limit: Duration,
    ) -> Result<(), Status> {
        self.call((target, called), Method::TakeLead, Vec::new(), limit).await.map(drop)
    }
}

/// Each error on the way counts as "unreachable", since Raft then waits before it tries again.
fn unreachable<E: std::error::Error>(error: impl ToString) -> RPCError<RaftId, Peer, E> {
    RPCError::Unreachable(Unreachable::new(&io::Error::other(error.to_string())))
}

fn decode<T: DeserializeOwned, E: DeserializeOwned + std::error::Error>(
    target: RaftId,
    answered: Answered,
) -> Rpc<T, E> {
    let answer: Result<T, E> = serde_json::from_slice(&answered.map_err(unreachable)?).map_err(unreachable)?;
    answer.map_err(|error| RPCError::RemoteError(RemoteError::new(target, error)))
}

/// The body of a member's answer.
type Answered = Result<Vec<u8>, Status>;
type Appended = Rpc<AppendEntriesResponse<RaftId>, RaftError<RaftId>>;

impl Line {
    async fn call<T, E>(&self, method: Method, body: &impl Serialize, option: &RPCOption) -> Rpc<T, E>
    where
        T: DeserializeOwned,
        E: DeserializeOwned + std::error::Error,
    {
        let body = serde_json::to_vec(body).map_err(unreachable)?;
        decode(self.target, self.network.call((self.target, self.node.as_ref()), method, body, option.hard_ttl()).await)
    }

    /// Sends entries. Raft drops this future after one heartbeat, and then sends the same entries again. So a large append
    /// goes on in a task: otherwise a slow or busy member would never get it.
    async fn append(&mut self, request: &AppendEntriesRequest<Types>, limit: Duration) -> Appended {
        let body = serde_json::to_vec(request).map_err(unreachable)?;
        if body.len() < LARGE {
            return decode(
                self.target,
                self.network.call((self.target, self.node.as_ref()), Method::Append, body, limit).await,
            );
        }
        let (network, target, node) = (self.network.clone(), self.target, self.node.clone());
        let last = request.entries.last().map(|entry| entry.log_id);
        self.large.spawn(async move {
            (network.call((target, node.as_ref()), Method::Append, body, limit * LARGE_HEARTBEATS).await, last)
        });
        let (answered, _) = self.large.join_next().await.expect("it has a task").map_err(unreachable)?;
        decode(target, answered)
    }

    /// Waits for a large append that Raft has given up, and notes what the member has taken.
    async fn finish_large(&mut self) {
        if let Some(Ok((answered, last))) = self.large.join_next().await
            && let Appended::Ok(AppendEntriesResponse::Success) = decode(self.target, answered)
        {
            self.taken = last;
        }
    }
}

impl RaftNetwork<Types> for Line {
    async fn append_entries(&mut self, mut request: AppendEntriesRequest<Types>, option: RPCOption) -> Appended {
        self.finish_large().await;
        let Some(last) = request.entries.iter().position(|entry| Some(entry.log_id) == self.taken) else {
            return self.append(&request, option.hard_ttl()).await;
        };
        // The old answer is not reused: Raft takes an answer for a sign of life after the request. An append without
        // entries has the member confirm that it has them.
        request.prev_log_id = self.taken;
        let has_more = request.entries.len() > last + 1;
        request.entries.clear();
        match self.append(&request, option.hard_ttl()).await? {
            AppendEntriesResponse::Success if has_more => Ok(AppendEntriesResponse::PartialSuccess(self.taken)),
            AppendEntriesResponse::Conflict => {
                self.taken = None;
                Err(unreachable("the member lacks the entries that it has taken"))
            }
            answer => Ok(answer),
        }
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Rpc<InstallSnapshotResponse<RaftId>, RaftError<RaftId, InstallSnapshotError>> {
        self.call(Method::InstallSnapshot, &request, &option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftId>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<RaftId>, RaftError<RaftId>> {
        self.call(Method::Vote, &request, &option).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.network.pause))
    }
}

/// The service that receives Raft's messages.
#[derive(Debug)]
pub(crate) struct Members {
    pub(crate) shared: Arc<Shared>,
}

impl Members {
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
                shared.node(),
                request.to
            )));
        }
        let mine = shared.cluster.borrow().clone();
        if mine.is_empty() || mine != request.cluster {
            let text = format!("this node is of cluster `{mine}`, not `{}`", request.cluster);
            return Err(Status::failed_precondition(text));
        }
        let state = Arc::clone(&shared.states.borrow());
        if state.retired.contains(&request.from) {
            warn!(from = request.from, "a member that was replaced still sends; refused");
            return Err(Status::failed_precondition("the sender was replaced, and must not come back"));
        }
        if let Some(peer) = peer {
            let from = request.from;
            let registered = state.nodes.iter().find(|(_, record)| record.raft_id == from && !record.left);
            let registered = registered.map(|(node, _)| node.clone());
            let voter = || shared.leadership.borrow().voters.get(&from).cloned();
            // When the log of a new cluster begins, nobody is registered yet.
            let seen = || shared.peers.find(from, None).map(|(node, _)| node);
            let node = registered.or_else(voter).or_else(seen);
            let node = node.ok_or_else(|| Status::unavailable("what the sender is called is not known here yet"))?;
            security::may_speak_for(Some(&peer), node.as_str())?;
        }
        shared.bound(&mine).await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(request)
    }
}

fn body<T: DeserializeOwned>(request: &ConsensusRequest) -> Result<T, Status> {
    serde_json::from_slice(&request.body).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Checks that a message for a leader or a candidate comes from that member itself.
fn for_itself(from: RaftId, vote: &Vote<RaftId>) -> Result<(), Status> {
    match vote.leader_id().voted_for() {
        Some(named) if named == from => Ok(()),
        _ => Err(Status::permission_denied("a member may only speak for itself")),
    }
}

fn answer<T: Serialize, E: Serialize>(answer: &Result<T, E>) -> Result<Response<ConsensusResponse>, Status> {
    let body = serde_json::to_vec(answer).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(ConsensusResponse { body }))
}

#[tonic::async_trait]
impl Consensus for Members {
    async fn append(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let append: AppendEntriesRequest<Types> = body(&request)?;
        for_itself(request.from, &append.vote)?;
        answer(&self.shared.raft.append_entries(append).await)
    }

    async fn vote(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let vote: VoteRequest<RaftId> = body(&request)?;
        for_itself(request.from, &vote.vote)?;
        answer(&self.shared.raft.vote(vote).await)
    }

    async fn install_snapshot(
        &self,
        request: Request<ConsensusRequest>,
    ) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        let snapshot: InstallSnapshotRequest<Types> = body(&request)?;
        for_itself(request.from, &snapshot.vote)?;
        answer(&self.shared.raft.install_snapshot(snapshot).await)
    }

    async fn take_lead(&self, request: Request<ConsensusRequest>) -> Result<Response<ConsensusResponse>, Status> {
        let request = self.check(request).await?;
        info!(from = request.from, "asked to lead");
        let elected = self.shared.raft.trigger().elect().await;
        elected.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(ConsensusResponse::default()))
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, Entry, EntryPayload};
    use outpost_proto::cluster::v1::consensus_server::ConsensusServer;
    use tokio::time::{sleep, timeout};
    use tonic::transport::{Server, server::TcpIncoming};

    use super::*;
    use crate::{membership::Member, security::NodeTls};

    const HEARTBEAT: Duration = Duration::from_millis(200);

    /// A member that takes longer than a heartbeat for any entries.
    struct Slow;

    type Answer = Result<Response<ConsensusResponse>, Status>;

    #[tonic::async_trait]
    impl Consensus for Slow {
        async fn append(&self, request: Request<ConsensusRequest>) -> Answer {
            if !body::<AppendEntriesRequest<Types>>(request.get_ref())?.entries.is_empty() {
                sleep(HEARTBEAT * 2).await;
            }
            answer(&Ok::<_, RaftError<RaftId>>(AppendEntriesResponse::<RaftId>::Success))
        }

        async fn vote(&self, _: Request<ConsensusRequest>) -> Answer {
            Err(Status::unimplemented(""))
        }

        async fn install_snapshot(&self, _: Request<ConsensusRequest>) -> Answer {
            Err(Status::unimplemented(""))
        }

        async fn take_lead(&self, _: Request<ConsensusRequest>) -> Answer {
            Err(Status::unimplemented(""))
        }
    }

    #[tokio::test]
    async fn large_append_arrives_although_raft_gives_each_try_one_heartbeat() {
        let (incoming, node) = (TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap(), NodeId::parse("a").unwrap());
        let member = Member { raft_id: 7, alive: true, ..Member::new(1, incoming.local_addr().unwrap()) };
        let mut server = JoinSet::new();
        server.spawn(Server::builder().serve_with_incoming(ConsensusServer::new(Slow), incoming));
        let members = watch::channel(Arc::new([(node.clone(), Arc::new(member))].into())).1;
        let peers = Arc::new(Peers::new(members, HEARTBEAT * 10, NodeTls::default()));
        let mut network = Network { peers, me: 1, cluster: watch::channel(String::new()).1, pause: HEARTBEAT };
        let mut line = network.new_client(7, &Peer::new(&node)).await;

        let id = |index| LogId::new(CommittedLeaderId::new(1, 1), index);
        // The log grows between two tries.
        for last in 500..550 {
            let entries = (1..=last).map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank }).collect();
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                entries,
                leader_commit: None,
            };
            if let Ok(Ok(answer)) = timeout(HEARTBEAT, line.append_entries(request, RPCOption::new(HEARTBEAT))).await {
                assert_eq!(answer, AppendEntriesResponse::PartialSuccess(Some(id(500))));
                return;
            }
        }
        panic!("the entries never arrive");
    }
}
