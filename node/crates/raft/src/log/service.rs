//! The placement gRPC service, which handles bootstrap, proposal, watch and lease requests from other nodes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use futures_util::stream;
use outpost_placement::{Command, PackedState, Proposal, State};
use outpost_proto::{
    cluster::v1::{
        Applied, ElectRequest, ElectResponse, HelloRequest, HelloResponse, ProposeRequest, ProposeResponse,
        RenewRequest, RenewResponse, WatchRequest, WatchResponse, placement_server::Placement, propose_response,
        renew_response, watch_response::Change,
    },
    id::{Incarnation, NodeId},
};
use outpost_security::{self as security, Peer};
use tokio::{
    sync::watch,
    time::{Interval, MissedTickBehavior, interval},
};
use tonic::{Request, Response, Status, codegen::BoxStream};

use super::{
    bootstrap,
    leadership::Leadership,
    requests::{LeaseResponse, MAX_PROPOSAL, WriteOutcome},
    shared::SharedState,
    store::BootstrapPromise,
    types,
};

/// Implementation of the `outpost.cluster.v1.Placement` service.
#[derive(Debug)]
pub struct PlacementService {
    pub shared: Arc<SharedState>,
}

impl PlacementService {
    fn check_cluster_name(&self, name: &str) -> Result<(), Status> {
        if self.shared.cluster_name != name {
            let mine = &self.shared.cluster_name;
            return Err(Status::failed_precondition(format!("cluster name mismatch: expected `{mine}`, got `{name}`")));
        }
        Ok(())
    }

    fn leader(&self) -> outpost_proto::cluster::v1::Leader {
        self.shared.leadership.borrow().to_wire(&self.shared.peers)
    }
}

/// Builds a response that rejects a request to create a cluster.
fn rejection(reason: String) -> Response<ElectResponse> {
    Response::new(ElectResponse { agreed: false, reason })
}

#[tonic::async_trait]
impl Placement for PlacementService {
    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        self.check_cluster_name(&request.get_ref().cluster_name)?;
        let shared = &self.shared;
        Ok(Response::new(HelloResponse {
            node: shared.node.to_string(),
            generation: shared.identity.generation,
            raft_id: shared.me(),
            cluster: shared.advertised_cluster(),
            initial_voters: shared.initial_voters.iter().map(NodeId::to_string).collect(),
            leader: Some(self.leader()),
            clock_ms: shared.clock.own().0,
            trusts_clock: shared.clock.trusted().is_some(),
            grants_leases: shared.can_grant_leases(),
        }))
    }

    async fn elect(&self, request: Request<ElectRequest>) -> Result<Response<ElectResponse>, Status> {
        // Only the initial voter with the lowest name is allowed to create the cluster.
        let first = request.get_ref().voters.iter().map(|voter| voter.node.as_str()).min().unwrap_or_default();
        security::verify_sender(&request, first)?;
        let request = request.into_inner();
        self.check_cluster_name(&request.cluster_name)?;
        let shared = &self.shared;
        let advertised_cluster = shared.advertised_cluster();
        if !advertised_cluster.is_empty() {
            return Ok(rejection(format!("node `{}` already belongs to cluster {advertised_cluster}", shared.node)));
        }
        let mut voters = BTreeMap::new();
        for voter in &request.voters {
            let node = NodeId::parse(&voter.node).map_err(|error| Status::invalid_argument(error.to_string()))?;
            voters.insert(node, voter.raft_id);
        }
        if !voters.keys().eq(shared.initial_voters.iter()) {
            return Ok(rejection(format!("node `{}` is configured with different initial voters", shared.node)));
        }
        if voters.get(&shared.node) != Some(&shared.me()) {
            return Ok(rejection(format!(
                "the Raft ID in the request does not match the data directory of node `{}`",
                shared.node
            )));
        }
        if request.cluster.is_empty() {
            return Ok(rejection("the request is missing a cluster ID".to_owned()));
        }
        let promise = BootstrapPromise { set: bootstrap::digest(&voters), cluster: request.cluster };
        let in_effect = shared.elect(promise.clone()).await.map_err(|error| Status::internal(error.to_string()))?;
        if in_effect != promise {
            return Ok(rejection(format!(
                "node `{}` has already agreed to create a cluster with a different set of initial voters; delete its \
                 data directory to start over",
                shared.node
            )));
        }
        Ok(Response::new(ElectResponse { agreed: true, reason: String::new() }))
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let peer = request.extensions().get::<Peer>().cloned();
        let request = request.into_inner();
        self.shared.check_cluster(&request.cluster)?;
        let shared = &self.shared;
        if request.proposal.len() > MAX_PROPOSAL {
            return Err(Status::invalid_argument(format!("proposal exceeds the limit of {MAX_PROPOSAL} bytes")));
        }
        let proposal: Proposal = serde_json::from_slice(&request.proposal)
            .map_err(|error| Status::invalid_argument(format!("failed to decode proposal: {error}")))?;
        // A node must not be able to register, pass the state check, or leave on behalf of another node.
        match &proposal.command {
            Command::Register(registration) => security::verify_peer_node(peer.as_ref(), registration.node.as_str())?,
            Command::PassStateCheck(process) | Command::Leave(process) => {
                security::verify_peer_node(peer.as_ref(), process.node.as_str())?
            }
            _ => {}
        }
        match &proposal.operator_request {
            Some(asked) => security::verify_peer_node(peer.as_ref(), &asked.node)?,
            None => security::verify_peer_node(peer.as_ref(), &proposal.author)?,
        }
        let written =
            shared.write(types::LogWrite { proposal: Some(proposal), term: None }, shared.timing.propose).await;
        let result = match written {
            WriteOutcome::Applied(index, outcome) => {
                let outcome = serde_json::to_vec(&outcome).map_err(|error| Status::internal(error.to_string()))?;
                propose_response::Result::Applied(Applied { index, outcome })
            }
            WriteOutcome::NotLeader(_) => propose_response::Result::NotLeader(self.leader()),
            WriteOutcome::Unknown(problem) => return Err(Status::deadline_exceeded(problem)),
            WriteOutcome::Ended(reason) => return Err(Status::unavailable(reason)),
        };
        Ok(Response::new(ProposeResponse { result: Some(result) }))
    }

    type WatchStream = BoxStream<WatchResponse>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<BoxStream<WatchResponse>>, Status> {
        let WatchRequest { cluster, after } = request.into_inner();
        self.shared.check_cluster(&cluster)?;
        let shared = self.shared.clone();
        let mut tick = interval(shared.timing.probe_interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watching = ChangeStream {
            after,
            queue: VecDeque::new(),
            states: shared.states.subscribe(),
            leadership: shared.leadership.subscribe(),
            tick,
            is_closing: false,
            shared,
        };
        Ok(Response::new(Box::pin(stream::unfold(watching, ChangeStream::next))))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        security::verify_sender(&request, &request.get_ref().node)?;
        let RenewRequest { cluster, node, generation, applied } = request.into_inner();
        self.shared.check_cluster(&cluster)?;
        let node = NodeId::parse(&node).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let result = match self.shared.grant(&Incarnation { node, generation }, applied).await {
            Some(LeaseResponse::Granted { must_apply }) => renew_response::Result::Granted(must_apply),
            Some(LeaseResponse::Superseded { by }) => renew_response::Result::SupersededBy(by),
            Some(LeaseResponse::Unknown) => renew_response::Result::Unknown(true),
            Some(LeaseResponse::Held) => renew_response::Result::Held(true),
            None => renew_response::Result::NotLeader(self.leader()),
        };
        Ok(Response::new(RenewResponse { result: Some(result) }))
    }
}

