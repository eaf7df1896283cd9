//! Brings a node into a cluster. The node has a cluster already, finds one, or begins one with others.
//!
//! ```text
//! the log is bound to a cluster ───────────────────────────▶ goes on with it
//! has no seeds ────────────────────────────────────────────▶ founds one, alone
//! has seeds ────── asks them (Hello) ─ one has a cluster ──▶ joins it
//!                    │ none has, and this node is an initial voter
//!                    ▼
//!   all initial voters seen, empty, with equal lists ─ the lowest name asks each for its promise (Elect) ─ all agree ─▶ begins
//! ```
//!
//! A promise is given once and kept on disk. It is for one set of names and ids, and for one cluster. So of two sets that
//! share a node, only one can begin a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{FutureExt as _, future::join_all};
use openraft::errors::{Fatal, InitializeError, RaftError};
use outpost_proto::{
    cluster::v1::{ElectRequest, HelloRequest, HelloResponse, Voter},
    id::{NodeId, RaftId},
};
use rand::seq::SliceRandom as _;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::{error, info, warn};

use super::{
    peers::response_within,
    shared::SharedState,
    store::{Promise, StoreError},
    types::{Peer, Types},
};
use crate::membership::Member;

/// The most seeds that a node asks at once, unless it is an initial voter.
const SEEDS: usize = 8;
/// The most members of one cluster that such a node asks at once.
const MEMBERS: usize = 2;

/// The reasons why a node has no cluster yet.
#[derive(Debug, thiserror::Error)]
enum BootstrapError {
    #[error("the nodes that this one was told of belong to different clusters: {}", .0.join(", "))]
    SeveralClusters(Vec<String>),
    #[error(
        "waiting for a cluster to join: {asked} nodes have answered, none has one; this node is not one of \
         cluster.initial_voters, and so does not begin one"
    )]
    NotAnInitialVoter { asked: usize },
    #[error("node `{node}` was told to begin with {theirs}; the lists have to be the same")]
    OtherInitialVoters { node: NodeId, theirs: String },
    #[error("two nodes are called `{0}`")]
    DuplicateName(NodeId),
    #[error("waiting for the other nodes that the cluster begins with: {}", .0.join(", "))]
    MissingVoters(Vec<String>),
    #[error("all nodes that the cluster begins with are here; waiting for `{0}` to begin")]
    NotFirst(NodeId),
    #[error(
        "this node has given its word for other members than those that are here; delete its data directory to take that \
         back"
    )]
    OtherPromise,
    #[error("node `{node}`: {}", .status.message())]
    Unreachable { node: NodeId, status: Status },
    #[error("node `{node}` does not agree: {reason}")]
    Refused { node: NodeId, reason: String },
    #[error(
        "this node's data directory belongs to cluster {bound}, but node `{node}` to {cluster}; delete the directory so \
         that it joins as a new node"
    )]
    OtherCluster { bound: String, node: String, cluster: String },
    #[error("can't begin a cluster: {0}")]
    Initialize(Box<RaftError<Types, InitializeError<Types>>>),
    #[error(transparent)]
    Stopped(Box<Fatal<Types>>),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Returns the digest that identifies a set of members.
pub(crate) fn digest(voters: &BTreeMap<NodeId, RaftId>) -> String {
    let mut digest = Sha256::new();
    for (node, raft_id) in voters {
        digest.update(format!("{node}={raft_id:x}\n"));
    }
    data_encoding::HEXLOWER.encode(&digest.finalize())
}

impl SharedState {
    /// Returns the cluster that this node belongs to, and that others may join; empty while that is not certain.
    pub(crate) fn founded(&self) -> String {
        if self.doubtful.load(Ordering::Relaxed) {
            return String::new();
        }
        let state = self.states.borrow().cluster.clone();
        if !state.is_empty() {
            return state;
        }
        let leads = self.leadership.borrow().leader.is_some();
        if leads { self.cluster.borrow().clone() } else { String::new() }
    }

