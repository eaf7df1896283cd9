//! The placement log: the decisions of the cluster, agreed by a majority of its voters and known to every node.
//!
//! ```text
//!            propose                        ┌─ voters ─ Raft ──────────────────┐
//! any node ─────────▶ the leader, wherever ─┤ store: redb, one fsync an entry  ├─▶ State, in the same order
//!                                           └──────────────────────────────────┘     │ watch
//!                                                        every other node ◀──────────┘
//! bootstrap: finds or founds a cluster   autopilot: chooses voters, on the leader   lease_table: who was heard of, on the leader
//! ```
//!
//! A node is a voter, or it watches one. [`Log`] is the same on both: the newest state that the node knows, the leader, and
//! a way to propose changes.
//!
//! **Invariant:** Raft does not rely on gossip, names or addresses. Members are random numbers that are made with a data
//! directory and never used again. Gossip only says where to dial, and the node that answers checks that the message is for
//! it.
//!
//! **Invariant:** a cluster begins once. A node that has seeds, and is not one of the initial voters, never founds a
//! cluster, however long it waits.

pub(crate) mod autopilot;
pub(crate) mod bootstrap;
mod clocks;
pub(crate) mod follow;
pub(crate) mod lease_table;
pub(crate) mod lost_log;
pub(crate) mod network;
pub(crate) mod peers;
mod recent;
mod requests;
#[cfg(feature = "simulation")]
pub(crate) mod runtime;
pub(crate) mod service;
pub(crate) mod store;

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use openraft::{
    Config, Raft, ServerState, SnapshotPolicy,
    error::{ClientWriteError, RaftError},
};
use outpost_proto::{
    cluster::v1 as wire,
    id::{Incarnation, NodeId, RaftId},
};
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use wire::{consensus_server::ConsensusServer, placement_server::PlacementServer};

use crate::{
    machine::{ClusterClock, Opaque, disk},
    membership::{Identity, Members},
    placement::{AssignmentChange, Command, Outcome, Proposal, Registration, State},
    security::{Datagrams, NodeTls},
};
use lease_table::Leases;
pub(crate) use lost_log::Lost;
use network::Network;
use peers::Peers;
use recent::Recent;
use store::{Answer, Machine, Owner, Request, Store, StoreError, Types};

/// The largest proposal, in bytes of JSON.
pub(crate) const MAX_PROPOSAL: usize = 1 << 20;

/// The options of a log.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) identity: Identity,
    pub(crate) node: NodeId,
    /// The name of the cluster. Nodes join only clusters of the same name.
    pub(crate) cluster_name: String,
    /// The directory of the log; without one, the log is in memory.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) members: watch::Receiver<Arc<Members>>,
    pub(crate) trust: NodeTls,
    /// The addresses at which this node looks for others; `None` if it was given none.
    pub(crate) seeds: Option<watch::Receiver<Vec<SocketAddr>>>,
    /// The nodes that a new cluster begins with.
    pub(crate) initial_voters: Vec<NodeId>,
    /// The most nodes that vote: 1, 3 or 5.
    pub(crate) max_voters: u32,
    /// The count of encrypted gossip, which knows whether nodes' clocks differ; `None` for plain gossip.
    pub(crate) datagrams: Option<Arc<Datagrams>>,
    /// The clock that the log compares with those of other nodes.
    pub(crate) clock: ClusterClock,
    pub(crate) timing: Timing,
}

/// The intervals and time limits of a log.
#[derive(Debug, Clone)]
pub(crate) struct Timing {
    /// The interval of the leader's heartbeats.
    pub(crate) heartbeat: Duration,
    /// The shortest time that a voter waits for a leader before it stands for election.
    pub(crate) election_min: Duration,
    /// The longest time that a voter waits for a leader before it stands for election. For as long, a voter that has heard
    /// from a leader votes for nobody else.
    pub(crate) election_max: Duration,
    /// The time after a node's last request to the leader in which nobody takes over its modules.
    pub(crate) lease: Duration,
    /// The time for which [`Log::propose`] tries.
    pub(crate) propose: Duration,
    /// The interval at which the leader checks the voters.
    pub(crate) autopilot: Duration,
    /// The time that a node must have been ready before it may vote.
    pub(crate) settled: Duration,
    /// The time that a voter must have been gone before it is replaced.
    pub(crate) dead_after: Duration,
    /// The number of entries after which there is a new snapshot.
    pub(crate) snapshot_every: u64,
    /// The interval at which a node that looks for a cluster asks, and at which a watched node gives a sign of life.
    pub(crate) ask: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(750),
            election_max: Duration::from_millis(1500),
            lease: Duration::from_secs(8),
            propose: Duration::from_secs(10),
            autopilot: Duration::from_secs(5),
            settled: Duration::from_secs(10),
            dead_after: Duration::from_secs(60),
            snapshot_every: 1000,
            ask: Duration::from_secs(1),
        }
    }
}

