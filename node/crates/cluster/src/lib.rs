//! Cluster membership and coordination: gossip finds the nodes, and the store decides.
//!
//! ```text
//!  store ◀─ renewal ─▶ lease table ─┬─▶ addresses ─▶ gossip (chitchat) ─▶ Members ─┐
//!    ▲                              └─▶ leader, expired leases ────────────────────┼─▶ planner
//!    └───── log ─▶ State ──────────────────────────────────────────────────────────┘     │
//!            ▲───────────────────────────────────────────────────────────────── changes ─┘
//! ```
//!
//! **Invariant:** gossip is only a hint. It spreads what nodes report about themselves and detects failed nodes early,
//! but it never decides which node owns a module.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-security`, `outpost-store` and `outpost-rs-core`.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

mod core;
mod fanout;
pub(crate) mod gossip;
pub mod lease;
pub mod log;
pub mod own_address;
pub mod planner;
mod switched_transport;
#[cfg(not(outpost_simulation))]
mod transport;
pub mod view;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use outpost_core::health::{LeaseHealth, ModuleHealth};
use outpost_placement::{StoreLineage, peer::Peer};
use outpost_proto::{
    id::{ModuleName, NodeId},
    protocol::ProtocolLevel,
};
use outpost_security::TrustSummary;
use serde::{Deserialize, Serialize};

pub use gossip::{GossipOptions, Membership};
pub use lease::table::{LeaderContact, Leadership};
pub use log::{Log, ProposeError};
pub use outpost_placement::peer::{InFlightCalls, InstanceReport, InstanceStage, Lifecycle};
pub use view::{Forecast, LeaseView};

/// The local node's view of the cluster. If several processes share a node name, only the newest is included.
///
/// Members are reference counted so that successive views can share unchanged entries.
pub type Members = BTreeMap<NodeId, Arc<Member>>;

/// The state that a node publishes about itself through gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Distinguishes processes that share a node name. Increases with every restart.
    pub generation: u64,
    /// Address at which other nodes can reach this node, over both TCP and UDP.
    pub address: SocketAddr,
    /// Whether the failure detector considers the node alive.
    pub alive: bool,
    /// Whether the process was first seen within the last few gossip rounds.
    ///
    /// The failure detector needs several heartbeats before it reports a process as `alive`, so a new process may be
    /// running even though that flag is not set yet.
    pub is_new: bool,
    pub lifecycle: Lifecycle,
    /// Whether the node has received a shutdown request.
    pub shutting_down: bool,
    /// Address of the client-facing listener. Empty until the node starts serving.
    pub ingress: String,
    /// Whether the ingress uses TLS.
    pub ingress_tls: bool,
    /// Address of the admin API. Empty if the admin API is disabled.
    pub admin: String,
    pub application: String,
    pub version: String,
    pub protocol: ProtocolLevel,
    /// The instance of the store that the node uses.
    pub store: StoreLineage,
    /// ID of the cluster that the node belongs to.
    pub cluster: String,
    /// Why the node considers its wall clock unreliable. Empty if the clock is healthy.
    pub clock_problem: String,
    pub lease: LeaseHealth,
    pub unready: Option<NotReadyReason>,
    pub labels: BTreeMap<String, String>,
    /// Status of the module instances hosted on the node.
    ///
    /// To keep gossip messages small, a shard is only listed if it has an error or its move is slow. The list also caps
    /// the number of exclusive modules that are serving. The placement log has the complete assignment.
    pub hosting: BTreeMap<ModuleName, InstanceReport>,
    /// Health reports for the node's modules. Only modules that currently have problems are included.
    pub module_health: BTreeMap<ModuleName, ModuleHealth>,
    /// Load of each shard on the node, as calls per second and size in KiB. After a shard moves away, its values decay
    /// gradually.
    pub shard_loads: BTreeMap<ModuleName, (u32, u32)>,
    /// Reachability of each external module from this node.
    pub externals: BTreeMap<ModuleName, Reachability>,
    pub pools: BTreeMap<ModuleName, PoolLoad>,
    pub load: NodeLoad,
    pub trust: TrustSummary,
}

impl Member {
    /// Creates a member with default values for everything but the generation and address.
    pub fn new(generation: u64, address: SocketAddr) -> Self {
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
            store: StoreLineage::default(),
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
    pub fn is_available(&self) -> bool {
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
/// The log rejects such a node when it tries to register, but the node is already gossiping by then.
pub fn protocol_problems(members: &Members) -> impl Iterator<Item = String> {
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
pub fn is_failing(node: &NodeId, module_health: &BTreeMap<ModuleName, ModuleHealth>, members: &Members) -> bool {
    fn is_exhausted(module_health: &BTreeMap<ModuleName, ModuleHealth>) -> bool {
        module_health.values().any(|health| health.exhausted)
    }
    is_exhausted(module_health)
        && members.iter().any(|(name, other)| {
            name != node && other.alive && other.lifecycle == Lifecycle::Ready && !is_exhausted(&other.module_health)
        })
}

/// The reason why a node that is starting up is not yet ready to replace an existing node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotReadyReason {
    /// The module that fails to start, or `None` if the node cannot use the store or reach the other nodes.
    pub module: Option<ModuleName>,
    /// The most recent error. Empty while the first attempt is in progress.
    pub error: String,
}

/// Describes whether a particular node can reach an external module's address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reachability {
    pub address: String,
    /// Number of servers that are currently receiving calls.
    pub up: usize,
    pub known: usize,
    /// Whether the module can be moved to this address without causing calls to fail.
    pub is_ready: bool,
    pub problem: Option<String>,
}

/// One node's contribution to the load of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolLoad {
    /// Average number of running or queued calls that originate on this node, multiplied by 100.
    pub demand: u32,
    /// Number of hosts needed to meet the recent cluster-wide demand.
    pub wanted: u16,
    /// Whether a call is currently running on this node.
    pub busy: bool,
    /// The error from the pool's scaling hook, if it failed.
    pub problem: Option<String>,
}

/// Load statistics for a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLoad {
    pub calls_in_flight: u64,
    pub connections: u64,
}
