//! The placement log, a Raft log of cluster decisions that is committed by a majority of the voters and replicated to
//! every node.
//!
//! ```text
//!            propose                        ┌─ voters ─ Raft ──────────────────┐
//! any node ─────────▶ the current leader ───┤ store: redb, one fsync per entry ├─▶ State, in the same order
//!                                           └──────────────────────────────────┘     │ watch
//!                                                        every other node ◀──────────┘
//! bootstrap: joins or creates a cluster   election: tracks the leader   follow: watches a voter
//! on the leader:   autopilot: selects the voters   lease_table: tracks lease renewals
//! ```
//!
//! Every node is either a voter or streams the log from one. In both cases, [`Log`] provides the latest locally known
//! state, the current leader, and a way to propose changes.
//!
//! **Invariant:** Raft does not rely on gossip, node names or addresses for safety. Members are identified by random
//! IDs that are generated when a data directory is created and are never reused. Gossip only supplies the address to
//! connect to, and the receiving node verifies that it is the intended recipient.
//!
//! **Invariant:** a cluster is created only once. A node that has seeds and is not an initial voter never creates a
//! cluster, no matter how long it has to wait. Diskless nodes decide this through the store, before they open the log.

pub mod autopilot;
mod bootstrap;
mod clocks;
mod confirmation;
mod contact;
mod election;
mod follow;
pub(crate) mod leadership;
pub(crate) mod lease_table;
mod lost_log;
mod machine;
mod network;
mod peers;
pub mod probe;
mod raft_service;
mod recent;
pub(crate) mod requests;
mod service;
pub(crate) mod shared;
mod store;
mod tail;
pub mod timing;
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
use outpost_cluster::{Members, NodeIdentity};
use outpost_core::{
    machine::{ClusterClock, StoreLease, disk},
    util::{Opaque, first_value},
};
use outpost_placement::{AssignmentChange, Command, Proposal, ProposalResult, State};
use outpost_proto::{cluster::v1 as wire, id::NodeId};
use outpost_security::{DatagramStats, NodeTls};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use wire::{consensus_server::ConsensusServer, placement_server::PlacementServer};

use contact::LeaderContact;
use leadership::Leadership;
use lease_table::LeaseTable;
use machine::PlacementStateMachine;
use network::RaftTransport;
use peers::PeerConnections;
use raft_service::RaftService;
use recent::RecentEntries;
use requests::{LeaseResponse, ProposeError, RenewError, WriteOutcome};
use shared::{LogLoss, SharedState};
use store::{LogOwner, LogStoreError, RaftLogStore};
use timing::Timing;
use types::LogWrite;

/// The way in which a log gets its cluster.
#[derive(Debug)]
pub enum Bootstrap {
    /// Resume the cluster in the data directory, or join or create one through the seeds.
    Discover,
    /// Join a diskless cluster, whose state in the store has reached the log index `copied`.
    Join { cluster: String, copied: u64 },
    /// Start a diskless cluster from this state, with this node as its only voter.
    Found(Arc<State>),
}

impl Bootstrap {
    /// Returns the ID of a diskless cluster along with a store lease for it.
    fn diskless(&self) -> Option<(String, Arc<StoreLease>)> {
        let (cluster, copied) = match self {
            Self::Discover => return None,
            Self::Join { cluster, copied } => (cluster, *copied),
            Self::Found(state) => (&state.cluster, state.index),
        };
        let store_lease = StoreLease::default();
        store_lease.record_copy(copied);
        Some((cluster.clone(), Arc::new(store_lease)))
    }
}