/// The reasons why a log can't be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("`cluster.initial_voters` names {0} nodes; it must name 1, 3 or 5 different ones, or none")]
    InitialVoters(usize),
    #[error("`cluster.max_voters` is {0}; it must be 1, 3 or 5")]
    MaxVoters(u32),
    #[error("can't start the placement log: {0}")]
    Raft(String),
}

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

/// The role of a node in the consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Voter,
    /// The node catches up, to vote soon; or it has just ceased to vote.
    Learner,
    Watcher,
}

/// The leader and the voters, as this node knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    /// `None` during an election, and when the leader has no majority.
    pub(crate) leader: Option<(RaftId, NodeId)>,
    /// This node leads, a majority has confirmed that lately, and this node has applied all that was decided before its
    /// term.
    pub(crate) is_me: bool,
    pub(crate) role: Role,
    /// The voters, as far as this node knows. While they change, these are the old and the new ones.
    pub(crate) voters: BTreeMap<RaftId, NodeId>,
    /// A change of the voters is under way, and may need this node to end.
    pub(crate) is_in_change: bool,
    /// This node knows this from its own membership, and not from watching another node.
    own: bool,
}

impl Leadership {
    pub(crate) fn nobody() -> Self {
        let voters = BTreeMap::new();
        Self { term: 0, leader: None, is_me: false, role: Role::Watcher, voters, is_in_change: false, own: false }
    }

    /// Returns the voters that do not run, in the order of their names.
    fn missing_voters(&self, members: &Members) -> Vec<&str> {
        let runs =
            |raft_id: RaftId, node: &NodeId| members.get(node).is_some_and(|it| it.alive && it.raft_id == raft_id);
        let missing = self.voters.iter().filter(|(raft_id, node)| !runs(**raft_id, node));
        let mut missing: Vec<&str> = missing.map(|(_, node)| node.as_str()).collect();
        missing.sort_unstable();
        missing
    }

    /// Names the voters that are missing for a majority, and says what to do. Returns `None` if a majority runs.
    pub(crate) fn missing_majority(&self, members: &Members) -> Option<String> {
        let missing = self.missing_voters(members);
        let all = self.voters.len();
        let lacking = (all / 2 + 1).saturating_sub(all - missing.len());
        (lacking > 0 && all > 0).then(|| {
            format!(
                "the cluster waits for a majority of its voters; missing: {}. Start at least {lacking} of these with its \
                 data directory, or mend the network. To have fewer nodes, stop them while the others run. If their data is \
                 gone for good, see \"A lost majority\" in docs/cluster.md",
                missing.join(", ")
            )
        })
    }

    pub(crate) fn to_wire(&self, peers: &Peers) -> wire::Leader {
        let voters = self.voters.iter();
        let voters = voters.map(|(raft_id, node)| wire::Voter { node: node.to_string(), raft_id: *raft_id }).collect();
        let (raft_id, node) = match &self.leader {
            Some((raft_id, node)) => (*raft_id, node.to_string()),
            None => (0, String::new()),
        };
        let address = peers.find(raft_id, None).map_or_else(String::new, |(_, member)| member.address.to_string());
        wire::Leader { raft_id, node, address, term: self.term, voters }
    }
}

/// The leader and the voters, as another node has reported them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heard {
    term: u64,
    leader: Option<(RaftId, NodeId)>,
    voters: BTreeMap<RaftId, NodeId>,
}