    /// Gives this node's promise, and returns the promise that holds. If both are the same, messages of the cluster are
    /// accepted.
    pub(crate) async fn elect(&self, word: Promise) -> Result<Promise, StoreError> {
        // The lock is held throughout: joining another cluster and giving a promise exclude each other.
        let mut bound = self.bound.lock().await;
        let cluster = self.cluster.borrow().clone();
        if !cluster.is_empty() && cluster != word.cluster {
            return Ok(Promise { set: String::new(), cluster });
        }
        let holds = self.store.elect(word.clone()).await?;
        if holds == word {
            *bound = Some(word.cluster.clone());
            self.cluster.send_replace(word.cluster);
        }
        Ok(holds)
    }
}

/// Looks for a cluster until there is one.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut told = Instant::now();
    let mut last = String::new();
    // Nodes that start together find each other within moments.
    let mut pause = shared.timing.ask / 50;
    while let Err(error) = attempt(&shared).await {
        let waits = error.to_string();
        if last != waits || told.elapsed() >= shared.timing.ask * 10 {
            info!(status = waits, "no cluster yet");
            told = Instant::now();
            last = waits.clone();
        }
        shared.search.send_replace(waits);
        sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        pause = (pause * 3 / 2).min(shared.timing.ask);
    }
}

/// Makes one attempt. The error says what this node still waits for.
async fn attempt(shared: &SharedState) -> Result<(), BootstrapError> {
    let started = shared.raft.is_initialized().await.map_err(|error| BootstrapError::Stopped(Box::new(error)))?;
    if started {
        shared.search.send_replace("waiting for a leader".to_owned());
        return Ok(());
    }
    let me = &shared.node;
    let alone = shared.initial_voters.is_empty() || shared.initial_voters == [me.clone()];
    if alone && shared.seeds.is_none() {
        return begin(shared, BTreeMap::from([(me.clone(), shared.me())]), &BTreeMap::new()).await;
    }

    let responses = ask_around(shared).await;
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
        return Err(BootstrapError::NotAnInitialVoter { asked: responses.len() });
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
            let theirs = if theirs.is_empty() { "nobody".to_owned() } else { theirs.join(", ") };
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
    match voters.first() {
        Some(first) if first == me => begin(shared, found, &addresses).await,
        Some(first) => Err(BootstrapError::NotFirst(first.clone())),
        None => Ok(()),
    }
}

/// Begins a cluster with these members, after each has given its promise.
async fn begin(
    shared: &SharedState,
    voters: BTreeMap<NodeId, RaftId>,
    addresses: &BTreeMap<NodeId, SocketAddr>,
) -> Result<(), BootstrapError> {
    let set = digest(&voters);
    let given = shared.store.elected().await?;
    // A promise that was given names the cluster, so a crash in between changes nothing.
    let cluster = given.map_or_else(|| format!("{:032x}", rand::random::<u128>()), |word| word.cluster);
    let word = Promise { set, cluster: cluster.clone() };
    let holds = shared.elect(word.clone()).await?;
    if holds != word {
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
    let members: BTreeMap<RaftId, Peer> = voters.iter().map(|(node, id)| (*id, Peer::new(node))).collect();
    // Raft dials the addresses that gossip knows. Without them, the first election would be in vain.
    let mut gossip = shared.peers.watch();
    let all_known = gossip.wait_for(|known| addresses.keys().all(|node| known.contains_key(node))).map(drop);
    let _ = timeout(shared.timing.election_min, all_known).await;
    shared.raft.initialize(members).await.map_err(|error| BootstrapError::Initialize(Box::new(error)))?;
    let names: Vec<&str> = voters.keys().map(NodeId::as_str).collect();
    info!(cluster, voters = names.join(", "), "began a cluster");
    shared.search.send_replace("began a cluster; waiting for a leader".to_owned());
    Ok(())
}

async fn join(shared: &SharedState, cluster: &str, node: &str) -> Result<(), BootstrapError> {
    // The lock is held throughout: see `elect`.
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
    info!(cluster, peer_node_id = node, "found a cluster");
    shared.search.send_replace(format!("found cluster {cluster} at node `{node}`; waiting for its state"));
    Ok(())
}

/// Returns the addresses to say hello to, each with the node that should be there.
///
/// An initial voter asks everybody, since it must not begin a second cluster. Other nodes ask a few seeds, and a few members
/// of each cluster that gossip knows. Otherwise nodes that start together would each connect to all others.
fn addressees<'a>(
    members: impl Iterator<Item = (&'a NodeId, &'a Arc<Member>)>,
    seeds: &[SocketAddr],
    is_initial_voter: bool,
) -> BTreeMap<SocketAddr, Option<&'a NodeId>> {
    let (max_seeds, max_members) = if is_initial_voter { (usize::MAX, usize::MAX) } else { (SEEDS, MEMBERS) };
    let mut members = members.collect::<Vec<_>>();
    let mut seeds = seeds.to_vec();
    members.shuffle(&mut rand::rng());
    members.sort_by_key(|(_, member)| !member.alive);
    seeds.shuffle(&mut rand::rng());
    let mut addresses = BTreeMap::new();
    for seed in seeds.into_iter().take(max_seeds) {
        let node = members.iter().find(|(_, member)| member.address == seed).map(|(node, _)| *node);
        addresses.insert(seed, node);
    }
    let mut asked: BTreeMap<&str, usize> = BTreeMap::new();
    for (node, member) in &members {
        let asked = asked.entry(&member.cluster).or_default();
        if *asked < max_members {
            *asked += 1;
            addresses.entry(member.address).or_insert(Some(node));
        }
    }
    addresses
}

