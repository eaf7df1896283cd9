//! Finds the other nodes: their names, their addresses, and what each reports about itself.
//!
//! ```text
//! seeds: list, file, DNS, Kubernetes ─┬─▶ gossip (chitchat) ─▶ core: decodes ─▶ Members: the newest process of each name
//! this node's own Member ─────────────┘     └─▶ transport: encrypts the datagrams between nodes
//! ```
//!
//! **Invariant:** gossip is a hint. It finds addresses, and reports early that a node is gone. It never decides who owns a
//! module.

mod core;
mod discovery;
pub(crate) mod gossip;
pub(crate) mod identity;
pub(crate) mod own_address;
mod rival;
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
pub(crate) use discovery::kubernetes::{ConnectError as KubernetesError, connect as kubernetes_client};
pub(crate) use gossip::{Membership, Options};
pub(crate) use identity::Identity;
pub(crate) use outpost_placement::peer::{CallsInside, InstanceReport, Lifecycle, Stage};

/// The members as one node sees them: the newest process of each name. A new view shares the members that have not
/// changed.
pub(crate) type Members = BTreeMap<NodeId, Arc<Member>>;

/// A node, as it describes itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) generation: u64,
    /// The address at which other nodes reach the node, by TCP and UDP.
    pub(crate) address: SocketAddr,
    /// Whether the failure detector considers the node alive.
    pub(crate) alive: bool,
    /// Whether this node learned of the process only a few gossip rounds ago. The failure detector needs several heartbeats, so
    /// a new process may be running although it is not `alive`.
    pub(crate) is_new: bool,
    pub(crate) lifecycle: Lifecycle,
    /// Whether the node's process was told to end.
    pub(crate) ends: bool,
    /// The address at which clients reach the node; empty before the node serves.
    pub(crate) ingress: String,
    /// Whether the ingress speaks TLS.
    pub(crate) ingress_tls: bool,
    /// The address of the admin API; empty if there is none.
    pub(crate) admin: String,
    pub(crate) application: String,
    pub(crate) version: String,
    pub(crate) protocol: ProtocolLevel,
    pub(crate) raft_id: RaftId,
    /// Whether the node's log outlives its process.
    pub(crate) persistent: bool,
    /// The id of the cluster that the node belongs to; empty before the node knows it.
    pub(crate) cluster: String,
    /// The reason why the node does not trust its wall clock; empty if it does.
    pub(crate) clock_problem: String,
    pub(crate) lease: LeaseHealth,
    pub(crate) unready: Option<Unready>,
    pub(crate) labels: BTreeMap<String, String>,
    /// The modules that the node hosts, each with the state of its instance. A shard is listed only if it has an error, or
    /// if its move takes long. Only a few exclusive modules that serve are listed. The log knows the others.
    pub(crate) hosting: BTreeMap<ModuleName, InstanceReport>,
    pub(crate) troubles: BTreeMap<ModuleName, Trouble>,
    /// The calls a second and the KiB of the node's shards. The figures of a shard that has left fade out.
    pub(crate) shard_loads: BTreeMap<ModuleName, (u32, u32)>,
    /// The external modules, as the node reaches them.
    pub(crate) externals: BTreeMap<ModuleName, Reach>,
    pub(crate) pools: BTreeMap<ModuleName, PoolLoad>,
    pub(crate) load: Load,
    pub(crate) trust: TrustSummary,
}

impl Member {
    /// Creates a member of which nothing else is known.
    pub(crate) fn new(generation: u64, address: SocketAddr) -> Self {
        Self {
            generation,
            address,
            alive: false,
            is_new: false,
            lifecycle: Lifecycle::default(),
            ends: false,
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
            troubles: BTreeMap::new(),
            shard_loads: BTreeMap::new(),
            externals: BTreeMap::new(),
            pools: BTreeMap::new(),
            load: Load::default(),
            trust: TrustSummary::default(),
        }
    }

