//! Holds what the tasks and the services of the log share.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
};

use openraft::{Raft, RaftMetrics, async_runtime::WatchReceiver as _};
use outpost_placement::{Command, Proposal, State};
use outpost_proto::id::{NodeId, RaftId};
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    contact::LeaderContact,
    leadership::{Leadership, Role},
    lease_table::Leases,
    machine::Machine,
    peers::Peers,
    recent::RecentEntries,
    store::{Store, StoreError},
    timing::Timing,
    types::Types,
};
use crate::{machine::ClusterClock, membership::Identity, security::Datagrams, util::Opaque};

/// The report on a log that is gone for good.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogLoss {
    /// A text for people: what has become of the log, and what to do.
    pub(crate) reason: String,
    /// A restart makes the node join another cluster. That is not so if the node has a part of the log on its disk.
    pub(crate) restart_helps: bool,
}

/// The state that the log's tasks and services share.
pub(crate) struct SharedState {
    pub(super) identity: Identity,
    pub(super) node: NodeId,
    pub(super) cluster_name: String,
    pub(super) initial_voters: Vec<NodeId>,
    pub(super) seeds: Option<watch::Receiver<Vec<SocketAddr>>>,
    pub(super) max_voters: u32,
    pub(super) zone_label: String,
    pub(super) datagrams: Option<Arc<Datagrams>>,
    pub(super) clock: ClusterClock,
    /// The reason why the clock is not trusted, as a text for people.
    pub(super) clock_problem: watch::Sender<Option<String>>,
    pub(super) timing: Timing,
    pub(super) store: Store,
    /// The cluster that the store is bound to.
    pub(super) bound: AsyncMutex<Option<String>>,
    pub(super) peers: Arc<Peers>,
    pub(super) raft: Opaque<Raft<Types, Machine>>,
    /// The id of the cluster, as messages name it; empty before it is known.
    pub(super) cluster: watch::Sender<String>,
    pub(super) recent: Arc<RecentEntries>,
    pub(super) states: watch::Sender<Arc<State>>,
    pub(super) leadership: watch::Sender<Leadership>,
    /// The leader and the voters, as a watched node has reported them; `None` while this node knows by itself.
    pub(super) heard: watch::Sender<Option<Leadership>>,
    /// The index that the leader has applied, as it last reported. Sent anew with each answer.
    pub(super) decided: watch::Sender<u64>,
    /// The last term whose leader this node knew by itself. Reports of earlier terms are out of date.
    pub(super) own_term: AtomicU64,
    /// The progress of the search for a cluster, as a text for people.
    pub(super) search: watch::Sender<String>,
    /// The last step of the autopilot, as a text for people.
    pub(super) autopilot: watch::Sender<String>,
    pub(super) contact: Arc<LeaderContact>,
    /// The report on the log's loss, if the log is gone for good.
    pub(super) lost: watch::Sender<Option<LogLoss>>,
    /// The log may be gone for good.
    pub(super) doubtful: AtomicBool,
    pub(super) leases: Mutex<Leases>,
    /// The time at which this node last began to ask a majority whether it leads, and the majority agreed.
    pub(super) confirmed: AsyncMutex<Option<Instant>>,
    pub(super) stop: CancellationToken,
    pub(super) ended: watch::Sender<Option<String>>,
}

debug_fields!(SharedState { node });

impl SharedState {
    pub(crate) fn me(&self) -> RaftId {
        self.identity.raft_id
    }

    /// Returns the addresses of the seeds that are known now.
    pub(super) fn seed_addresses(&self) -> Vec<SocketAddr> {
        self.seeds.as_ref().map(|seeds| seeds.borrow().clone()).unwrap_or_default()
    }

    /// Returns a command as this node's proposal.
    pub(super) fn proposal(&self, command: Command) -> Proposal {
        Proposal::new(self.clock.now(), self.node.to_string(), command)
    }

    /// Refuses a message that is meant for another cluster, and each message before this node has found its cluster.
    pub(super) fn check_cluster(&self, cluster: &str) -> Result<(), Status> {
        let mine = self.cluster.borrow();
        if mine.is_empty() || *mine != cluster {
            return Err(Status::failed_precondition(format!("this node is of cluster `{}`, not `{cluster}`", *mine)));
        }
        Ok(())
    }

    /// Returns what Raft has last reported of itself.
    pub(super) fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Binds the store to a cluster before the first message of its members is accepted.
    pub(crate) async fn bind(&self, cluster: &str) -> Result<(), StoreError> {
        let mut bound = self.bound.lock().await;
        if bound.as_deref() != Some(cluster) {
            self.store.bind(cluster).await?;
            *bound = Some(cluster.to_owned());
        }
        Ok(())
    }

    pub(super) fn obstacle(&self) -> Option<String> {
        if let Some(reason) = &*self.ended.borrow() {
            return Some(format!("the placement log has ended: {reason}"));
        }
        if let Some(difference) = self.datagrams.as_ref().and_then(|datagrams| datagrams.clock_difference())
            && self.leadership.borrow().leader.is_none()
        {
            return Some(difference.to_string());
        }
        let leadership = self.leadership.borrow().clone();
        if !leadership.is_me
            && let Some(missing) = leadership.missing_majority(&self.peers.members())
        {
            return Some(missing);
        }
        if self.cluster.borrow().is_empty() || self.states.borrow().cluster.is_empty() {
            return Some(self.search.borrow().clone());
        }
        let missing = leadership.missing_voters(&self.peers.members()).join(", ");
        if leadership.leader.is_none() && !missing.is_empty() {
            return Some(format!(
                "no leader is elected; missing: {missing}. If that lasts, start these nodes with their data directories: \
                 after a stop of one node at a time, the last one has the only vote"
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
}
