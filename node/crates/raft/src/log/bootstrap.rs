//! Cluster bootstrap. A node either resumes its existing cluster, joins a running one, or creates a new one.
//!
//! ```text
//! log is bound to a cluster ─────────────────────────────────▶ resume it
//! no seeds ──────────────────────────────────────────────────▶ create a single-node cluster
//! seeds ────────── probe them (Hello) ─ one has a cluster ───▶ join it
//!                    │ no cluster found, and this node is an initial voter
//!                    ▼
//!   all initial voters are up, empty, and agree on the list ─ lowest name collects promises (Elect) ─▶ create
//! ```
//!
//! Each node makes at most one promise and stores it on disk. A promise is tied to a specific cluster ID and a specific
//! set of node names and Raft IDs. As a result, if two sets of initial voters overlap, only one of them can create a
//! cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{FutureExt as _, future::join_all};
use openraft::errors::{Fatal, InitializeError, RaftError};
use outpost_cluster::Member;
use outpost_proto::{
    cluster::v1::{ElectRequest, HelloRequest, HelloResponse, Voter},
    id::{NodeId, RaftId},
};
use rand::seq::SliceRandom as _;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::{debug, error, info, warn};

use super::{
    peers::response_within,
    shared::SharedState,
    store::{BootstrapPromise, LogStoreError},
    types::{RaftMember, RaftTypes},
};

/// Maximum number of seeds to probe in each bootstrap attempt. This limit does not apply to initial voters.
const MAX_SEEDS: usize = 8;
/// Maximum number of members to probe per cluster in each bootstrap attempt. This limit does not apply to initial
/// voters.
const MAX_MEMBERS: usize = 2;

/// The reason why a bootstrap attempt did not succeed.
#[derive(Debug, thiserror::Error)]
enum BootstrapError {
    #[error("cannot join a cluster because the discovered nodes belong to different clusters: {}", .0.join(", "))]
    SeveralClusters(Vec<String>),
    #[error(
        "waiting for a cluster to join: {responded} nodes responded, but none belongs to a cluster; this node will not \
         create one because it is not listed in `cluster.initial_voters`"
    )]
    NotAnInitialVoter { responded: usize },
    #[error(
        "node `{node}` is configured with different initial voters ({theirs}); `cluster.initial_voters` must be the \
         same on all initial voters"
    )]
    OtherInitialVoters { node: NodeId, theirs: String },
    #[error("found two nodes named `{0}`; node names must be unique")]
    DuplicateName(NodeId),
    #[error("waiting for the remaining initial voters: {}", .0.join(", "))]
    MissingVoters(Vec<String>),
    #[error("all initial voters are reachable; waiting for node `{0}` to create the cluster")]
    NotFirst(NodeId),
    #[error(
        "this node has already agreed to create a cluster with a different set of initial voters; delete its data \
         directory to start over"
    )]
    OtherPromise,
    #[error("failed to contact initial voter `{node}`: {}", .status.message())]
    Unreachable { node: NodeId, status: Status },
    #[error("node `{node}` rejected the request to create a cluster: {reason}")]
    Refused { node: NodeId, reason: String },
    #[error(
        "this node's data directory belongs to cluster {bound}, but node `{node}` belongs to cluster {cluster}; \
         delete the data directory to join that cluster as a new node"
    )]
    OtherCluster { bound: String, node: String, cluster: String },
    #[error("failed to create a cluster: {0}")]
    Initialize(Box<RaftError<RaftTypes, InitializeError<RaftTypes>>>),
    #[error(transparent)]
    Stopped(Box<Fatal<RaftTypes>>),
    #[error(transparent)]
    RaftLogStore(#[from] LogStoreError),
}

/// Returns a digest that uniquely identifies a set of initial voters.
pub(crate) fn digest(voters: &BTreeMap<NodeId, RaftId>) -> String {
    let mut digest = Sha256::new();
    for (node, raft_id) in voters {
        digest.update(format!("{node}={raft_id:x}\n"));
    }
    data_encoding::HEXLOWER.encode(&digest.finalize())
}