/// Says hello to other nodes, and returns their answers.
async fn ask_around(shared: &SharedState) -> Vec<(SocketAddr, HelloResponse)> {
    let members = shared.peers.members();
    let me = &shared.node;
    let others = members.iter().filter(|(node, _)| *node != me);
    let addresses = addressees(others, &shared.seed_addresses(), shared.initial_voters.contains(me));
    let asked =
        addresses.into_iter().map(|(address, node)| async move { (address, hello(shared, address, node).await) });
    let mut responses = Vec::new();
    for (address, response) in join_all(asked).await {
        match response {
            Ok(hello) if hello.raft_id == shared.me() => {}
            Ok(hello) if hello.node == shared.node.as_str() => {
                warn!(peer = %address, "another node has this node's name");
            }
            Ok(hello) => responses.push((address, hello)),
            Err(status) => tracing::debug!(peer = %address, error = status.message(), "no answer"),
        }
    }
    responses
}

/// Asks the node at an address who it is. Fails if nobody answers in time, or if the node's cluster has another name.
pub(crate) async fn hello(
    shared: &SharedState,
    address: SocketAddr,
    node: Option<&NodeId>,
) -> Result<HelloResponse, Status> {
    let request = HelloRequest { cluster_name: shared.cluster_name.clone(), node: shared.node.to_string() };
    let mut client = shared.peers.placement(address, node);
    response_within(shared.timing.ask.max(shared.timing.election_min), client.hello(request)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Members;

    #[test]
    fn only_an_initial_voter_asks_everybody_and_each_cluster_is_asked() {
        let address = |number| SocketAddr::from(([127, 0, 0, 1], number));
        let member = |number: u16| {
            let cluster = if number == 70 { "another" } else { "ours" }.to_owned();
            let member = Member { alive: number > 50, cluster, ..Member::new(1, address(number)) };
            (NodeId::parse(&format!("n{number}")).unwrap(), Arc::new(member))
        };
        let members: Members = (1..=100).map(member).collect();
        let seeds: Vec<_> = (91..=110).map(address).collect();
        assert_eq!(addressees(members.iter(), &seeds, true).len(), 110);
        let asked = addressees(members.iter(), &seeds, false);
        assert!((SEEDS..=SEEDS + MEMBERS + 1).contains(&asked.len()), "{asked:?}");
        assert!(asked.contains_key(&address(70)) && asked.keys().all(|it| it.port() > 50), "{asked:?}");
    }
}
