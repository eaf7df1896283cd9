//! The placement log, a sequence of cluster decisions that is kept in the store and applied by every node.
//!
//! ```text
//!            propose        compare-and-swap                   read, after each lease renewal
//! any node ─────────▶ queue ────────────────▶ table in the store ────────────────────────────▶ State
//!                       └────────────── push, once the entry is committed ───────────────────▶ on every node
//! ```
//!
//! **Invariant:** the state that a node publishes never goes back. If the store has lost entries, the node first appends
//! one that skips past them (`follow`).

mod append;
mod clocks;
mod copy;
mod follow;
mod open;
mod peers;
mod push;
mod replica;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_core::{
    debug_fields,
    machine::{ClusterClock, LeaseExpiry, ReadLease},
    util::Opaque,
};
use outpost_placement::{AssignmentChange, Command, Proposal, ProposalResult, State};
use outpost_proto::{
    cluster::v1::placement_server::PlacementServer,
    id::{Incarnation, NodeId},
};
use outpost_store::placement_log::{LeaseRow, LogHead, LogTables, StoreOwner};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use crate::{
    LeaseView, Member, Members,
    lease::{
        detector::FailureDetector,
        table::{Leadership, LeaseTable},
    },
};
pub use append::ProposeError;
use append::QueuedProposal;
pub use open::{LogOptions, OpenError};
use peers::PeerConnections;
use replica::{Entry, Replica};

/// A handle to this node's copy of the placement log. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Log(pub(crate) Opaque<Shared>);

/// State shared between the handles, the background tasks and the gRPC service.
pub(crate) struct Shared {
    pub(crate) me: Incarnation,
    pub(crate) tables: LogTables,
    pub(crate) owner: StoreOwner,
    pub(crate) lease_duration: Duration,
    pub(crate) expiry: Arc<LeaseExpiry>,
    read_lease: Arc<ReadLease>,
    pub(crate) leases: Mutex<LeaseTable>,
    pub(crate) detector: Mutex<FailureDetector>,
    pub(crate) on_heartbeat: Notify,
    /// Notified when the detector may have a new accusation.
    pub(crate) on_lost_contact: Notify,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) silent: watch::Sender<BTreeSet<Incarnation>>,
    /// Whether the store had no owner when this node opened it, because an operator has released it.
    is_taken_over: bool,
    /// The instance of the store that this node has opened.
    first_instance: String,
    /// Whether that was read-only. It may then be a copy itself, which its log cannot show.
    was_read_only: bool,
    /// The head that the last renewal returned.
    pub(crate) head: watch::Sender<Option<LogHead>>,
    /// Notified when the next renewal should not wait for its turn.
    pub(crate) renew_now: Notify,
    pub(crate) peers: PeerConnections,
    cluster: watch::Sender<String>,
    local: Mutex<LocalLog>,
    states: watch::Sender<Arc<State>>,
    proposals: mpsc::Sender<QueuedProposal>,
    /// The other end of `proposals`, until the task that serves it has started.
    queue: Mutex<Option<mpsc::Receiver<QueuedProposal>>>,
    /// Index of the last entry that this node has appended.
    appended: watch::Sender<u64>,
    clock: ClusterClock,
    /// Human-readable reason why the local clock is not trusted, if any.
    clock_problem: watch::Sender<Option<String>>,
    /// Number of committed changes proposed by this node, indexed like [`AssignmentChange::KINDS`].
    changes: [AtomicU64; AssignmentChange::KINDS.len()],
}

debug_fields!(Shared { me });

/// The part of the log that this node has applied.
struct LocalLog {
    replica: Replica,
    /// The last entries, oldest first.
    recent: VecDeque<Arc<Entry>>,
    /// The last state before each change of the store, until it has been checked for lost entries.
    before_changes: Vec<Arc<State>>,
}

impl Log {
    /// Spawns the tasks that append, push and compact entries, and that check the clock.
    pub fn spawn(&self, members: &watch::Receiver<Arc<Members>>, tasks: &mut JoinSet<()>) {
        let queue = self.0.queue.lock().take().expect("the tasks of a log are only spawned once");
        tasks.spawn(append::run(self.clone(), queue).boxed());
        tasks.spawn(append::save_snapshots(self.clone()).boxed());
        tasks.spawn(push::run(self.clone(), members.clone()).boxed());
        tasks.spawn(clocks::run(self.clone(), members.clone()).boxed());
    }

    /// Returns the gRPC service that must be served on the cluster listener.
    pub fn service(&self) -> PlacementServer<service::PlacementService> {
        PlacementServer::new(service::PlacementService(self.clone())).max_decoding_message_size(push::MAX_MESSAGE_SIZE)
    }

    /// Returns a channel to the services that run on another node's control threads.
    pub fn channel(&self, address: SocketAddr, node: &NodeId) -> tonic::transport::Channel {
        self.0.peers.channel(address, node)
    }

    /// Returns the name and generation of this process.
    pub fn me(&self) -> &Incarnation {
        &self.0.me
    }