impl Heard {
    pub(crate) fn from_wire(leader: wire::Leader) -> Self {
        let voter = |voter: wire::Voter| Some((voter.raft_id, NodeId::parse(&voter.node).ok()?));
        let voters = leader.voters.into_iter().filter_map(voter).collect();
        let node = NodeId::parse(&leader.node).ok();
        Self { term: leader.term, leader: node.map(|node| (leader.raft_id, node)), voters }
    }
}

/// The answer to a request for a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Renewed {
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

/// The log as this node knows it. Cheap to clone. End the log with [`Log::shutdown`]: a log that is only dropped stops
/// answering, but keeps its file for as long as another node keeps a connection.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    inner: Opaque<Inner>,
}

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    tasks: AsyncMutex<JoinSet<()>>,
    /// The number of changes that this node has proposed and that were made, for each of [`AssignmentChange::KINDS`].
    changed: [AtomicU64; AssignmentChange::KINDS.len()],
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

/// The state that the log's tasks and services share.
pub(crate) struct Shared {
    identity: Identity,
    node: NodeId,
    cluster_name: String,
    initial_voters: Vec<NodeId>,
    seeds: Option<watch::Receiver<Vec<SocketAddr>>>,
    max_voters: u32,
    datagrams: Option<Arc<Datagrams>>,
    clock: ClusterClock,
    /// The reason why the clock is not trusted, as a text for people.
    clock_problem: watch::Sender<Option<String>>,
    timing: Timing,
    store: Store,
    /// The cluster that the store is bound to.
    bound: AsyncMutex<Option<String>>,
    peers: Arc<Peers>,
    network: Network,
    raft: Opaque<Raft<Types>>,
    /// The id of the cluster, as messages name it; empty before it is known.
    cluster: watch::Sender<String>,
    recent: Arc<Recent>,
    states: watch::Sender<Arc<State>>,
    leadership: watch::Sender<Leadership>,
    /// The leader and the voters, as a watched node has reported them; `None` while this node knows by itself.
    heard: watch::Sender<Option<Heard>>,
    /// The index that the leader has applied, as it last reported. Sent anew with each answer.
    decided: watch::Sender<u64>,
    /// The last term whose leader this node knew by itself. Reports of earlier terms are out of date.
    own_term: AtomicU64,
    /// The progress of the search for a cluster, as a text for people.
    search: watch::Sender<String>,
    /// The last step of the autopilot, as a text for people.
    autopilot: watch::Sender<String>,
    /// Each write holds this lock for reading. A leader that hands over takes it, so that the log stands still.
    writes: tokio::sync::RwLock<()>,
    /// The report on the log's loss, if the log is gone for good.
    lost: watch::Sender<Option<Lost>>,
    /// The log may be gone for good.
    doubtful: AtomicBool,
    leases: Mutex<Leases>,
    /// The time at which this node last began to ask a majority whether it leads, and the majority agreed.
    confirmed: AsyncMutex<Option<Instant>>,
    stop: CancellationToken,
    ended: watch::Sender<Option<String>>,
}

debug_fields!(Shared { node });

impl Log {
    /// Warns in this node's own log if an entry has lost the state of a module.
    pub(crate) fn tell_loss(&self, index: u64) {
        let state = Arc::clone(&self.state().borrow());
        let mut losses: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (module, assignment) in &state.assignments {
            if let Some(lost) = assignment.lost.as_ref().filter(|lost| lost.index == index) {
                losses.entry(&lost.text).or_default().push(module.as_str());
            }
        }
        for (text, modules) in losses {
            tracing::warn!(module = %outpost_proto::shard::abbreviate(modules), "{text}");
        }
    }