impl SharedState {
    /// Returns the cluster ID to advertise to joining nodes, or an empty string if the cluster is not known to be
    /// viable.
    pub(crate) fn advertised_cluster(&self) -> String {
        if self.maybe_lost.load(Ordering::Relaxed) {
            return String::new();
        }
        let state = self.states.borrow().cluster.clone();
        if !state.is_empty() {
            return state;
        }
        let has_leader = self.leadership.borrow().leader.is_some();
        if has_leader { self.cluster.borrow().clone() } else { String::new() }
    }

    /// Promises to create the given cluster, unless this node is already committed to a different one.
    ///
    /// Returns the promise that is in effect. If it matches the argument, this node starts accepting messages from that
    /// cluster.
    pub(crate) async fn elect(&self, promise: BootstrapPromise) -> Result<BootstrapPromise, LogStoreError> {
        // Hold the lock for the whole function, so that we cannot make a promise while joining a different cluster.
        let mut bound = self.bound.lock().await;
        let cluster = self.cluster.borrow().clone();
        if !cluster.is_empty() && cluster != promise.cluster {
            return Ok(BootstrapPromise { set: String::new(), cluster });
        }
        let in_effect = self.store.elect(promise.clone()).await?;
        if in_effect == promise {
            *bound = Some(promise.cluster.clone());
            self.cluster.send_replace(promise.cluster);
        }
        Ok(in_effect)
    }
}

/// Retries bootstrapping until this node belongs to a cluster.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut last_logged = Instant::now();
    let mut last = String::new();
    // Start with a short delay, since nodes that are started together usually find each other almost immediately.
    let mut delay = shared.timing.probe_interval / 50;
    while let Err(error) = attempt(&shared).await {
        let progress = error.to_string();
        if last != progress || last_logged.elapsed() >= shared.timing.probe_interval * 10 {
            debug!(status = progress, "waiting to join or create a cluster");
            last_logged = Instant::now();
            last = progress.clone();
        }
        shared.bootstrap_status.send_replace(progress);
        sleep(delay.mul_f64(rand::random_range(0.5..1.0))).await;
        delay = (delay * 3 / 2).min(shared.timing.probe_interval);
    }
}

/// Makes a single bootstrap attempt. On failure, the error describes what this node is waiting for.
async fn attempt(shared: &SharedState) -> Result<(), BootstrapError> {
    // If the log already has Raft state, there is nothing to bootstrap and the node resumes its cluster.
    let started = shared.raft.is_initialized().await.map_err(|error| BootstrapError::Stopped(Box::new(error)))?;
    if started {
        shared.bootstrap_status.send_replace("waiting for a leader".to_owned());
        return Ok(());
    }
    let me = &shared.node;
    let alone = shared.initial_voters.is_empty() || shared.initial_voters == [me.clone()];
    if alone && shared.seeds.is_none() {
        return create_cluster(shared, BTreeMap::from([(me.clone(), shared.me())]), &BTreeMap::new()).await;
    }

    // Always look for an existing cluster first. An initial voter that lost its data directory must join that cluster
    // instead of creating a second one.
    let responses = probe_nodes(shared).await;
    let clusters: BTreeMap<&str, &str> = responses
        .iter()
        .filter(|(_, hello)| !hello.cluster.is_empty())
        .map(|(_, hello)| (hello.cluster.as_str(), hello.node.as_str()))
        .collect();
    match clusters.first_key_value() {
        Some((cluster, node)) if clusters.len() == 1 => return join(shared, cluster, node).await,
        Some(_) => {
            let found: Vec<String> = clusters.iter().map(|(cluster, node)| format!("{cluster} ({node})")).collect();
            return Err(BootstrapError::SeveralClusters(found));
        }
        None => {}
    }

    let voters = &shared.initial_voters;
    if !voters.contains(me) {
        return Err(BootstrapError::NotAnInitialVoter { responded: responses.len() });
    }
    let mut found: BTreeMap<NodeId, RaftId> = BTreeMap::from([(me.clone(), shared.me())]);
    let mut addresses = BTreeMap::new();
    for (address, hello) in &responses {
        let Ok(node) = NodeId::parse(&hello.node) else { continue };
        if !voters.contains(&node) || node == *me {
            continue;
        }
        let theirs: BTreeSet<&str> = hello.initial_voters.iter().map(String::as_str).collect();
        if !voters.iter().map(NodeId::as_str).eq(theirs.iter().copied()) {
            let theirs: Vec<&str> = theirs.into_iter().collect();
            let theirs = if theirs.is_empty() { "none".to_owned() } else { theirs.join(", ") };
            return Err(BootstrapError::OtherInitialVoters { node, theirs });
        }
        if found.insert(node.clone(), hello.raft_id).is_some_and(|known| known != hello.raft_id) {
            return Err(BootstrapError::DuplicateName(node));
        }
        addresses.insert(node, *address);
    }
    let missing: Vec<_> = voters.iter().filter(|node| !found.contains_key(node)).map(NodeId::to_string).collect();
    if !missing.is_empty() {
        return Err(BootstrapError::MissingVoters(missing));
    }
    // The list is sorted and identical on all initial voters, so they agree on which node creates the cluster.
    match voters.first() {
        Some(first) if first == me => create_cluster(shared, found, &addresses).await,
        Some(first) => Err(BootstrapError::NotFirst(first.clone())),
        None => Ok(()),
    }
}

