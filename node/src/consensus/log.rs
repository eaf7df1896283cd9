//! The placement log: the decisions of the cluster, agreed by a majority of its voters and known to every node.
//!
//! ```text
//!            propose                        ┌─ voters ─ Raft ──────────────────┐
//! any node ─────────▶ the leader, wherever ─┤ store: redb, one fsync an entry  ├─▶ State, in the same order
//!                                           └──────────────────────────────────┘     │ watch
//!                                                        every other node ◀──────────┘
//! bootstrap: finds or founds a cluster   election: tells who leads   follow: watches a voter
//! on the leader:   autopilot: chooses the voters   lease_table: knows who was heard of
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
mod bootstrap;
mod clocks;
mod contact;
mod election;
mod follow;
pub(crate) mod leadership;
pub(crate) mod lease_table;
mod lost_log;
mod machine;
mod network;
mod peers;
mod raft_service;
mod recent;
pub(crate) mod requests;
mod service;
pub(crate) mod shared;
mod store;
mod tail;
pub(crate) mod timing;
mod types;

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use futures_util::FutureExt as _;
use openraft::Raft;
use outpost_placement::{AssignmentChange, Command, Outcome, Proposal, State};
use outpost_proto::{cluster::v1 as wire, id::NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use wire::{consensus_server::ConsensusServer, placement_server::PlacementServer};

use crate::{
    machine::{ClusterClock, disk},
    membership::{Identity, Members},
    security::{Datagrams, NodeTls},
    util::{Opaque, first_value},
};
use contact::LeaderContact;
use leadership::Leadership;
use lease_table::Leases;
use machine::Machine;
use network::Network;
use peers::Peers;
use raft_service::RaftService;
use recent::RecentEntries;
use requests::{ProposeError, RenewError, Renewal, WriteOutcome};
use shared::{LogLoss, SharedState};
use store::{Owner, Store, StoreError};
use timing::Timing;
use types::Request;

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
    /// The label that names the zone of a node. Voters are spread over zones.
    pub(crate) zone_label: String,
    /// The count of encrypted gossip, which knows whether nodes' clocks differ; `None` for plain gossip.
    pub(crate) datagrams: Option<Arc<Datagrams>>,
    /// The clock that the log compares with those of other nodes.
    pub(crate) clock: ClusterClock,
    pub(crate) timing: Timing,
}

/// The reasons why a log can't be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("can't start the placement log: {0}")]
    Raft(String),
}

/// The log as this node knows it. Cheap to clone. End the log with [`Log::shutdown`]: a log that is only dropped stops
/// answering, but keeps its file for as long as another node keeps a connection.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    inner: Opaque<Inner>,
}