    /// Opens the log of this node, and begins to look for a cluster, or founds one. Returns before there is a cluster: see
    /// [`Log::status`].
    ///
    /// Other nodes must reach [`Log::services`] at the address that gossip has of this node, or none can join.
    ///
    /// # Errors
    /// Returns a [`LogError`] if the data directory can't be used, or if the options make no sense.
    pub(crate) async fn open(options: Options) -> Result<Self, LogError> {
        let Options {
            identity,
            node,
            cluster_name,
            data_dir,
            members,
            trust,
            seeds,
            mut initial_voters,
            max_voters,
            datagrams,
            clock,
            timing,
        } = options;
        let named = initial_voters.len();
        initial_voters.sort();
        initial_voters.dedup();
        if initial_voters.len() != named || ![0, 1, 3, 5].contains(&named) {
            return Err(LogError::InitialVoters(named));
        }
        if ![1, 3, 5].contains(&max_voters) {
            return Err(LogError::MaxVoters(max_voters));
        }

        let owner = Owner { raft_id: identity.raft_id, marker: identity.marker.clone() };
        let states = watch::Sender::new(Arc::new(State::default()));
        let recent = Arc::new(Recent::default());
        let opening = {
            let (states, recent) = (states.clone(), recent.clone());
            disk::blocking(move || -> Result<_, StoreError> {
                let store = Store::open(data_dir.as_deref(), &owner)?;
                let bound = store.cluster()?;
                let machine = Machine::load(store.clone(), states, recent)?;
                Ok((store, bound, machine))
            })
        };
        let (store, bound, machine) = opening.await.map_err(|error| LogError::Raft(error.to_string()))??;
        let cluster = watch::Sender::new(bound.clone().unwrap_or_default());

        let peers = Arc::new(Peers::new(members, timing.election_min.min(Duration::from_secs(2)), trust));
        let me = identity.raft_id;
        let network = Network { peers: peers.clone(), me, cluster: cluster.subscribe(), pause: timing.heartbeat };
        let config = raft_config(&cluster_name, &timing).map_err(|error| LogError::Raft(error.to_string()))?;
        let raft = Raft::new(me, config, network.clone(), store.clone(), machine).await;
        let raft = raft.map_err(|error| LogError::Raft(error.to_string()))?;

        let shared = Arc::new(Shared {
            leases: Mutex::new(Leases::new(timing.lease)),
            bound: AsyncMutex::new(bound),
            leadership: watch::Sender::new(Leadership::nobody()),
            heard: watch::Sender::new(None),
            decided: watch::Sender::new(0),
            own_term: AtomicU64::new(0),
            search: watch::Sender::new("looking for a cluster".to_owned()),
            autopilot: watch::Sender::default(),
            writes: tokio::sync::RwLock::default(),
            lost: watch::Sender::default(),
            doubtful: AtomicBool::new(false),
            confirmed: AsyncMutex::new(None),
            stop: CancellationToken::new(),
            ended: watch::Sender::new(None),
            identity,
            node,
            cluster_name,
            initial_voters,
            seeds,
            max_voters,
            datagrams,
            clock,
            clock_problem: watch::Sender::default(),
            timing,
            store,
            peers,
            network,
            raft: Opaque::new(raft),
            cluster,
            recent,
            states,
        });
        let mut tasks = JoinSet::new();
        let stop = &shared.stop;
        tasks.spawn(until(stop.clone(), lead(shared.clone())).boxed());
        tasks.spawn(until(stop.clone(), bootstrap::run(shared.clone())).boxed());
        tasks.spawn(until(stop.clone(), follow::run(shared.clone())).boxed());
        tasks.spawn(until(stop.clone(), autopilot::run(shared.clone())).boxed());
        tasks.spawn(until(stop.clone(), lost_log::run(shared.clone())).boxed());
        tasks.spawn(until(stop.clone(), clocks::run(shared.clone())).boxed());
        let (tasks, changed) = (AsyncMutex::new(tasks), Default::default());
        Ok(Self { inner: Opaque::new(Inner { shared, tasks, changed }) })
    }

    /// Returns the two services that other nodes call, for the cluster listener.
    pub(crate) fn services(&self) -> (ConsensusServer<network::Members>, PlacementServer<service::Service>) {
        let shared = &self.inner.shared;
        let consensus = ConsensusServer::new(network::Members { shared: shared.clone() })
            .max_decoding_message_size(peers::MAX_SIZE)
            .max_encoding_message_size(peers::MAX_SIZE);
        let placement = PlacementServer::new(service::Service { shared: shared.clone() })
            .max_decoding_message_size(peers::MAX_SIZE)
            .max_encoding_message_size(peers::MAX_SIZE);
        (consensus, placement)
    }

