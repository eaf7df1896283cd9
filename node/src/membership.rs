//! Cluster membership: discovers other nodes and tracks their addresses and self-reported state.
//!
//! ```text
//! seeds: list, file, DNS, Kubernetes ─┬─▶ gossip (chitchat) ─▶ core: decodes ─▶ Members: the newest process per name
//! the local node's Member ────────────┘     └─▶ transport: encrypts datagrams between nodes
//! ```
//!
//! **Invariant:** gossip is only a hint. It is used to discover addresses and to detect failed nodes early, but it
//! never decides which node owns a module.

mod core;
mod discovery;
mod duplicate_process;
mod fanout;
pub(crate) mod gossip;
pub(crate) mod identity;
pub(crate) mod own_address;
#[cfg(not(outpost_simulation))]
mod transport;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use outpost_placement::peer::Peer;
use outpost_proto::{
    id::{ModuleName, NodeId, RaftId},
    protocol::ProtocolLevel,
};
use serde::{Deserialize, Serialize};

use crate::security::TrustSummary;
pub(crate) use discovery::Seeds;
#[cfg(feature = "kubernetes-client")]
pub(crate) use discovery::kubernetes::{KubeClientError as KubernetesError, connect as kubernetes_client};
pub(crate) use gossip::{GossipOptions, Membership};
pub(crate) use identity::NodeIdentity;
pub(crate) use outpost_placement::peer::{InFlightCalls, InstanceReport, InstanceStage, Lifecycle};

/// The local node's view of the cluster. If several processes share a node name, only the newest is included.
///
/// Members are reference counted so that successive views can share unchanged entries.
pub(crate) type Members = BTreeMap<NodeId, Arc<Member>>;

/// The state that a node publishes about itself through gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    /// Distinguishes processes that share a node name. Increases with every restart.
    pub(crate) generation: u64,
    /// Address at which other nodes can reach this node, over both TCP and UDP.
    pub(crate) address: SocketAddr,
    /// Whether the failure detector considers the node alive.
    pub(crate) alive: bool,
    /// Whether the process was first seen within the last few gossip rounds.
    ///
    /// The failure detector needs several heartbeats before it reports a process as `alive`, so a new process may be
    /// running even though that flag is not set yet.
    pub(crate) is_new: bool,
    pub(crate) lifecycle: Lifecycle,
    /// Whether the node has received a shutdown request.
    pub(crate) shutting_down: bool,
    /// Address of the client-facing listener. Empty until the node starts serving.
    pub(crate) ingress: String,
    /// Whether the ingress uses TLS.
    pub(crate) ingress_tls: bool,
    /// Address of the admin API. Empty if the admin API is disabled.
    pub(crate) admin: String,
    pub(crate) application: String,
    pub(crate) version: String,
    pub(crate) protocol: ProtocolLevel,
    pub(crate) raft_id: RaftId,
    /// Whether the node's Raft log is persisted across restarts.
    pub(crate) persistent: bool,
    /// ID of the cluster that the node belongs to. Empty until the node has joined.
    pub(crate) cluster: String,
    /// Why the node considers its wall clock unreliable. Empty if the clock is healthy.
    pub(crate) clock_problem: String,
    pub(crate) lease: LeaseHealth,
    pub(crate) unready: Option<NotReadyReason>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Status of the module instances hosted on the node.
    ///
    /// To keep gossip messages small, a shard is only listed if it has an error or its move is slow. The list also caps
    /// the number of exclusive modules that are serving. The placement log has the complete assignment.
    pub(crate) hosting: BTreeMap<ModuleName, InstanceReport>,
    /// Health reports for the node's modules. Only modules that currently have problems are included.
    pub(crate) module_health: BTreeMap<ModuleName, ModuleHealth>,
    /// Load of each shard on the node, as calls per second and size in KiB. After a shard moves away, its values decay
    /// gradually.
    pub(crate) shard_loads: BTreeMap<ModuleName, (u32, u32)>,
    /// Reachability of each external module from this node.
    pub(crate) externals: BTreeMap<ModuleName, Reachability>,
    pub(crate) pools: BTreeMap<ModuleName, PoolLoad>,
    pub(crate) load: NodeLoad,
    pub(crate) trust: TrustSummary,
}

impl Member {
    /// Creates a member with default values for everything but the generation and address.
    pub(crate) fn new(generation: u64, address: SocketAddr) -> Self {
        Self {
            generation,
            address,
            alive: false,
            is_new: false,
            lifecycle: Lifecycle::default(),
            shutting_down: false,
            ingress: String::new(),
            ingress_tls: false,
            admin: String::new(),
            application: String::new(),
            version: String::new(),
            protocol: ProtocolLevel::CURRENT,
            raft_id: 0,
            persistent: false,
            cluster: String::new(),
            clock_problem: String::new(),
            lease: LeaseHealth::default(),
            unready: None,
            labels: BTreeMap::new(),
            hosting: BTreeMap::new(),
            module_health: BTreeMap::new(),
            shard_loads: BTreeMap::new(),
            externals: BTreeMap::new(),
            pools: BTreeMap::new(),
            load: NodeLoad::default(),
            trust: TrustSummary::default(),
        }
    }