/// Creates a cluster with the given voters after collecting a promise from each of them.
async fn create_cluster(
    shared: &SharedState,
    voters: BTreeMap<NodeId, RaftId>,
    addresses: &BTreeMap<NodeId, SocketAddr>,
) -> Result<(), BootstrapError> {
    let set = digest(&voters);
    let given = shared.store.elected().await?;
    // Reuse the cluster ID from an earlier promise, so that bootstrap can resume after a crash.
    let cluster = given.map_or_else(|| format!("{:032x}", rand::random::<u128>()), |promise| promise.cluster);
    let promise = BootstrapPromise { set, cluster: cluster.clone() };
    // Make our own promise durable before asking the other voters for theirs.
    let in_effect = shared.elect(promise.clone()).await?;
    if in_effect != promise {
        return Err(BootstrapError::OtherPromise);
    }
    let request = ElectRequest {
        cluster_name: shared.cluster_name.clone(),
        voters: voters.iter().map(|(node, id)| Voter { node: node.to_string(), raft_id: *id }).collect(),
        cluster: cluster.clone(),
    };
    for (node, address) in addresses {
        let mut client = shared.peers.placement(*address, Some(node));
        let response = response_within(shared.timing.election_max, client.elect(request.clone())).await;
        let response = response.map_err(|status| BootstrapError::Unreachable { node: node.clone(), status })?;
        if !response.agreed {
            return Err(BootstrapError::Refused { node: node.clone(), reason: response.reason });
        }
    }
    let members: BTreeMap<RaftId, RaftMember> = voters.iter().map(|(node, id)| (*id, RaftMember::new(node))).collect();
    // Raft resolves addresses through gossip, so the first election would fail if we started it before gossip has
    // discovered the other voters.
    let mut gossip = shared.peers.watch();
    let all_known = gossip.wait_for(|known| addresses.keys().all(|node| known.contains_key(node))).map(drop);
    let _ = timeout(shared.timing.election_min, all_known).await;
    shared.raft.initialize(members).await.map_err(|error| BootstrapError::Initialize(Box::new(error)))?;
    let names: Vec<&str> = voters.keys().map(NodeId::as_str).collect();
    info!(cluster, voters = names.join(", "), "created new cluster");
    shared.bootstrap_status.send_replace("created a new cluster; waiting for a leader".to_owned());
    Ok(())
}

async fn join(shared: &SharedState, cluster: &str, node: &str) -> Result<(), BootstrapError> {
    // Hold the lock for the whole function, so that this cannot race with `elect`.
    let bound = shared.bound.lock().await;
    if let Some(bound) = bound.as_deref()
        && bound != cluster
    {
        let problem = BootstrapError::OtherCluster {
            bound: bound.to_owned(),
            node: node.to_owned(),
            cluster: cluster.to_owned(),
        };
        error!("{problem}");
        return Err(problem);
    }
    shared.cluster.send_replace(cluster.to_owned());
    debug!(cluster, peer_node_id = node, "discovered cluster");
    shared.bootstrap_status.send_replace(format!(
        "discovered cluster {cluster} through node `{node}`; waiting to receive the cluster state"
    ));
    Ok(())
}