    /// Returns the connection to another node's control threads.
    pub(crate) fn channel(&self, address: std::net::SocketAddr, node: &NodeId) -> tonic::transport::Channel {
        self.inner.shared.peers.channel(address, Some(node))
    }

    /// Returns the newest state that this node knows. The state only becomes newer, but may lag behind the leader's.
    pub(crate) fn state(&self) -> watch::Receiver<Arc<State>> {
        self.inner.shared.states.subscribe()
    }

    /// Returns the leader and the voters, as this node knows them.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.shared.leadership.subscribe()
    }

    /// Returns the report on the log's loss, if the log is gone for good. Then nobody will ever lead again, and this node
    /// has to start anew.
    pub(crate) fn lost(&self) -> watch::Receiver<Option<Lost>> {
        self.inner.shared.lost.subscribe()
    }

    /// Returns the clock for all that acts on a time.
    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.inner.shared.clock
    }

    /// Returns the reason why this node's clock is not trusted, if other nodes have another time.
    pub(crate) fn clock_problem(&self) -> watch::Receiver<Option<String>> {
        self.inner.shared.clock_problem.subscribe()
    }

    /// Returns the id of the cluster, for messages and for gossip. It is empty until this node has found a cluster, or has
    /// agreed to be one of the first members of one.
    pub(crate) fn cluster(&self) -> watch::Receiver<String> {
        self.inner.shared.cluster.subscribe()
    }

    /// Returns what this node does in the consensus, or what it waits for: one line for people.
    pub(crate) fn status(&self) -> String {
        self.inner.shared.status()
    }

    /// Proposes a change to the leader, wherever that is. Returns the outcome once this node's own [`Log::state`] has the
    /// change. Tries for `timing.propose`.
    ///
    /// If an answer is lost, the change is proposed again, and so may be in the log twice. The second entry changes
    /// nothing: each change of an assignment or of the spec names the version that it replaces, and registering or leaving
    /// twice is the same as once. But the caller gets the outcome of the second entry. So `CommandRejected::AssignmentChanged` or
    /// `SpecChanged` may mean that the caller's own first attempt was applied. A caller that is refused has to look at the
    /// state again before it decides anything. That does not hold for an operator's request, which has an id: its caller
    /// gets the outcome of the entry that was applied.
    ///
    /// # Errors
    /// Returns a [`ProposeError`]. Only `NoLeader`, `LostLead` and `TooLarge` say that nothing was changed.
    ///
    /// # Cancel safety
    /// The change may be made although nobody waits for it any more.
    pub(crate) async fn propose(&self, proposal: Proposal) -> Result<Outcome, ProposeError> {
        let kinds = kinds(&proposal);
        let proposed = self.inner.shared.propose(proposal).await;
        self.count(&kinds, &proposed);
        proposed
    }

    fn count(&self, kinds: &[usize], proposed: &Result<Outcome, ProposeError>) {
        for kind in kinds.iter().filter(|_| matches!(proposed, Ok(Ok(_)))) {
            self.inner.changed[*kind].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns how many changes this node has proposed that were made, for each of [`AssignmentChange::KINDS`].
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.inner.changed.iter().map(|changed| changed.load(Ordering::Relaxed));
        AssignmentChange::KINDS.into_iter().zip(counts)
    }

    /// Proposes a change as the leader of one term. The change is applied in this term, or never. Does not wait for an
    /// election and does not forward the change. Waits for `timing.propose` at the most.
    ///
    /// # Errors
    /// Returns a [`ProposeError`]: `LostLead` if this node does not lead in this term.
    ///
    /// # Cancel safety
    /// The change may be made although nobody waits for it any more.
    pub(crate) async fn propose_in_term(&self, term: u64, proposal: Proposal) -> Result<Outcome, ProposeError> {
        let shared = &self.inner.shared;
        let (current, is_me) = {
            let leadership = shared.leadership.borrow();
            (leadership.term, leadership.is_me)
        };
        if !is_me || current != term {
            return Err(ProposeError::LostLead);
        }
        let (waited, kinds) = (shared.timing.propose, kinds(&proposal));
        let proposed = match shared.write(Request { proposal: Some(proposal), term: Some(term) }, waited).await {
            Written::Applied(_, outcome) => Ok(outcome),
            Written::NotLeader(_) => Err(ProposeError::LostLead),
            Written::Unknown(last) => Err(ProposeError::Unknown { waited, last }),
            Written::Ended(reason) => Err(ProposeError::Ended(reason)),
        };
        self.count(&kinds, &proposed);
        proposed
    }

    /// Asks the leader, which may be this node, for a lease. `applied` is the index that this node has applied. Makes one
    /// attempt, which takes no longer than half a lease.
    ///
    /// A grant counts from the time of this call, and only once this node has applied the index in the grant.
    ///
    /// # Errors
    /// Returns a [`RenewError`] if no leader answers.
    ///
    /// # Cancel safety
    /// Safe: a grant that is lost only makes others wait for longer.
    pub(crate) async fn renew(&self, applied: u64) -> Result<Renewed, RenewError> {
        self.inner.shared.renew(applied).await
    }

    /// Returns the leases that this node has granted as the leader. Do not hold the lock across an await.
    pub(crate) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.inner.shared.leases()
    }

    /// Ends the log's tasks and closes its file. The node takes no part in the consensus any more.
    ///
    /// # Cancel safety
    /// Tasks that have ended stay ended. Another call ends the rest.
    pub(crate) async fn shutdown(&self) {
        let shared = &self.inner.shared;
        shared.stop.cancel();
        let mut tasks = self.inner.tasks.lock().await;
        while tasks.join_next().await.is_some() {}
        if let Err(error) = shared.raft.shutdown().await {
            warn!(%error, "the placement log did not end well");
        }
        shared.store.close().await;
    }

    /// Waits until the log fails, and returns the reason. The process has to end then: a disk that failed once is not tried
    /// again. Never returns after [`Log::shutdown`].
    pub(crate) async fn ended(&self) -> String {
        let mut ended = self.inner.shared.ended.subscribe();
        match ended.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }
}