/// Options for [`Log::open`].
#[derive(Debug)]
pub struct LogOptions {
    pub bootstrap: Bootstrap,
    pub identity: NodeIdentity,
    pub node: NodeId,
    /// Name of the cluster. A node only joins a cluster with a matching name.
    pub cluster_name: String,
    /// Directory in which the log is stored. If `None`, the log is kept in memory.
    pub data_dir: Option<PathBuf>,
    pub members: watch::Receiver<Arc<Members>>,
    pub trust: NodeTls,
    /// Seed addresses used to discover other nodes, or `None` if no seeds are configured.
    pub seeds: Option<watch::Receiver<Vec<SocketAddr>>>,
    /// Initial voters of a new cluster.
    pub initial_voters: Vec<NodeId>,
    /// Maximum number of voters (1, 3 or 5).
    pub max_voters: u32,
    /// Name of the label that identifies a node's zone. Voters are spread across zones.
    pub zone_label: String,
    /// Statistics for encrypted gossip, used to detect clock skew between nodes. `None` if gossip is not encrypted.
    pub datagrams: Option<Arc<DatagramStats>>,
    /// Local clock, which is periodically checked against the clocks of other nodes.
    pub clock: ClusterClock,
    pub timing: Timing,
}

/// Error returned by [`Log::open`].
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    RaftLogStore(#[from] LogStoreError),
    #[error("failed to start the placement log: {0}")]
    Raft(String),
}

/// A handle to this node's copy of the placement log.
///
/// The handle is cheap to clone. Call [`Log::shutdown`] to close the log. If it is only dropped, it stops responding to
/// requests, but its file stays open for as long as another node remains connected.
#[derive(Debug, Clone)]
pub struct Log {
    inner: Opaque<Inner>,
}