/// The stream of changes sent to a single watcher.
struct ChangeStream {
    shared: Arc<SharedState>,
    /// Index that the watcher will have reached once it has consumed `queue`.
    after: u64,
    queue: VecDeque<Change>,
    states: watch::Receiver<Arc<State>>,
    leadership: watch::Receiver<Leadership>,
    tick: Interval,
    is_closing: bool,
}

impl ChangeStream {
    async fn next(mut self) -> Option<(Result<WatchResponse, Status>, Self)> {
        loop {
            if let Some(change) = self.queue.pop_front() {
                return Some((Ok(WatchResponse { change: Some(change) }), self));
            }
            if self.is_closing {
                return None;
            }
            let leadership = self.leadership.borrow_and_update().clone();
            // If the local Raft state has no leader, this node may be partitioned without knowing it. Close the stream
            // so that the watcher switches to another node.
            if !leadership.own {
                self.is_closing = true;
                self.queue.push_back(Change::Leader(leadership.to_wire(&self.shared.peers)));
                continue;
            }
            if let Err(status) = self.catch_up() {
                self.is_closing = true;
                return Some((Err(status), self));
            }
            if !self.queue.is_empty() {
                continue;
            }
            tokio::select! {
                _ = self.states.changed() => continue,
                _ = self.leadership.changed() => {}
                _ = self.tick.tick() => {}
                () = self.shared.stop.cancelled() => return None,
            }
            // The periodic leader report doubles as a keepalive for the stream.
            let leader = self.leadership.borrow().to_wire(&self.shared.peers);
            self.queue.push_back(Change::Leader(leader));
        }
    }

    /// Queues the entries that the watcher is missing, or the full state if those entries are no longer buffered.
    fn catch_up(&mut self) -> Result<(), Status> {
        let state = self.states.borrow_and_update().clone();
        if state.index <= self.after {
            return Ok(());
        }
        // A new watcher always receives the full state instead of replaying the log from the start.
        if self.after > 0
            && let Some(entries) = self.shared.recent.after(self.after)
        {
            for entry in entries {
                self.after = entry.index;
                self.queue.push_back(Change::Entry(entry));
            }
            return Ok(());
        }
        let whole = serde_json::to_vec(&PackedState::from(State::clone(&state)));
        self.queue.push_back(Change::State(whole.map_err(|error| Status::internal(error.to_string()))?));
        self.after = state.index;
        Ok(())
    }
}