/// Returns the kind of the proposed change, if it is one of an assignment.
fn kinds(proposal: &Proposal) -> Vec<usize> {
    let kind = |command: &Command| match command {
        Command::Assignment { change, .. } => Some(change.kind()),
        _ => None,
    };
    proposal.command.members().iter().filter_map(kind).collect()
}

/// Runs a task for as long as the log does.
async fn until(stop: CancellationToken, task: impl Future<Output = ()>) {
    stop.run_until_cancelled(task).await;
}

fn raft_config(cluster: &str, timing: &Timing) -> Result<Arc<Config>, openraft::ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: cluster.to_owned(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        install_snapshot_timeout: millis(timing.election_max.max(Duration::from_secs(5))),
        max_payload_entries: 256,
        // A member that lacks more entries than are kept gets a snapshot.
        replication_lag_threshold: timing.snapshot_every.saturating_mul(2),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.snapshot_every),
        max_in_snapshot_log_to_keep: timing.snapshot_every,
        purge_batch_size: 64,
        snapshot_max_chunk_size: 1 << 20,
        ..Config::default()
    };
    Ok(Arc::new(config.validate()?))
}

/// The result of an attempt to write an entry.
pub(crate) enum Written {
    Applied(u64, Outcome),
    /// The entry is not in the log. The node that is named here may lead.
    NotLeader(Option<(RaftId, NodeId)>),
    Unknown(String),
    Ended(String),
}

impl Shared {
    pub(crate) fn me(&self) -> RaftId {
        self.identity.raft_id
    }