    /// Returns whether the node is alive, and neither draining nor stopping.
    pub(crate) fn is_available(&self) -> bool {
        self.alive && !self.ends && matches!(self.lifecycle, Lifecycle::Joining | Lifecycle::Ready)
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
        self.hosting.get(module).is_some_and(|hosted| hosted.state == Stage::Serving)
    }
}

/// Names each live node whose protocol level does not work with this node's, as texts for people. The log refuses such a
/// node, but the node may be unable to read the refusal.
pub(crate) fn protocol_problems(members: &Members) -> impl Iterator<Item = String> {
    let own = ProtocolLevel::CURRENT;
    let misfits = members.iter().filter(move |(_, member)| member.alive && !member.protocol.works_with(own));
    misfits.map(move |(node, member)| {
        format!(
            "{node} has protocol level {}, and this node has level {own}, so they can't be in one cluster; change the \
             version of Outpost by one level at a time",
            member.protocol
        )
    })
}

/// Returns whether a node with these troubles is not ready: a module keeps failing there, while another node does better. If
/// no node does, clients still need this one for the other modules.
pub(crate) fn is_failing(node: &NodeId, troubles: &BTreeMap<ModuleName, Trouble>, members: &Members) -> bool {
    fn is_exhausted(troubles: &BTreeMap<ModuleName, Trouble>) -> bool {
        troubles.values().any(|trouble| trouble.exhausted)
    }
    is_exhausted(troubles)
        && members.iter().any(|(name, other)| {
            name != node && other.alive && other.lifecycle == Lifecycle::Ready && !is_exhausted(&other.troubles)
        })
}

/// The health of a node's lease, as the node itself sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LeaseHealth {
    Missing,
    /// The node has lost its lease several times lately.
    Unstable,
    #[default]
    #[serde(other)] // has to be the last
    Held,
}

/// The reason why a starting node could not replace the nodes that run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Unready {
    /// The module that does not start; `None` if the node can't use the store.
    pub(crate) module: Option<ModuleName>,
    /// The error; empty while the first attempt is in progress.
    pub(crate) error: String,
}

/// The trouble that a node has with a module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Trouble {
    /// The worst come first.
    pub(crate) symptoms: Vec<Symptom>,
    /// The kinds of the problems that the module has now, such as `checkpoint`.
    pub(crate) problems: Vec<String>,
    /// Whether the module waits for its restart.
    pub(crate) down: bool,
    /// Whether the last run of the module's factory failed, or is overdue.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) cannot_start: bool,
    /// The reason why the module should be on another node.
    pub(crate) avoid: Option<String>,
    /// The reason why this node's calls have not reached the module lately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unreached: Option<String>,
    /// Whether the module keeps failing, and has not left.
    pub(crate) exhausted: bool,
}

/// One thing that is wrong with a module on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Symptom {
    /// The kind of problem, by which reports of several nodes are merged. Empty if only equal texts are merged.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) kind: String,
    pub(crate) text: String,
}

impl Symptom {
    /// The kind for instances that have failed, or can't start.
    pub(crate) const FAILED: &str = "failed";
    /// The kind for hosts that a calling node avoids.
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

/// The health of an external module's address, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reach {
    pub(crate) address: String,
    /// The number of servers that get calls.
    pub(crate) up: usize,
    pub(crate) known: usize,
    /// Whether the module can move to the address without a failed call.
    pub(crate) is_ready: bool,
    pub(crate) problem: Option<String>,
}

/// The part that a node has in a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PoolLoad {
    /// The mean number of the node's own calls that run or wait, in hundredths.
    pub(crate) demand: u32,
    /// The hosts that the demand of all nodes has needed lately.
    pub(crate) wanted: u16,
    /// Whether a call runs on the node.
    pub(crate) busy: bool,
    /// The reason why the hook has failed.
    pub(crate) problem: Option<String>,
}

/// The load of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Load {
    pub(crate) calls_in_flight: u64,
    pub(crate) connections: u64,
}