    /// Returns `true` if the node is alive and is neither draining nor shutting down.
    pub(crate) fn is_available(&self) -> bool {
        self.alive && !self.shutting_down && matches!(self.lifecycle, Lifecycle::Joining | Lifecycle::Ready)
    }
}

impl Peer for Member {
    fn generation(&self) -> u64 {
        self.generation
    }

    fn is_same_process(&self, other: &Self) -> bool {
        self.generation == other.generation && self.address == other.address
    }

    fn is_alive(&self) -> bool {
        self.alive
    }

    fn lifecycle(&self) -> Lifecycle {
        self.lifecycle
    }

    fn label(&self, label: &str) -> Option<&str> {
        self.labels.get(label).map(String::as_str)
    }

    fn serves(&self, module: &ModuleName) -> bool {
        self.hosting.get(module).is_some_and(|hosted| hosted.state == InstanceStage::Serving)
    }
}

/// Returns a message for each live node whose protocol level is incompatible with the local node's.
///
/// The leader rejects such a node when it tries to register, but the node may be unable to decode the rejection, so the
/// mismatch is also detected through gossip.
pub(crate) fn protocol_problems(members: &Members) -> impl Iterator<Item = String> {
    let own = ProtocolLevel::CURRENT;
    let incompatible = members.iter().filter(move |(_, member)| member.alive && !member.protocol.works_with(own));
    incompatible.map(move |(node, member)| {
        format!(
            "node `{node}` uses protocol level {}, which is incompatible with this node's level {own}; upgrade or \
             downgrade Outpost one protocol level at a time",
            member.protocol
        )
    })
}

/// Returns `true` if `node` should report itself as not ready because one of its modules keeps failing.
///
/// This only applies while at least one other ready node has no such failures. If there is no such node, `node` stays
/// ready so that clients can still reach its working modules.
pub(crate) fn is_failing(node: &NodeId, module_health: &BTreeMap<ModuleName, ModuleHealth>, members: &Members) -> bool {
    fn is_exhausted(module_health: &BTreeMap<ModuleName, ModuleHealth>) -> bool {
        module_health.values().any(|health| health.exhausted)
    }
    is_exhausted(module_health)
        && members.iter().any(|(name, other)| {
            name != node && other.alive && other.lifecycle == Lifecycle::Ready && !is_exhausted(&other.module_health)
        })
}

/// The health of a node's lease, as reported by the node itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LeaseHealth {
    Missing,
    /// The node has recently lost its lease several times.
    Unstable,
    /// The node is diskless, and its heartbeats don't reach the store.
    NoHeartbeat,
    #[default]
    #[serde(other)] // serde requires this variant to be last
    Held,
}

/// The reason why a node that is starting up is not yet ready to replace an existing node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NotReadyReason {
    /// The module that fails to start, or `None` if the node cannot use the store.
    pub(crate) module: Option<ModuleName>,
    /// The most recent error. Empty while the first attempt is in progress.
    pub(crate) error: String,
}

/// The health of a module on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ModuleHealth {
    /// Observed symptoms, ordered from most to least severe.
    pub(crate) symptoms: Vec<Symptom>,
    /// The types of problem that the module currently has, such as `backlog`.
    pub(crate) problems: Vec<String>,
    /// Whether the module is waiting to be restarted.
    pub(crate) down: bool,
    /// Whether the module's factory failed or exceeded its timeout the last time it ran.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) cannot_start: bool,
    /// The reason why the scheduler should place the module on a different node, if any.
    pub(crate) avoid: Option<String>,
    /// The reason why recent calls from this node could not reach the module, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unreached: Option<String>,
    /// Whether the module keeps failing and has not been moved to another node.
    pub(crate) exhausted: bool,
}

/// A single problem observed with a module on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Symptom {
    /// The kind of problem, used to merge reports from different nodes. If empty, only reports with identical text are
    /// merged.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) kind: String,
    pub(crate) text: String,
}

impl Symptom {
    /// The symptom kind used when an instance has failed or cannot start.
    pub(crate) const FAILED: &str = "failed";
    /// The symptom kind used when a calling node has ejected a host from load balancing.
    pub(crate) const EJECTED: &str = "ejected";

    pub(crate) fn new(kind: &str, text: String) -> Self {
        Self { kind: kind.to_owned(), text }
    }
}

impl From<String> for Symptom {
    fn from(text: String) -> Self {
        Self::new("", text)
    }
}

/// Describes whether a particular node can reach an external module's address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reachability {
    pub(crate) address: String,
    /// Number of servers that are currently receiving calls.
    pub(crate) up: usize,
    pub(crate) known: usize,
    /// Whether the module can be moved to this address without causing calls to fail.
    pub(crate) is_ready: bool,
    pub(crate) problem: Option<String>,
}

/// One node's contribution to the load of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PoolLoad {
    /// Average number of running or queued calls that originate on this node, multiplied by 100.
    pub(crate) demand: u32,
    /// Number of hosts needed to meet the recent cluster-wide demand.
    pub(crate) wanted: u16,
    /// Whether a call is currently running on this node.
    pub(crate) busy: bool,
    /// The error from the pool's scaling hook, if it failed.
    pub(crate) problem: Option<String>,
}

/// Load statistics for a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeLoad {
    pub(crate) calls_in_flight: u64,
    pub(crate) connections: u64,
}