    pub(crate) fn node(&self) -> &NodeId {
        &self.node
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Binds the store to a cluster before the first message of its members is accepted.
    pub(crate) async fn bound(&self, cluster: &str) -> Result<(), StoreError> {
        let mut bound = self.bound.lock().await;
        if bound.as_deref() != Some(cluster) {
            self.store.bind(cluster).await?;
            *bound = Some(cluster.to_owned());
        }
        Ok(())
    }

    fn status(&self) -> String {
        if let Some(reason) = &*self.ended.borrow() {
            return format!("the placement log has ended: {reason}");
        }
        if let Some(difference) = self.datagrams.as_ref().and_then(|datagrams| datagrams.clock_difference())
            && self.leadership.borrow().leader.is_none()
        {
            return difference.to_string();
        }
        let leadership = self.leadership.borrow().clone();
        if let Some(missing) = leadership.missing_majority(&self.peers.members()).filter(|_| !leadership.is_me) {
            return missing;
        }
        if self.cluster.borrow().is_empty() || self.states.borrow().cluster.is_empty() {
            return self.search.borrow().clone();
        }
        let missing = leadership.missing_voters(&self.peers.members()).join(", ");
        if leadership.leader.is_none() && !missing.is_empty() {
            return format!(
                "no leader is elected; missing: {missing}. If that lasts, start these nodes with their data directories: \
                 after a stop of one node at a time, the last one has the only vote"
            );
        }
        let Leadership { leader, role, voters, term, .. } = leadership;
        let role = match role {
            Role::Leader => "leads",
            Role::Voter => "votes",
            Role::Learner => "learns, to vote soon",
            Role::Watcher => "watches",
        };
        let voters: Vec<&str> = voters.values().map(NodeId::as_str).collect();
        let leader = leader.map_or_else(|| "nobody leads".to_owned(), |(_, node)| format!("{node} leads"));
        let autopilot = self.autopilot.borrow();
        let autopilot = if autopilot.is_empty() { String::new() } else { format!("; {}", *autopilot) };
        format!("{role}; {leader} in term {term}; voters: {}{autopilot}", voters.join(", "))
    }

    /// Returns the leader and the voters, by this node's own membership or by another node's report. `leads_for` is the
    /// time for which this node has led, and `proven` the term in which it has shown that it can write.
    fn observe(&self, leads_for: Duration, proven: Option<u64>) -> Leadership {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let name = |raft_id: RaftId| {
            let named = membership.get_node(&raft_id).and_then(store::Peer::node);
            named.or_else(|| self.peers.find(raft_id, None).map(|(node, _)| node))
        };
        let voters: BTreeMap<RaftId, NodeId> =
            membership.voter_ids().filter_map(|raft_id| Some((raft_id, name(raft_id)?))).collect();
        let votes = membership.voter_ids().any(|raft_id| raft_id == self.me());
        let leads = metrics.state == ServerState::Leader;
        let role = match (leads, votes, membership.get_node(&self.me()).is_some()) {
            (true, true, _) => Role::Leader,
            (_, true, _) => Role::Voter,
            (_, _, true) => Role::Learner,
            (_, _, false) => Role::Watcher,
        };
        let changes =
            membership.get_joint_config().len() > 1 || metrics.last_applied < *metrics.membership_config.log_id();
        // A leader that gives its own vote away still has to send that entry.
        let is_in_change = changes && (leads || votes);
        // A leader that no majority answers may have been replaced without its knowledge.
        let silence = metrics.millis_since_quorum_ack.map_or(leads_for, Duration::from_millis);
        let backed = !leads || voters.len() == 1 || silence <= self.timing.election_max * 2;
        if votes
            && backed
            && let Some((raft_id, node)) = metrics.current_leader.and_then(|id| Some((id, name(id)?)))
        {
            let term = metrics.current_term;
            let is_me = leads && raft_id == self.me() && proven == Some(term);
            return Leadership { term, leader: Some((raft_id, node)), is_me, role, voters, is_in_change, own: true };
        }
        let term = metrics.current_term;
        match &*self.heard.borrow() {
            Some(heard) => Leadership {
                term: heard.term,
                leader: heard.leader.clone().filter(|(raft_id, _)| *raft_id != self.me()),
                is_me: false,
                role,
                voters: heard.voters.clone(),
                is_in_change: is_in_change && (leads || heard.voters.contains_key(&self.me())),
                own: false,
            },
            None => Leadership { term, leader: None, is_me: false, role, voters, is_in_change, own: false },
        }
    }

    /// Adds an entry, if this node leads.
    pub(crate) async fn write(&self, request: Request, limit: Duration) -> Written {
        let Ok(_writing) = self.writes.try_read() else { return Written::NotLeader(None) };
        if let Some(Proposal { command: Command::Register(Registration { node, record, .. }), .. }) = &request.proposal
        {
            // This comes before anybody plans with the node: a node that has just joined does not count as silent.
            let incarnation = Incarnation { node: node.clone(), generation: record.generation };
            self.leases().joins(&incarnation, Instant::now());
        }
        match timeout(limit, self.raft.client_write(request)).await {
            Ok(Ok(written)) => match written.data {
                Answer::Applied(outcome) => Written::Applied(written.log_id.index, outcome),
                Answer::OtherTerm => Written::NotLeader(None),
                Answer::Nothing => Written::Unknown("the entry was none of ours".to_owned()),
            },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let node = forward.leader_node.as_ref().and_then(store::Peer::node);
                Written::NotLeader(forward.leader_id.zip(node))
            }
            Ok(Err(RaftError::APIError(error))) => Written::Unknown(error.to_string()),
            Ok(Err(RaftError::Fatal(error))) => Written::Ended(error.to_string()),
            Err(_) => Written::Unknown("no majority has confirmed it".to_owned()),
        }
    }