    /// Subscribes to the latest state known to this node.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.0.states.subscribe()
    }

    /// Returns the current value of [`Log::state`].
    pub fn current_state(&self) -> Arc<State> {
        Arc::clone(&self.0.states.borrow())
    }

    /// Subscribes to this node's view of the leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// Subscribes to the processes that have not renewed their leases in time, as of this node's last renewal.
    pub fn silent(&self) -> watch::Receiver<BTreeSet<Incarnation>> {
        self.0.silent.subscribe()
    }

    /// Returns `true` if this node has found a store that an operator has taken from another cluster.
    pub fn is_taken_over(&self) -> bool {
        self.0.is_taken_over
    }

    /// Returns `true` if the store was read-only when this node opened it.
    pub fn was_read_only(&self) -> bool {
        self.0.was_read_only
    }

    /// Returns the first instance of the store, unless that was read-only. The node is a witness to any change after it.
    fn first_writable_instance(&self) -> Option<&String> {
        (!self.0.was_read_only).then_some(&self.0.first_instance)
    }

    /// Returns the members without those on another database, so that a copy never serves the data of its original.
    pub fn related(&self, mut members: Arc<Members>) -> Arc<Members> {
        let state = self.current_state();
        let own = &state.store.lineage;
        let is_witness = self.first_writable_instance().is_some_and(|first| *first != own.instance);
        // Until a node has written to a copy, the log still has the lineage of the original.
        let may_be_copy = self.0.was_read_only
            && self.0.first_instance != own.instance
            && state.incarnation(&self.0.me.node).as_ref() != Some(&self.0.me);
        let is_related = |node: &NodeId, member: &Arc<Member>| {
            *node == self.0.me.node || !(may_be_copy || own.is_unrelated_to(&member.store, is_witness))
        };
        if !members.iter().all(|(node, member)| is_related(node, member)) {
            Arc::make_mut(&mut members).retain(|node, member| is_related(node, member));
        }
        members
    }

    /// Returns the URL of the store, without credentials.
    pub fn store_location(&self) -> &str {
        &self.0.tables.0.display_url
    }

    /// Returns what this node knows about the leases of the processes in `state`.
    pub fn lease_view(&self, state: &State) -> LeaseView {
        let now = Instant::now();
        let suspects = self.0.detector.lock().preemptible(now, state);
        LeaseView { suspects, ..self.0.leases.lock().view(now, state) }
    }

    /// Returns the processes that this node has lost contact with, and whose entities have to wait for their leases
    /// because too many nodes are suspected.
    pub fn spared(&self) -> Vec<Incarnation> {
        let mut spared = self.0.detector.lock().spared(Instant::now());
        let leases = self.0.leases.lock();
        spared.retain(|process| leases.is_leased(process));
        spared
    }

    /// Subscribes to the head of the log, which is read with every lease renewal.
    pub fn head(&self) -> watch::Receiver<Option<LogHead>> {
        self.0.head.subscribe()
    }

    /// Returns the expiry of this node's lease.
    pub fn lease(&self) -> &Arc<LeaseExpiry> {
        &self.0.expiry
    }

    pub fn read_lease(&self) -> &Arc<ReadLease> {
        &self.0.read_lease
    }

    /// Returns the cluster clock, which should be used for anything that depends on wall-clock time.
    pub fn clock(&self) -> &ClusterClock {
        &self.0.clock
    }

    /// Subscribes to the reason why this node's clock is not trusted, which is `None` unless it disagrees with those of
    /// other nodes.
    pub fn clock_problem(&self) -> watch::Receiver<Option<String>> {
        self.0.clock_problem.subscribe()
    }

    /// Subscribes to the cluster ID, which is included in messages and gossip.
    pub fn cluster(&self) -> watch::Receiver<String> {
        self.0.cluster.subscribe()
    }

    /// Appends a change to the log, unless the latest state rejects it.
    ///
    /// Returns the outcome once the change is visible in this node's [`Log::state`]. Failed attempts are retried for ten
    /// seconds.
    ///
    /// In rare cases, a retry cannot tell that the first attempt succeeded, and is rejected because of it. After a
    /// rejection, callers must therefore read the state again before deciding what to do.
    ///
    /// # Errors
    /// Returns a [`ProposeError`] if the store is unreachable.
    ///
    /// # Cancel safety
    /// The change may still be applied after the future is dropped.
    pub async fn propose(&self, proposal: Proposal) -> Result<ProposalResult, ProposeError> {
        self.submit(proposal, Vec::new()).await
    }

    /// Proposes a command with this node as the author. See [`Log::propose`] for details.
    pub async fn propose_own(&self, command: Command) -> Result<ProposalResult, ProposeError> {
        self.propose(self.proposal(command)).await
    }

    /// Proposes a command that relies on the given processes having stopped serving.
    ///
    /// # Errors
    /// Returns [`ProposeError::Renewed`] if one of them has renewed its lease since its row was read.
    pub(crate) async fn evict(&self, command: Command, rows: Vec<LeaseRow>) -> Result<ProposalResult, ProposeError> {
        self.submit(self.proposal(command), rows).await
    }

    fn proposal(&self, command: Command) -> Proposal {
        Proposal::new(self.0.clock.now(), self.0.me.node.to_string(), command)
    }

    /// Returns how many of this node's proposed changes have been committed, with one count per entry in
    /// [`AssignmentChange::KINDS`].
    pub fn changes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        AssignmentChange::KINDS.into_iter().zip(self.0.changes.iter().map(|count| count.load(Ordering::Relaxed)))
    }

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
}
