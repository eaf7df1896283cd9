//! State shared between the log's background tasks and gRPC services.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
};

use openraft::{Raft, RaftMetrics, async_runtime::WatchReceiver as _};
use outpost_cluster::NodeIdentity;
use outpost_core::{
    debug_fields,
    machine::{ClusterClock, StoreLease},
    util::Opaque,
};
use outpost_placement::{Command, Proposal, State};
use outpost_proto::id::{NodeId, RaftId};
use outpost_security::DatagramStats;
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    confirmation::ConfirmationQueue,
    contact::LeaderContact,
    leadership::{Leadership, RaftRole},
    lease_table::LeaseTable,
    machine::PlacementStateMachine,
    peers::PeerConnections,
    recent::RecentEntries,
    store::{LogStoreError, RaftLogStore},
    timing::Timing,
    types::RaftTypes,
};

/// A report that the placement log has been permanently lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLoss {
    /// Human-readable description of what happened and how to recover.
    pub reason: String,
    /// Whether a restart is enough for the node to join another cluster. This is `false` if the node still has part of
    /// the old log on disk.
    pub restart_helps: bool,
}

/// State shared between the log's background tasks and gRPC services.
pub struct SharedState {
    pub(super) identity: NodeIdentity,
    pub(super) node: NodeId,
    pub(super) cluster_name: String,
    pub(super) initial_voters: Vec<NodeId>,
    pub(super) seeds: Option<watch::Receiver<Vec<SocketAddr>>>,
    pub(super) max_voters: u32,
    pub(super) zone_label: String,
    pub(super) datagrams: Option<Arc<DatagramStats>>,
    pub(super) clock: ClusterClock,
    /// Human-readable reason why the local clock is not trusted, if any.
    pub(super) clock_problem: watch::Sender<Option<String>>,
    pub(super) timing: Timing,
    pub(super) store: RaftLogStore,
    /// ID of the cluster that the log store is bound to, if any.
    pub(super) bound: AsyncMutex<Option<String>>,
    pub(super) peers: Arc<PeerConnections>,
    pub(super) raft: Opaque<Raft<RaftTypes, PlacementStateMachine>>,
    /// Cluster ID used in messages, which is empty until it is known.
    pub(super) cluster: watch::Sender<String>,
    pub(super) recent: Arc<RecentEntries>,
    pub(super) states: watch::Sender<Arc<State>>,
    pub(super) leadership: watch::Sender<Leadership>,
    /// Leadership as reported by a watched node, or `None` while the local Raft state is authoritative.
    pub(super) reported: watch::Sender<Option<Leadership>>,
    /// Applied index last reported by the leader. Subscribers are notified on every lease grant, even if the index is
    /// unchanged.
    pub(super) leader_index: watch::Sender<u64>,
    /// The most recent term in which the local Raft state identified a leader. Reports about earlier terms are ignored
    /// as stale.
    pub(super) own_term: AtomicU64,
    /// Human-readable bootstrap status.
    pub(super) bootstrap_status: watch::Sender<String>,
    /// Human-readable description of the autopilot's most recent step.
    pub(super) autopilot: watch::Sender<String>,
    pub(super) contact: Arc<LeaderContact>,
    /// Set if the log has been permanently lost.
    pub(super) lost: watch::Sender<Option<LogLoss>>,
    /// Whether the log is suspected to be permanently lost.
    pub(super) maybe_lost: AtomicBool,
    pub(super) leases: Mutex<LeaseTable>,
    pub(super) confirmations: ConfirmationQueue,
    /// Time at which this node requested the last lease that it was granted.
    pub(super) last_grant: watch::Sender<Option<Instant>>,
    /// The node's store lease, or `None` if the cluster is not diskless.
    pub(super) store_lease: Option<Arc<StoreLease>>,
    pub(super) stop: CancellationToken,
    pub(super) ended: watch::Sender<Option<String>>,
}

debug_fields!(SharedState { node });

impl SharedState {
    pub(crate) fn me(&self) -> RaftId {
        self.identity.raft_id
    }

    pub(super) fn is_diskless(&self) -> bool {
        self.store_lease.is_some()
    }