#[derive(Debug)]
struct Inner {
    shared: Arc<SharedState>,
    tasks: AsyncMutex<JoinSet<()>>,
    /// Number of committed changes proposed by this node, indexed like [`AssignmentChange::KINDS`].
    changed: [AtomicU64; AssignmentChange::KINDS.len()],
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl Log {
    /// Logs a warning if the entry at `index` caused any module to lose its state.
    pub fn log_state_loss(&self, index: u64) {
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

    /// Opens this node's log and starts joining or creating a cluster in the background.
    ///
    /// This returns without waiting for a cluster. Use [`Log::status`] to check on progress.
    ///
    /// [`Log::services`] must be served at the address this node advertises through gossip. Otherwise, other nodes
    /// cannot join.
    ///
    /// # Errors
    /// Returns a [`LogError`] if the data directory is unusable or Raft fails to start.
    pub async fn open(mut options: LogOptions) -> Result<Self, LogError> {
        // Bootstrap relies on the order: the lists of different nodes are compared element by element, and the node
        // with the lowest name creates the cluster.
        options.initial_voters.sort();
        let LogOptions { identity, data_dir, timing, .. } = options;
        let (diskless_cluster, store_lease) = options.bootstrap.diskless().unzip();
        let is_founder = matches!(options.bootstrap, Bootstrap::Found(_));

        let owner = LogOwner { raft_id: identity.raft_id, marker: identity.marker.clone() };
        let states = watch::Sender::new(Arc::new(State::default()));
        let recent = Arc::new(RecentEntries::default());
        let opening = {
            let states = states.clone();
            let recent = recent.clone();
            let node = options.node.clone();
            disk::blocking(move || -> Result<_, LogStoreError> {
                let store = RaftLogStore::open(data_dir.as_deref(), &owner)?;
                if let Bootstrap::Found(state) = options.bootstrap {
                    machine::save_initial_snapshot(&store, state, owner.raft_id, &node)?;
                }
                let bound = store.cluster()?;
                let machine = PlacementStateMachine::load(store.clone(), states, recent)?;
                Ok((store, bound, machine))
            })
        };
        let (store, bound, machine) = opening.await.map_err(|error| LogError::Raft(error.to_string()))??;
        let cluster = watch::Sender::new(diskless_cluster.or(bound.clone()).unwrap_or_default());

        let peers = Arc::new(PeerConnections::new(options.members, timing.election_min, options.trust));
        let me = identity.raft_id;
        // Startup counts as a leader contact, because the previous process may have acknowledged a leader just before
        // it exited.
        let contact = Arc::new(LeaderContact::new(Instant::now()));
        let network =
            RaftTransport { peers: peers.clone(), me, cluster: cluster.subscribe(), contact: contact.clone() };
        let config = timing.raft_config(&options.cluster_name).map_err(|error| LogError::Raft(error.to_string()))?;
        let raft = Raft::new(me, config, network, store.clone(), machine).await;
        let raft = raft.map_err(|error| LogError::Raft(error.to_string()))?;
        if is_founder {
            // A sole voter wins immediately, so skip the election timeout.
            raft.trigger().elect(false).await.map_err(|error| LogError::Raft(error.to_string()))?;
        }

        let shared = Arc::new(SharedState {
            leases: Mutex::new(LeaseTable::new(timing.lease)),
            bound: AsyncMutex::new(bound),
            leadership: watch::Sender::default(),
            reported: watch::Sender::new(None),
            leader_index: watch::Sender::new(0),
            own_term: AtomicU64::new(0),
            bootstrap_status: watch::Sender::new("searching for a cluster".to_owned()),
            autopilot: watch::Sender::default(),
            lost: watch::Sender::default(),
            maybe_lost: AtomicBool::new(false),
            confirmations: confirmation::ConfirmationQueue::default(),
            last_grant: watch::Sender::new(None),
            store_lease,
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
        let tasks = AsyncMutex::new(spawn_tasks(&shared));
        Ok(Self { inner: Opaque::new(Inner { shared, tasks, changed: Default::default() }) })
    }

    /// Returns the consensus and placement gRPC services, to be served on the cluster listener.
    pub fn services(&self) -> (ConsensusServer<RaftService>, PlacementServer<service::PlacementService>) {
        let shared = &self.inner.shared;
        let consensus = ConsensusServer::new(RaftService { shared: shared.clone() })
            .max_decoding_message_size(peers::MAX_MESSAGE_SIZE)
            .max_encoding_message_size(peers::MAX_MESSAGE_SIZE);
        let placement = PlacementServer::new(service::PlacementService { shared: shared.clone() })
            .max_decoding_message_size(peers::MAX_MESSAGE_SIZE)
            .max_encoding_message_size(peers::MAX_MESSAGE_SIZE);
        (consensus, placement)
    }

    /// Returns a channel to the services that run on another node's control threads.
    pub fn channel(&self, address: std::net::SocketAddr, node: &NodeId) -> tonic::transport::Channel {
        self.inner.shared.peers.channel(address, Some(node))
    }

    /// Subscribes to the latest state known to this node.
    ///
    /// The state never goes backwards, but it may lag behind the leader's.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.inner.shared.states.subscribe()
    }

    /// Returns the current value of [`Log::state`].
    pub fn current_state(&self) -> Arc<State> {
        Arc::clone(&self.inner.shared.states.borrow())
    }

    /// Subscribes to this node's view of the leader and the voters.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.shared.leadership.subscribe()
    }

    /// Returns the number of voters that the cluster will have once its ready nodes have been promoted.
    pub fn expected_voters(&self, state: &State, members: &Members) -> usize {
        autopilot::expected_voters(state, members, self.inner.shared.max_voters)
    }

    /// Subscribes to reports that the log has been permanently lost.
    ///
    /// Once the log is lost, no leader can be elected again and this node has to be restarted.
    pub fn lost(&self) -> watch::Receiver<Option<LogLoss>> {
        self.inner.shared.lost.subscribe()
    }

    /// Returns the cluster clock, which should be used for anything that depends on wall-clock time.
    pub fn clock(&self) -> &ClusterClock {
        &self.inner.shared.clock
    }

    /// Returns a receiver that reports why this node's clock is not trusted. The value is `None` unless the clock
    /// disagrees with those of other nodes.
    pub fn clock_problem(&self) -> watch::Receiver<Option<String>> {
        self.inner.shared.clock_problem.subscribe()
    }

    /// Subscribes to the cluster ID, which is included in messages and gossip.
    ///
    /// The ID is empty until this node has discovered a cluster or agreed to be an initial voter of a new one.
    pub fn cluster(&self) -> watch::Receiver<String> {
        self.inner.shared.cluster.subscribe()
    }

    /// Returns a human-readable, one-line summary of this node's consensus role or of what it is waiting for.
    pub fn status(&self) -> String {
        self.inner.shared.status()
    }

    /// Explains why this node has no leader. No reason is returned if an election is simply in progress.
    pub fn obstacle(&self) -> Option<String> {
        self.inner.shared.obstacle()
    }

    /// Proposes a change, forwarding it to the leader if necessary.
    ///
    /// Returns the outcome once the change is visible in this node's [`Log::state`]. Failed attempts are retried for up
    /// to `timing.propose`.
    ///
    /// If a response is lost, the change is proposed again and may appear in the log twice. The duplicate has no
    /// effect, because assignment and spec changes specify the version they replace, and registering and leaving are
    /// idempotent. However, the caller receives the outcome of the duplicate, so `Rejection::AssignmentChanged` or
    /// `SpecChanged` can mean that its own first attempt succeeded. After a rejection, callers must re-read the state
    /// before deciding what to do.
    ///
    /// Operator requests are an exception. They carry a request ID, so the caller always receives the outcome of the
    /// entry that was applied.
    ///
    /// # Errors
    /// Returns a [`ProposeError`]. Only `NoLeader`, `NotLeader` and `TooLarge` guarantee that the change was not
    /// applied.
    ///
    /// # Cancel safety
    /// The change may still be applied after the future is dropped.
    pub async fn propose(&self, proposal: Proposal) -> Result<ProposalResult, ProposeError> {
        let kinds = kinds(&proposal);
        let is_from_operator = proposal.operator_request.is_some();
        let shared = &self.inner.shared;
        let proposed = shared.propose(proposal).await;
        self.count(&kinds, &proposed);
        // An operator's change should survive the loss of all nodes, but must also be possible while the store is down.
        if let (true, Some(store_lease), Ok(Ok(index))) = (is_from_operator, &shared.store_lease, &proposed) {
            let _ = timeout(shared.timing.election_max, store_lease.copy(*index)).await;
        }
        proposed
    }

    /// Proposes a command with this node as the author. See [`Log::propose`] for details.
    pub async fn propose_own(&self, command: Command) -> Result<ProposalResult, ProposeError> {
        self.propose(self.inner.shared.proposal(command)).await
    }

    fn count(&self, kinds: &[usize], proposed: &Result<ProposalResult, ProposeError>) {
        if let Ok(Ok(_)) = proposed {
            for kind in kinds {
                self.inner.changed[*kind].fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Returns how many of this node's proposed changes have been committed, with one count per entry in
    /// [`AssignmentChange::KINDS`].
    pub fn changes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.inner.changed.iter().map(|changed| changed.load(Ordering::Relaxed));
        AssignmentChange::KINDS.into_iter().zip(counts)
    }

    /// Proposes a command as the leader of `term`. The change is either applied in that term or not at all.
    ///
    /// Unlike [`Log::propose`], this does not wait for an election or forward the change to another node. It times out
    /// after `timing.propose`.
    ///
    /// # Errors
    /// Returns a [`ProposeError`], which is `NotLeader` if this node is not the leader of `term`.
    ///
    /// # Cancel safety
    /// The change may still be applied after the future is dropped.
    pub(crate) async fn propose_in_term(&self, term: u64, command: Command) -> Result<ProposalResult, ProposeError> {
        let shared = &self.inner.shared;
        if !shared.leadership.borrow().is_leader_in(term) {
            return Err(ProposeError::NotLeader);
        }
        let waited = shared.timing.propose;
        let proposal = shared.proposal(command);
        let kinds = kinds(&proposal);
        let proposed = match shared.write(LogWrite { proposal: Some(proposal), term: Some(term) }, waited).await {
            WriteOutcome::Applied(_, outcome) => Ok(outcome),
            WriteOutcome::NotLeader(_) => Err(ProposeError::NotLeader),
            WriteOutcome::Unknown(last) => Err(ProposeError::Unknown { waited, last }),
            WriteOutcome::Ended(reason) => Err(ProposeError::Ended(reason)),
        };
        self.count(&kinds, &proposed);
        proposed
    }

    /// Requests a lease from the leader, which may be this node.
    ///
    /// `applied` is the index of the last entry this node has applied. This makes a single attempt, which times out
    /// after half the lease duration.
    ///
    /// A granted lease is measured from the time of this call, and must not be used until this node has applied the
    /// index returned with the grant.
    ///
    /// # Errors
    /// Returns a `RenewError` if no leader responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. An unused grant only delays a failover.
    pub async fn renew(&self, applied: u64) -> Result<LeaseResponse, RenewError> {
        let requested_at = Instant::now();
        let response = self.inner.shared.renew(applied).await?;
        if matches!(response, LeaseResponse::Granted { .. }) {
            self.inner.shared.last_grant.send_replace(Some(requested_at));
        }
        Ok(response)
    }

    /// Returns `true` if the log says that this node has left the cluster.
    pub(crate) fn has_left(&self) -> bool {
        let shared = &self.inner.shared;
        shared.states.borrow().nodes.get(&shared.node).is_some_and(|record| record.left)
    }

    /// Subscribes to the time at which this node requested the last lease that it was granted.
    pub fn grants(&self) -> watch::Receiver<Option<Instant>> {
        self.inner.shared.last_grant.subscribe()
    }

    /// Returns the node's store lease, or `None` if the cluster is not diskless.
    pub fn store_lease(&self) -> Option<Arc<StoreLease>> {
        self.inner.shared.store_lease.clone()
    }

    /// Locks the table of leases granted by this node as leader. The guard must not be held across an `.await`.
    pub(crate) fn leases(&self) -> MutexGuard<'_, LeaseTable> {
        self.inner.shared.leases.lock()
    }

    /// Stops the log's background tasks and closes its file. The node no longer participates in consensus afterwards.
    ///
    /// # Cancel safety
    /// If the future is dropped, calling this method again completes the shutdown.
    pub async fn shutdown(&self) {
        let shared = &self.inner.shared;
        shared.stop.cancel();
        // Stop the background tasks first, then Raft, and finally the store, since each depends on the next.
        let mut tasks = self.inner.tasks.lock().await;
        while tasks.join_next().await.is_some() {}
        if let Err(error) = shared.raft.shutdown().await {
            warn!(%error, "failed to shut down the placement log cleanly");
        }
        shared.store.close().await;
    }

    /// Waits for a fatal log error and returns its description.
    ///
    /// Disk errors are never retried, so the process must exit when this completes. It never completes after
    /// [`Log::shutdown`] has been called.
    pub async fn ended(&self) -> String {
        first_value(self.inner.shared.ended.subscribe()).await
    }
}

fn spawn_tasks(shared: &Arc<SharedState>) -> JoinSet<()> {
    let mut tasks = vec![
        election::run(shared.clone()).boxed(),
        follow::run(shared.clone()).boxed(),
        autopilot::run(shared.clone()).boxed(),
        clocks::run(shared.clone()).boxed(),
        confirmation::run(shared.clone()).boxed(),
    ];
    if shared.is_diskless() {
        shared.bootstrap_status.send_replace("found a cluster in the store; waiting to hear from its nodes".to_owned());
    } else {
        tasks.extend([bootstrap::run(shared.clone()).boxed(), lost_log::run(shared.clone()).boxed()]);
    }
    tasks.into_iter().map(|task| until(shared.stop.clone(), task)).collect()
}

/// Returns the kind of each assignment change in `proposal`.
fn kinds(proposal: &Proposal) -> Vec<usize> {
    let mut kinds = Vec::new();
    for command in proposal.command.members() {
        if let Command::Assignment { change, .. } = command {
            kinds.push(change.kind());
        }
    }
    kinds
}

/// Runs `task` until it completes or `stop` is cancelled.
async fn until(stop: CancellationToken, task: impl Future<Output = ()>) {
    stop.run_until_cancelled(task).await;
}