/// Returns the addresses to probe, along with the node expected at each address, if known.
///
/// An initial voter probes every address, because it must not create a second cluster. Other nodes only probe a few
/// seeds and a few members of each cluster known through gossip, so that nodes starting at the same time do not all
/// connect to each other.
fn probe_targets<'a>(
    members: impl Iterator<Item = (&'a NodeId, &'a Arc<Member>)>,
    seeds: &[SocketAddr],
    is_initial_voter: bool,
) -> BTreeMap<SocketAddr, Option<&'a NodeId>> {
    let (max_seeds, max_members) = if is_initial_voter { (usize::MAX, usize::MAX) } else { (MAX_SEEDS, MAX_MEMBERS) };
    let mut members = members.collect::<Vec<_>>();
    let mut seeds = seeds.to_vec();
    // Shuffle to spread the load. The sort is stable, so it moves live members to the front without undoing the
    // shuffle.
    members.shuffle(&mut rand::rng());
    members.sort_by_key(|(_, member)| !member.alive);
    seeds.shuffle(&mut rand::rng());
    let mut addresses = BTreeMap::new();
    for seed in seeds.into_iter().take(max_seeds) {
        let node = members.iter().find(|(_, member)| member.address == seed).map(|(node, _)| *node);
        addresses.insert(seed, node);
    }
    // Apply the limit per cluster, so that a second cluster is detected even if it has very few members.
    let mut responded: BTreeMap<&str, usize> = BTreeMap::new();
    for (node, member) in &members {
        let responded = responded.entry(&member.cluster).or_default();
        if *responded < max_members {
            *responded += 1;
            addresses.entry(member.address).or_insert(Some(node));
        }
    }
    addresses
}

/// Sends `Hello` requests to other nodes and returns their responses.
async fn probe_nodes(shared: &SharedState) -> Vec<(SocketAddr, HelloResponse)> {
    let members = shared.peers.members();
    let me = &shared.node;
    let others = members.iter().filter(|(node, _)| *node != me);
    let addresses = probe_targets(others, &shared.seed_addresses(), shared.initial_voters.contains(me));
    let responded =
        addresses.into_iter().map(|(address, node)| async move { (address, hello(shared, address, node).await) });
    let mut responses = Vec::new();
    for (address, response) in join_all(responded).await {
        match response {
            // The seeds may include this node's own address.
            Ok(hello) if hello.raft_id == shared.me() => {}
            Ok(hello) if hello.node == shared.node.as_str() => {
                warn!(peer = %address, "another node is using this node's name; node names must be unique");
            }
            Ok(hello) => responses.push((address, hello)),
            Err(status) => debug!(peer = %address, error = status.message(), "failed to probe node"),
        }
    }
    responses
}

/// Sends a `Hello` request to identify the node at `address`.
///
/// Fails if the request times out or the node is configured with a different cluster name.
pub(crate) async fn hello(
    shared: &SharedState,
    address: SocketAddr,
    node: Option<&NodeId>,
) -> Result<HelloResponse, Status> {
    let request = HelloRequest { cluster_name: shared.cluster_name.clone(), node: shared.node.to_string() };
    let mut client = shared.peers.placement(address, node);
    response_within(shared.timing.probe_interval.max(shared.timing.election_min), client.hello(request)).await
}

#[cfg(test)]
mod tests {
    use outpost_cluster::Members;

    use super::*;

    #[test]
    fn only_initial_voters_probe_all_nodes_and_every_cluster_is_probed() {
        let address = |number| SocketAddr::from(([127, 0, 0, 1], number));
        let member = |number: u16| {
            let cluster = if number == 70 { "another" } else { "ours" }.to_owned();
            let member = Member { alive: number > 50, cluster, ..Member::new(1, address(number)) };
            (NodeId::parse(&format!("n{number}")).unwrap(), Arc::new(member))
        };
        let members: Members = (1..=100).map(member).collect();
        let seeds: Vec<_> = (91..=110).map(address).collect();
        assert_eq!(probe_targets(members.iter(), &seeds, true).len(), 110);
        let responded = probe_targets(members.iter(), &seeds, false);
        assert!((MAX_SEEDS..=MAX_SEEDS + MAX_MEMBERS + 1).contains(&responded.len()), "{responded:?}");
        assert!(responded.contains_key(&address(70)) && responded.keys().all(|it| it.port() > 50), "{responded:?}");
    }
}