    /// Returns `true` if this node is the leader, and its cluster cannot have been replaced by a successor.
    ///
    /// A node that wants to found a successor backs off for as long as it finds such a leader. If our own lease has
    /// lapsed, there may have been none for a while, and only the store knows whether a successor was founded.
    pub(super) fn can_grant_leases(&self) -> bool {
        let has_lease = self.last_grant.borrow().is_some_and(|at| at.elapsed() < Timing::usable(self.timing.lease));
        self.leadership.borrow().is_me && self.store_lease.as_ref().is_none_or(|lease| has_lease || lease.is_valid())
    }

    /// Returns the currently known seed addresses.
    pub(super) fn seed_addresses(&self) -> Vec<SocketAddr> {
        self.seeds.as_ref().map(|seeds| seeds.borrow().clone()).unwrap_or_default()
    }

    /// Wraps `command` in a proposal authored by this node.
    pub(super) fn proposal(&self, command: Command) -> Proposal {
        Proposal::new(self.clock.now(), self.node.to_string(), command)
    }

    /// Rejects messages addressed to a different cluster. All messages are rejected until this node has joined a
    /// cluster.
    pub(super) fn check_cluster(&self, cluster: &str) -> Result<(), Status> {
        let mine = self.cluster.borrow();
        if mine.is_empty() || *mine != cluster {
            return Err(Status::failed_precondition(format!(
                "cluster ID mismatch: expected `{}`, got `{cluster}`",
                *mine
            )));
        }
        Ok(())
    }

    /// Returns the latest Raft metrics.
    pub(super) fn metrics(&self) -> RaftMetrics<RaftTypes> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Binds the log store to `cluster`. This must be done before accepting any Raft message from that cluster.
    pub async fn bind(&self, cluster: &str) -> Result<(), LogStoreError> {
        let mut bound = self.bound.lock().await;
        if bound.as_deref() != Some(cluster) {
            self.store.bind(cluster).await?;
            *bound = Some(cluster.to_owned());
        }
        Ok(())
    }

    pub(super) fn obstacle(&self) -> Option<String> {
        if let Some(reason) = &*self.ended.borrow() {
            return Some(format!("the placement log has stopped: {reason}"));
        }
        if let Some(difference) = self.datagrams.as_ref().and_then(|datagrams| datagrams.clock_difference())
            && self.leadership.borrow().leader.is_none()
        {
            return Some(difference.to_string());
        }
        let leadership = self.leadership.borrow().clone();
        if !leadership.is_me
            && let Some(missing) = leadership.missing_majority(&self.peers.members(), self.is_diskless())
        {
            return Some(missing);
        }
        if self.cluster.borrow().is_empty() || self.states.borrow().cluster.is_empty() {
            return Some(self.bootstrap_status.borrow().clone());
        }
        let missing = leadership.missing_voters(&self.peers.members()).join(", ");
        if leadership.leader.is_none() && !missing.is_empty() && !self.is_diskless() {
            return Some(format!(
                "no leader has been elected (missing voters: {missing}); if this persists, start the missing voters \
                 with their original data directories. If the nodes were stopped one at a time, the last node to stop \
                 is the only voter"
            ));
        }
        None
    }

    pub(super) fn status(&self) -> String {
        if let Some(obstacle) = self.obstacle() {
            return obstacle;
        }
        let Leadership { leader, role, voters, term, .. } = self.leadership.borrow().clone();
        let role = match role {
            RaftRole::Leader => "leader",
            RaftRole::Voter => "voter",
            RaftRole::Learner => "learner",
            RaftRole::Watcher => "watcher",
        };
        let voters: Vec<&str> = voters.values().map(NodeId::as_str).collect();
        let leader = leader.map_or_else(|| "none".to_owned(), |(_, node)| node.to_string());
        let autopilot = self.autopilot.borrow();
        let autopilot = if autopilot.is_empty() { String::new() } else { format!("; {}", *autopilot) };
        format!("role: {role}; leader: {leader}; term: {term}; voters: {}{autopilot}", voters.join(", "))
    }
}