#[derive(Debug)]
struct Inner {
    shared: Arc<SharedState>,
    tasks: AsyncMutex<JoinSet<()>>,
    /// The number of changes that this node has proposed and that were made, for each of [`AssignmentChange::KINDS`].
    changed: [AtomicU64; AssignmentChange::KINDS.len()],
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl Log {
    /// Warns in this node's own log if an entry has lost the state of a module.
    pub(crate) fn tell_loss(&self, index: u64) {
        let state = self.current_state();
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
    /// Returns a [`LogError`] if the data directory can't be used, or if Raft does not start.
    pub(crate) async fn open(mut options: Options) -> Result<Self, LogError> {
        options.initial_voters.sort();
        let Options { identity, data_dir, timing, .. } = options;

        let owner = Owner { raft_id: identity.raft_id, marker: identity.marker.clone() };
        let states = watch::Sender::new(Arc::new(State::default()));
        let recent = Arc::new(RecentEntries::default());
        let opening = {
            let states = states.clone();
            let recent = recent.clone();
            disk::blocking(move || -> Result<_, StoreError> {
                let store = Store::open(data_dir.as_deref(), &owner)?;
                let bound = store.cluster()?;
                let machine = Machine::load(store.clone(), states, recent)?;
                Ok((store, bound, machine))
            })
        };
        let (store, bound, machine) = opening.await.map_err(|error| LogError::Raft(error.to_string()))??;
        let cluster = watch::Sender::new(bound.clone().unwrap_or_default());

        let peers = Arc::new(Peers::new(options.members, timing.election_min, options.trust));
        let me = identity.raft_id;
        let contact = Arc::new(LeaderContact::new(Instant::now()));
        let network = Network { peers: peers.clone(), me, cluster: cluster.subscribe(), contact: contact.clone() };
        let config = timing.raft_config(&options.cluster_name).map_err(|error| LogError::Raft(error.to_string()))?;
        let raft = Raft::new(me, config, network, store.clone(), machine).await;
        let raft = raft.map_err(|error| LogError::Raft(error.to_string()))?;

        let shared = Arc::new(SharedState {
            leases: Mutex::new(Leases::new(timing.lease)),
            bound: AsyncMutex::new(bound),
            leadership: watch::Sender::default(),
            heard: watch::Sender::new(None),
            decided: watch::Sender::new(0),
            own_term: AtomicU64::new(0),
            search: watch::Sender::new("looking for a cluster".to_owned()),
            autopilot: watch::Sender::default(),
            lost: watch::Sender::default(),
            doubtful: AtomicBool::new(false),
            confirmed: AsyncMutex::new(None),
            stop: CancellationToken::new(),
            ended: watch::Sender::new(None),
            identity,
            node: options.node,
            cluster_name: options.cluster_name,
            initial_voters: options.initial_voters,
            seeds: options.seeds,
            max_voters: options.max_voters,
            zone_label: options.zone_label,
            datagrams: options.datagrams,
            clock: options.clock,
            clock_problem: watch::Sender::default(),
            timing,
            store,
            peers,
            contact,
            raft: Opaque::new(raft),
            cluster,
            recent,
            states,
        });
        let tasks = [
            election::run(shared.clone()).boxed(),
            bootstrap::run(shared.clone()).boxed(),
            follow::run(shared.clone()).boxed(),
            autopilot::run(shared.clone()).boxed(),
            lost_log::run(shared.clone()).boxed(),
            clocks::run(shared.clone()).boxed(),
        ];
        let tasks: JoinSet<()> = tasks.into_iter().map(|task| until(shared.stop.clone(), task)).collect();
        Ok(Self { inner: Opaque::new(Inner { shared, tasks: AsyncMutex::new(tasks), changed: Default::default() }) })
    }

    /// Returns the two services that other nodes call, for the cluster listener.
    pub(crate) fn services(&self) -> (ConsensusServer<RaftService>, PlacementServer<service::Service>) {
        let shared = &self.inner.shared;
        let consensus = ConsensusServer::new(RaftService { shared: shared.clone() })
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

    /// Returns the present value of [`Log::state`].
    pub(crate) fn current_state(&self) -> Arc<State> {
        Arc::clone(&self.inner.shared.states.borrow())
    }

    /// Returns the leader and the voters, as this node knows them.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.shared.leadership.subscribe()
    }

    /// Returns the report on the log's loss, if the log is gone for good. Then nobody will ever lead again, and this node
    /// has to start anew.
    pub(crate) fn lost(&self) -> watch::Receiver<Option<LogLoss>> {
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

    /// Returns what keeps this node from having a leader, if that is more than an election in progress.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.inner.shared.obstacle()
    }

    /// Proposes a change to the leader, wherever that is. Returns the outcome once this node's own [`Log::state`] has the
    /// change. Tries for `timing.propose`.
    ///
    /// If an answer is lost, the change is proposed again, and so may be in the log twice. The second entry changes
    /// nothing: each change of an assignment or of the spec names the version that it replaces, and registering or leaving
    /// twice is the same as once. But the caller gets the outcome of the second entry. So `Rejection::AssignmentChanged` or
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

    /// Proposes a command in this node's name: see [`Log::propose`].
    pub(crate) async fn propose_own(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.propose(self.inner.shared.proposal(command)).await
    }

    fn count(&self, kinds: &[usize], proposed: &Result<Outcome, ProposeError>) {
        if let Ok(Ok(_)) = proposed {
            for kind in kinds {
                self.inner.changed[*kind].fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Returns how many changes this node has proposed that were made, for each of [`AssignmentChange::KINDS`].
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.inner.changed.iter().map(|changed| changed.load(Ordering::Relaxed));
        AssignmentChange::KINDS.into_iter().zip(counts)
    }

    /// Proposes a command as the leader of one term. The change is applied in this term, or never. Does not wait for an
    /// election and does not forward the change. Waits for `timing.propose` at the most.
    ///
    /// # Errors
    /// Returns a [`ProposeError`]: `LostLead` if this node does not lead in this term.
    ///
    /// # Cancel safety
    /// The change may be made although nobody waits for it any more.
    pub(crate) async fn propose_in_term(&self, term: u64, command: Command) -> Result<Outcome, ProposeError> {
        let shared = &self.inner.shared;
        if !shared.leadership.borrow().leads_in(term) {
            return Err(ProposeError::LostLead);
        }
        let waited = shared.timing.propose;
        let proposal = shared.proposal(command);
        let kinds = kinds(&proposal);
        let proposed = match shared.write(Request { proposal: Some(proposal), term: Some(term) }, waited).await {
            WriteOutcome::Applied(_, outcome) => Ok(outcome),
            WriteOutcome::NotLeader(_) => Err(ProposeError::LostLead),
            WriteOutcome::Unknown(last) => Err(ProposeError::Unknown { waited, last }),
            WriteOutcome::Ended(reason) => Err(ProposeError::Ended(reason)),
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
    pub(crate) async fn renew(&self, applied: u64) -> Result<Renewal, RenewError> {
        self.inner.shared.renew(applied).await
    }

    /// Returns the leases that this node has granted as the leader. Do not hold the lock across an await.
    pub(crate) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.inner.shared.leases.lock()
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
        first_value(self.inner.shared.ended.subscribe()).await
    }
}

/// Returns the kind of each change of an assignment that a proposal has.
fn kinds(proposal: &Proposal) -> Vec<usize> {
    let mut kinds = Vec::new();
    for command in proposal.command.members() {
        if let Command::Assignment { change, .. } = command {
            kinds.push(change.kind());
        }
    }
    kinds
}

/// Runs a task for as long as the log does.
async fn until(stop: CancellationToken, task: impl Future<Output = ()>) {
    stop.run_until_cancelled(task).await;
}