    /// Writes an entry as the leader of a term. Once this entry is applied, so is everything that was acknowledged before.
    ///
    /// An entry at the beginning of the term is not enough: a leader that restarts goes on leading in the same term, and
    /// does not know which of its last entries were acknowledged.
    async fn prove(&self, term: u64) -> bool {
        let founded = !self.states.borrow().cluster.is_empty();
        let found = || Proposal {
            at: self.clock.now(),
            by: self.node.to_string(),
            asked: None,
            command: Command::Found { cluster: self.cluster.borrow().clone() },
        };
        let request = Request { proposal: (!founded).then(found), term: Some(term) };
        let written = timeout(self.timing.election_max, self.raft.client_write(request)).await;
        matches!(written, Ok(Ok(written)) if written.data != Answer::OtherTerm)
    }
}

/// Tells this node's other tasks who leads, and lets a new leader show that it can write.
async fn lead(shared: Arc<Shared>) {
    let mut metrics = shared.raft.metrics();
    let mut heard = shared.heard.subscribe();
    let mut leads = None;
    let mut proven = None;
    loop {
        let (ended, term, state) = {
            let metrics = metrics.borrow_and_update();
            (metrics.running_state.as_ref().err().map(ToString::to_string), metrics.current_term, metrics.state)
        };
        if let Some(reason) = ended {
            if !shared.stop.is_cancelled() {
                error!(error = reason, "the placement log has ended");
                shared.ended.send_replace(Some(reason));
            }
            return;
        }
        heard.borrow_and_update();
        let now = Instant::now();
        leads = match (state == ServerState::Leader, leads) {
            (false, _) => None,
            (true, Some((known, since))) if known == term => Some((term, since)),
            (true, _) => Some((term, now)),
        };
        let leads_for = leads.map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since));
        let seen = shared.observe(leads_for, proven);
        let leads_without_vote = state == ServerState::Leader && seen.role == Role::Learner;
        if seen.own {
            shared.own_term.store(seen.term, Ordering::Relaxed);
            shared.heard.send_if_modified(|heard| heard.take().is_some());
        }
        match seen.is_me {
            true => shared.leases().lead(seen.term, now),
            false => {
                shared.leases().step_down();
                // The planner may release held nodes now, before their take-overs are decided. So these must be decided
                // before a lease is granted again. The entry that proves the lead anew comes after them.
                if shared.leadership.borrow().is_me {
                    proven = None;
                }
            }
        }
        shared.leadership.send_if_modified(|known| {
            let changed = *known != seen;
            if known.leader != seen.leader {
                let leader = seen.leader.as_ref().map(|(_, node)| node.as_str());
                info!(term = seen.term, leader, role = ?seen.role, "who leads the placement log has changed");
            }
            *known = seen;
            changed
        });
        if leads_without_vote {
            autopilot::resign(&shared).await;
        } else if state == ServerState::Leader && proven != Some(term) && shared.prove(term).await {
            proven = Some(term);
            continue;
        }
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() && metrics.borrow().running_state.is_ok() {
                shared.ended.send_replace(Some("it stopped without a reason".to_owned()));
                return;
            },
            _ = heard.changed() => {}
            () = sleep(shared.timing.heartbeat * 2) => {}
        }
    }
}
