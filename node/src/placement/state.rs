//! The state machine of the placement log. Pure: nodes that apply the same commands in the same order have the same state.
//!
//! Each module has an assignment with a version. A change names the version that it was made for. If the assignment has
//! another version by now, the change does nothing. So a delayed change can never undo a later one, even where the epoch is
//! the same again, for example after a move that was given up.
//!
//! ```text
//!                        ┌───── AbortMove ─────┐
//!                        ▼                     │
//! (none) ─ Assign ─▶ settled ─ BeginMove ─▶ moving ─ Handover ─▶ handed over, epoch + 1 ─ Moved ─▶ settled
//!                        ▲                                            │
//!                        └── TakeBack, or Assign (take-over), epoch + 1
//! ```
//!
//! **The log does not decide who serves a module that is being handed over.** The two nodes settle this between themselves.
//! The source serves until it releases the module, which it can't take back. Then the target serves, and reports so. So
//! nobody waits for a log entry while no node serves.
//!
//! `TakeBack` is for a source that has not released the module, or for a target that has never served. If these nodes can't
//! be asked, the module is taken over, as from any owner.

mod adoption;
mod batch;
mod copy_on_write;
mod external;
mod programs;
mod split;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytesize::ByteSize;
use outpost_proto::{
    admin::v1::AuditEntry,
    id::{Epoch, Incarnation, ModuleName, NodeId, RaftId, Timestamp},
};
use serde::{Deserialize, Serialize};

use super::{
    assignment::{Assignment, AssignmentChange, Hosting, Loss, Move, MoveCause, Source, Version},
    audit::Audit,
    interface::Interface,
    shards::{Sharding, Shards},
    spec::{Kind, Spec, StateClass},
};
pub(crate) use adoption::Claim;
use copy_on_write::CopyOnWrite;
pub(crate) use programs::Packed;
pub(crate) use split::Split;

/// The number of spec versions that are kept for a rollback.
const HISTORY: usize = 20;
/// The number of events that are kept.
const EVENTS: usize = 256;
/// The number of operators' requests that are remembered. A node repeats a request for ten seconds at most.
const REQUESTS: usize = 256;

/// A node that gets no answer may propose its leave again within this time, in milliseconds.
pub(crate) const LEAVE_REPEATED_MS: u64 = 60_000;

/// All decisions of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// The index of the last entry that was applied.
    pub(crate) index: u64,
    /// The cluster's identity, made up by the first entry. Empty before.
    pub(crate) cluster: String,
    pub(crate) nodes: CopyOnWrite<BTreeMap<NodeId, Node>>,
    /// The interfaces of the modules on nodes that have not left, by digest.
    pub(crate) interfaces: CopyOnWrite<BTreeMap<String, Known>>,
    /// The index of the entry that brought the last new interface, or the last new version of the program.
    pub(crate) interfaces_since: u64,
    /// The assignments of the modules. Earlier versions called them parts, so the log still does.
    #[serde(rename = "parts")]
    pub(crate) assignments: BTreeMap<ModuleName, Assignment>,
    #[serde(skip_serializing_if = "Shards::is_empty")]
    pub(crate) shards: Shards,
    /// The kept versions of the spec, the newest last. Never empty once a spec was set.
    pub(crate) specs: CopyOnWrite<VecDeque<SpecVersion>>,
    /// The highest epoch that an earlier cluster has used. Each new epoch is above it.
    pub(crate) epochs_above: Epoch,
    /// The claims of the modules whose data an operator has adopted from another cluster.
    pub(crate) adoptions: BTreeMap<ModuleName, Claim>,
    /// The last loss that a node has reported for each module, apart from those of take-overs.
    pub(crate) losses: BTreeMap<ModuleName, Loss>,
    /// Members that must never come back, since a log may name them.
    pub(crate) retired: BTreeSet<RaftId>,
    /// The number of members that an operator wants to vote; 0 leaves it to the cluster.
    pub(crate) voters_set: u32,
    pub(crate) events: VecDeque<Arc<Event>>,
    /// The audit log of the operators' changes.
    pub(crate) audit: CopyOnWrite<Audit>,
    /// The ids of the operators' last changes, each with the index of its entry.
    pub(crate) requests: CopyOnWrite<VecDeque<(u64, u64)>>,
}

/// The modules of a program.
pub(crate) type Declarations = Arc<BTreeMap<ModuleName, Declared>>;

/// A node that has joined.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) generation: u64,
    /// The identity of the node's data directory: 128 random bits in hexadecimal.
    pub(crate) marker: String,
    /// The generation of the node's first process with that data directory.
    #[serde(default)]
    pub(crate) marker_since: u64,
    pub(crate) raft_id: RaftId,
    /// The random number of the node's last start. Empty if the node has no data directory, or runs an earlier version.
    #[serde(default)]
    pub(crate) start: String,
    /// Whether the node's log outlives its process. Only then may the node vote beside others.
    pub(crate) persistent: bool,
    /// The highest epoch that the node knows of an earlier cluster.
    #[serde(default)]
    pub(crate) epochs_above: Epoch,
    /// The time for which the node believes that nobody takes over from it, in milliseconds.
    #[serde(default)]
    pub(crate) lease_ms: u64,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) application: String,
    pub(crate) version: String,
    /// The index of the entry with which the first node of this version registered.
    #[serde(default)]
    pub(crate) version_since: u64,
    /// The modules of the node's program. Nodes with equal programs share one map, since each entry of the log copies the state.
    pub(crate) modules: Declarations,
    /// Whether the node gets no new modules.
    #[serde(default)]
    pub(crate) cordoned: bool,
    /// Whether the node also gives away what it hosts, and does not vote.
    #[serde(default)]
    pub(crate) draining: bool,
    /// Whether the node gives away even modules whose state can't move. An operator has asked for this.
    #[serde(default)]
    pub(crate) lets_go: bool,
    /// Whether the node has left. It then hosts nothing any more.
    #[serde(default)]
    pub(crate) left: bool,
    /// The time at which the node left.
    #[serde(default)]
    pub(crate) left_at: Timestamp,
    /// Whether the node's version forgets nodes that leave again. All versions must have the same state.
    #[serde(default)]
    pub(crate) forgets: bool,
    /// Whether the node's version reads shards. An earlier version drops this from the records that it stores.
    #[serde(default)]
    pub(crate) reads_shards: bool,
    /// Whether the node keeps checkpoints in its data directory, where no other node finds them.
    #[serde(default)]
    pub(crate) keeps_checkpoints: bool,
    /// Tells apart two programs of one version, by their files. Empty if that is not possible.
    #[serde(default)]
    pub(crate) build: String,
}

/// A module as its registration declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Declared {
    /// The kind that the module has if the spec names none.
    pub(crate) kind: Kind,
    /// The class of the module's state.
    #[serde(default)]
    pub(crate) state: StateClass,
    /// Full names of the module's services.
    pub(crate) services: Vec<String>,
    /// The digest of the services' descriptors, if the program has some.
    #[serde(default)]
    pub(crate) interface: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sharding: Option<Sharding>,
    /// Whether the program has no code for the module. An earlier version drops this, so no decision depends on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) external: bool,
}

/// An interface that a module has on some nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The index of the entry with which the first of these nodes registered.
    pub(crate) since: u64,
    pub(crate) interface: Interface,
}

/// A version of the spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpecVersion {
    /// The number of the version, from 1. Version 0 is the empty spec of a new cluster, and is never in the list.
    pub(crate) version: u64,
    pub(crate) spec: Spec,
    pub(crate) by: String,
    pub(crate) at: Timestamp,
    pub(crate) why: String,
}

/// An event that an operator may want to know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// The index of the entry that the event is about.
    pub(crate) index: u64,
    pub(crate) at: Timestamp,
    /// The kind of the event, such as "node-joined" or "move-begun". Scripts may rely on these words.
    pub(crate) kind: String,
    pub(crate) module: Option<ModuleName>,
    pub(crate) node: Option<NodeId>,
    /// The name of who asked for the change, or the leader's name if nobody did.
    pub(crate) by: String,
    /// The whole event as text, for people.
    pub(crate) text: String,
}

impl Event {
    /// Returns whether the event comes from a [`Notice`].
    pub(crate) fn is_notice(&self) -> bool {
        ["task-", "module-", "entity-", "problem-", "reminders-", "state-lost"]
            .iter()
            .any(|prefix| self.kind.starts_with(prefix))
    }
}

/// A command, with its author and its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    pub(crate) at: Timestamp,
    /// The operator or the node that proposes the command.
    pub(crate) by: String,
    /// The operator's request. `None` if no operator asked for the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) asked: Option<Asked>,
    /// An event that takes the place of the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) notice: Option<Notice>,
    pub(crate) command: Command,
}

impl Proposal {
    /// Returns a proposal that no operator has asked for.
    pub(crate) fn new(at: Timestamp, by: String, command: Command) -> Self {
        Self { at, by, asked: None, notice: None, command }
    }

    /// Returns a proposal that only adds an event. Earlier versions skip the notice, and reject the command, since no
    /// assignment has this version. So they can read a log with notices, even after a rollback.
    pub(crate) fn of_notice(at: Timestamp, node: &NodeId, notice: Notice) -> Self {
        let (module, change) = (notice.module.clone(), AssignmentChange::AbortMove);
        let nothing = Command::Assignment { module, expect: Version::MAX, change, why: String::new() };
        Self { notice: Some(notice), ..Self::new(at, node.to_string(), nothing) }
    }
}

/// An event of supervision on the node that proposes it. No decision depends on a notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub(crate) module: ModuleName,
    pub(crate) kind: String,
    pub(crate) text: String,
}

impl Notice {
    /// The kind of a notice that `outpost status` shows as a loss.
    pub(crate) const STATE_LOST: &str = "state-lost";
}

/// A request of an operator, in the words of the node that received it. So all versions of the program write the same audit
/// log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Asked {
    /// A random number. It stays the same if the node proposes the request again, since it has lost the answer.
    pub(crate) id: u64,
    pub(crate) node: String,
    /// The address that the operator called from.
    pub(crate) from: String,
    /// The name of the method that the operator called.
    pub(crate) kind: String,
    pub(crate) text: String,
}

/// A change of the state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Command {
    /// Founds the cluster. This is the first entry of its log.
    Found { cluster: String },
    /// Registers a node that has started, for the first time or again.
    Register {
        node: NodeId,
        record: Node,
        /// The node's interfaces that it did not find in the state.
        #[serde(default)]
        brings: BTreeMap<String, Interface>,
        /// The index of the state with whose interfaces the node has compared its own.
        #[serde(default)]
        compared: u64,
        /// Earlier starts on the node's data directory, back to the last one that the cluster knows.
        #[serde(default)]
        before: Vec<String>,
    },
    /// Marks a node as left. It has stopped, and has handed over what it hosted. If the node left more than a minute
    /// earlier, removes it. A node that comes back after that joins as it did the first time, with or without its data.
    Leave(Incarnation),
    /// Removes a node that will not come back.
    Forget(NodeId),
    /// Sets whether a node may get new modules. If it may, this also ends a drain of the node.
    Cordon { node: NodeId, cordoned: bool },
    /// Lets a node give away everything that others can host, and get nothing new.
    Drain {
        node: NodeId,
        why: String,
        /// Whether the node also gives away modules whose state can't move.
        #[serde(default)]
        lose_state: bool,
    },
    /// Sets how many members should vote: 1, 3 or 5; 0 leaves it to the cluster.
    SetVoters { count: u32 },
    /// Replaces version `expect` of the spec.
    SetSpec { expect: u64, spec: Spec, why: String },
    /// Changes a module's assignment, if it still has version `expect`; 0 stands for no assignment.
    /// The log of earlier versions calls an assignment a part.
    #[serde(rename = "part")]
    Assignment { module: ModuleName, expect: Version, change: AssignmentChange, why: String },
    /// Lets a module take its database over from another cluster.
    Adopt { module: ModuleName, from: String },
    /// Begins to split a module or a shard.
    Split(Split),
    /// Changes the assignments of many shards. Each change is accepted or refused by itself.
    Batch(Vec<Command>),
}

/// The reason why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CommandRejected {
    #[error("the cluster was founded already")]
    Founded,
    #[error("`{0}` is not a node of this cluster")]
    NoNode(NodeId),
    #[error("node `{node}` has started again since: generation {known} is newer than {seen}")]
    Superseded { node: NodeId, known: u64, seen: u64 },
    #[error(
        "the data directory of node `{0}` belonged to a node that was forgotten or replaced; delete the directory, so that it joins as a new one"
    )]
    Retired(NodeId),
    #[error(
        "the data directory of node `{node}` is a copy of the directory of node `{of}`, or an old backup of it, and \
         that node has started since; delete the directory, so that the node joins as a new one"
    )]
    Copied { node: NodeId, of: NodeId },
    #[error("nodes with another version have joined since node `{node}` compared itself with them, by entry {index}")]
    Uncompared { node: NodeId, index: u64 },
    #[error("node `{0}` still hosts modules; stop it, and wait until other nodes host them")]
    StillThere(NodeId),
    #[error("the number of voters is {0}; it must be 1, 3 or 5, or 0 for automatic")]
    Voters(u32),
    #[error("the placement is at version {current}, not {expected}: somebody has changed it; look at it again")]
    SpecChanged { expected: u64, current: u64 },
    #[error("module `{module}` was changed in between: its record is at version {current}, not {expected}")]
    PartChanged { module: ModuleName, expected: Version, current: Version },
    #[error("can't make this change to module `{module}`: {problem}")]
    Phase { module: ModuleName, problem: String },
    #[error(
        "this version would give a key of module `{module}` two owners: {problem}; keep the key, or rename the module"
    )]
    OtherKey { module: ModuleName, problem: String },
}

/// The result of a command: the index of its entry, or the reason why the command changed nothing.
pub(crate) type Outcome = Result<u64, CommandRejected>;

impl State {
    /// Returns the spec in force, with its version.
    pub(crate) fn spec(&self) -> (u64, &Spec) {
        static NONE: std::sync::LazyLock<Spec> = std::sync::LazyLock::new(Spec::default);
        self.specs.back().map_or((0, &*NONE), |current| (current.version, &current.spec))
    }

    /// Returns the incarnation of a node that is in force, if the node has not left.
    pub(crate) fn incarnation(&self, node: &NodeId) -> Option<Incarnation> {
        let record = self.nodes.get(node).filter(|record| !record.left)?;
        Some(Incarnation { node: node.clone(), generation: record.generation })
    }

    /// Returns the incarnation in force of each node that has not left.
    pub(crate) fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.nodes.keys().filter_map(|node| self.incarnation(node))
    }

    /// Applies the log entry with this index. An operator's request is applied once: a copy gets the first one's outcome.
    pub(crate) fn apply(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        self.index = index;
        if let Some(asked) = &proposal.asked
            && let Some((_, first)) = self.requests.iter().find(|(id, _)| *id == asked.id)
        {
            return Ok(*first);
        }
        let events = match (&proposal.notice, &proposal.command) {
            (Some(Notice { module, kind, text }), _) => {
                if kind == Notice::STATE_LOST {
                    self.losses.insert(module.clone(), Loss { index, at: proposal.at, text: text.clone() });
                }
                vec![(kind.as_str(), Some(module.clone()), NodeId::parse(&proposal.by).ok(), text.clone())]
            }
            (None, Command::Batch(_)) => self.apply_batch(index, proposal)?,
            (None, command) => vec![self.change(index, proposal, command)?],
        };
        let Proposal { at, by, asked, .. } = proposal;
        if let Some(Asked { id, node, from, kind, text }) = asked {
            self.requests.push_back((*id, index));
            if self.requests.len() > REQUESTS {
                self.requests.pop_front();
            }
            let (by, from) = (by.clone(), format!("{from} at {node}"));
            let (kind, text) = (kind.clone(), text.clone());
            self.audit.add(AuditEntry { index, at_ms: at.0, by, from, kind, text, hash: String::new() });
        }
        for (kind, module, node, text) in events {
            let event = Event { index, at: *at, kind: kind.to_owned(), module, node, by: by.clone(), text };
            self.events.push_back(Arc::new(event));
            if self.events.len() > EVENTS {
                // A module that keeps failing must not push all other events out.
                let crowded = self.events.iter().filter(|event| event.is_notice()).count() > EVENTS / 2;
                let oldest = self.events.iter().position(|event| !crowded || event.is_notice());
                self.events.remove(oldest.unwrap_or_default());
            }
        }
        Ok(index)
    }

    /// Checks that an assignment has a version. A module that was split has none, and never gets one again.
    fn is_at(&self, module: &ModuleName, expected: Version) -> Result<(), CommandRejected> {
        let current = self.assignments.get(module).map_or(0, |assignment| assignment.version);
        let exists = if module.is_shard() { self.shards.has(module) } else { !self.shards.is_split(module.as_str()) };
        if exists && current == expected {
            Ok(())
        } else {
            Err(CommandRejected::PartChanged { module: module.clone(), expected, current })
        }
    }

    fn change(&mut self, index: u64, proposal: &Proposal, command: &Command) -> Result<Told, CommandRejected> {
        match command {
            Command::Batch(_) => unreachable!("a batch is applied by its members"),
            Command::Split(split) => self.begin_split(index, proposal, split),
            Command::Adopt { module, from } => Ok(self.adopt(index, module, from)),
            Command::Found { cluster } => {
                if !self.cluster.is_empty() {
                    return Err(CommandRejected::Founded);
                }
                self.cluster.clone_from(cluster);
                Ok(("cluster-founded", None, None, format!("cluster {cluster} was founded")))
            }
            Command::Register { node, record, brings, compared, before } => {
                self.register(index, node, record, brings, (*compared, before))
            }
            Command::Leave(incarnation) => {
                let hosts = self.assignments.values().any(|assignment| assignment.names(&incarnation.node));
                let record = self.node(&incarnation.node)?;
                if record.generation != incarnation.generation {
                    return Err(superseded(incarnation, record.generation));
                }
                let long_ago = record.left && proposal.at.0 > record.left_at.0 + LEAVE_REPEATED_MS;
                // An operator's cordon or drain holds until the operator ends it.
                if long_ago && record.left_at != Timestamp(0) && !hosts && !record.cordoned {
                    self.nodes.remove(&incarnation.node);
                    return Ok(told_of_node(
                        "node-forgotten",
                        &incarnation.node,
                        format!("{} was forgotten: it left long ago", incarnation.node),
                    ));
                }
                // An earlier version does not note the time.
                if !record.left || record.left_at == Timestamp(0) {
                    (record.left, record.left_at) = (true, proposal.at);
                }
                self.drop_interfaces();
                Ok(told_of_node("node-left", &incarnation.node, format!("{} has left", incarnation.node)))
            }
            Command::Forget(node) => {
                let hosts = self.assignments.values().any(|assignment| assignment.names(node));
                let record = self.node(node)?;
                // A crashed node can be forgotten too, once other nodes have what it hosted.
                if !record.left && hosts {
                    return Err(CommandRejected::StillThere(node.clone()));
                }
                let raft_id = record.raft_id;
                self.retired.insert(raft_id);
                self.nodes.remove(node);
                self.drop_interfaces();
                Ok(told_of_node("node-forgotten", node, format!("{node} was forgotten")))
            }
            Command::Cordon { node, cordoned } => {
                let record = self.node(node)?;
                record.cordoned = *cordoned;
                record.draining &= *cordoned;
                record.lets_go &= *cordoned;
                let (kind, text) = if *cordoned {
                    ("node-cordoned", format!("{node} gets nothing new"))
                } else {
                    ("node-uncordoned", format!("{node} may get modules again"))
                };
                Ok(told_of_node(kind, node, text))
            }
            Command::Drain { node, why, lose_state } => {
                let record = self.node(node)?;
                (record.cordoned, record.draining) = (true, true);
                record.lets_go |= lose_state;
                let why = if why.is_empty() { String::new() } else { format!(": {why}") };
                Ok(told_of_node("node-drained", node, format!("{node} is to give away what it hosts{why}")))
            }
            Command::SetVoters { count } => {
                if ![0, 1, 3, 5].contains(count) {
                    return Err(CommandRejected::Voters(*count));
                }
                self.voters_set = *count;
                let text = match count {
                    0 => "the cluster chooses how many members vote".to_owned(),
                    count => format!("{count} members are to vote"),
                };
                Ok(("voters-set", None, None, text))
            }
            Command::SetSpec { expect, spec, why } => {
                let (current, _) = self.spec();
                if current != *expect {
                    return Err(CommandRejected::SpecChanged { expected: *expect, current });
                }
                let (by, at, version) = (proposal.by.clone(), proposal.at, current + 1);
                self.specs.push_back(SpecVersion { version, spec: spec.clone(), by, at, why: why.clone() });
                if self.specs.len() > HISTORY {
                    self.specs.pop_front();
                }
                let why = if why.is_empty() { String::new() } else { format!(": {why}") };
                Ok(("spec-changed", None, None, format!("the placement is now version {version}{why}")))
            }
            Command::Assignment { module, expect, change, why } => {
                self.is_at(module, *expect)?;
                let (kind, node, text) = self.change_part(index, proposal, module, change, why)?;
                let why = if why.is_empty() { String::new() } else { format!(": {why}") };
                Ok((kind, Some(module.clone()), node, format!("{text}{why}")))
            }
        }
    }

    fn register(
        &mut self,
        index: u64,
        node: &NodeId,
        record: &Node,
        brings: &BTreeMap<String, Interface>,
        (compared, before): (u64, &[String]),
    ) -> Result<Told, CommandRejected> {
        if self.retired.contains(&record.raft_id) {
            return Err(CommandRejected::Retired(node.clone()));
        }
        // Otherwise one node would be taken for the other.
        let taken =
            |(other, known): &(&NodeId, &Node)| *other != node && !known.left && known.raft_id == record.raft_id;
        if let Some((of, _)) = self.nodes.iter().find(taken) {
            return Err(CommandRejected::Copied { node: node.clone(), of: of.clone() });
        }
        let mut record = record.clone();
        record.marker_since = record.generation;
        let mut text = format!("{node} has joined");
        if let Some(known) = self.nodes.get(node) {
            if known.generation >= record.generation {
                let (known, seen) = (known.generation, record.generation);
                // The node has registered before, but did not get the answer.
                if known == seen && self.nodes[node].marker == record.marker {
                    return Ok(told_of_node("node-joined", node, text));
                }
                return Err(CommandRejected::Superseded { node: node.clone(), known, seen });
            }
            let told = !known.start.is_empty() && !record.start.is_empty();
            if told && known.marker == record.marker && !before.contains(&known.start) {
                return Err(CommandRejected::Copied { node: node.clone(), of: node.clone() });
            }
            (record.cordoned, record.draining) = (known.cordoned, known.draining);
            record.lets_go = known.lets_go;
            if known.marker == record.marker {
                record.marker_since = known.marker_since;
            }
            text = format!("{node} has started again");
            if known.raft_id != record.raft_id {
                text = format!("{node} has started again with another data directory");
            }
        }
        self.admit_keys(&record)?;
        let interfaces = || record.modules.values().filter_map(|declared| declared.interface.as_ref());
        let unknown: Vec<&String> = interfaces().filter(|digest| !self.interfaces.contains_key(*digest)).collect();
        let brought = unknown.iter().all(|digest| brings.contains_key(*digest));
        if !brought || (compared < self.interfaces_since && interfaces().next().is_some()) {
            return Err(CommandRejected::Uncompared { node: node.clone(), index });
        }
        for digest in unknown {
            let known = Known { since: index, interface: brings[digest].clone() };
            self.interfaces.insert(digest.clone(), known);
            self.interfaces_since = index;
        }
        let same = |known: &&Node| !known.left && known.version == record.version;
        let since = self.nodes.values().filter(same).map(|known| known.version_since).min();
        record.version_since = since.unwrap_or_else(|| {
            self.interfaces_since = index;
            index
        });
        if let Some(replaced) = self.nodes.get(node).cloned() {
            if replaced.raft_id != record.raft_id {
                self.retired.insert(replaced.raft_id);
            }
            self.give_up_changed(index, node, &replaced, &record);
        }
        self.begin_epochs_above(index, record.epochs_above);
        self.learn_keys(&record);
        self.nodes.insert(node.clone(), record);
        self.share_programs();
        self.drop_interfaces();
        Ok(told_of_node("node-joined", node, text))
    }

    /// Makes each new epoch higher than `above`. Modules with a store of their own get a higher epoch at once, since the
    /// store may know the old one. They lose nothing: their state is in the store.
    fn begin_epochs_above(&mut self, index: u64, above: Epoch) {
        if above <= self.epochs_above {
            return;
        }
        self.epochs_above = above;
        let classes: BTreeMap<ModuleName, StateClass> =
            self.declared().into_iter().map(|(module, declared)| (module.clone(), declared.state)).collect();
        for (module, assignment) in &mut self.assignments {
            let Hosting::Exclusive { since, active, from: None, .. } = &mut assignment.hosting else { continue };
            if assignment.epoch <= above && classes.get(module.module()) == Some(&StateClass::Durable) {
                let epoch = above.next();
                (assignment.version, assignment.epoch, assignment.fence, *since, *active) =
                    (index, epoch, epoch, epoch, false);
            }
        }
    }

    /// Removes a node that has started again with another version from replicated modules whose interface has changed
    /// there, if they have other hosts. Otherwise the node would serve them before anybody has checked whether the versions
    /// fit.
    fn give_up_changed(&mut self, index: u64, node: &NodeId, before: &Node, now: &Node) {
        let interface = |record: &Node, module| record.modules.get(module).map(|declared| declared.interface.clone());
        let above = self.epochs_above;
        for (module, assignment) in &mut self.assignments {
            let Hosting::Replicated { hosts } = &mut assignment.hosting else { continue };
            if interface(before, module) != interface(now, module) && hosts.len() > 1 && hosts.remove(node) {
                (assignment.version, assignment.epoch) = (index, assignment.epoch.max(above).next());
            }
        }
    }

    /// Removes interfaces that no node has any more.
    fn drop_interfaces(&mut self) {
        let there = self.programs().flat_map(|program| program.values());
        let used: BTreeSet<String> = there.filter_map(|declared| declared.interface.clone()).collect();
        self.interfaces.retain(|digest, _| used.contains(digest));
    }

    fn node(&mut self, node: &NodeId) -> Result<&mut Node, CommandRejected> {
        self.nodes.get_mut(node).ok_or_else(|| CommandRejected::NoNode(node.clone()))
    }

    /// Checks that an incarnation is the one in force.
    fn in_force(&self, incarnation: &Incarnation) -> Result<(), CommandRejected> {
        match self.nodes.get(&incarnation.node) {
            Some(record) if record.generation == incarnation.generation && !record.left => Ok(()),
            Some(record) => Err(superseded(incarnation, record.generation)),
            None => Err(CommandRejected::NoNode(incarnation.node.clone())),
        }
    }

    fn change_part(
        &mut self,
        index: u64,
        proposal: &Proposal,
        module: &ModuleName,
        change: &AssignmentChange,
        why: &str,
    ) -> Result<ToldOfPart, CommandRejected> {
        let phase = |problem: &str| CommandRejected::Phase { module: module.clone(), problem: problem.to_owned() };
        let class = self.class(module);
        let loss = |text: String| Loss { index, at: proposal.at, text };
        let above = self.epochs_above;
        let known = self.assignments.get(module).cloned();
        let assignment = known.clone().unwrap_or_else(Assignment::unplaced);
        match change {
            AssignmentChange::Assign(to) => {
                self.in_force(to)?;
                let epoch = assignment.epoch.max(above).next();
                let served = match &assignment.hosting {
                    // A new shard has acknowledged state before it has served.
                    Hosting::Exclusive { owner, since, .. } if module.is_shard() && *since < assignment.epoch => {
                        Some(owner.clone())
                    }
                    _ => assignment.served().cloned(),
                };
                let taken_from = assignment.last_owner().filter(|_| class == StateClass::Checkpointed);
                let since = match known.map(|assignment| assignment.hosting) {
                    Some(Hosting::Replicated { hosts }) if hosts.iter().any(|host| *host != to.node) => {
                        return Err(phase("other nodes host it still"));
                    }
                    // The new owner has had the module all along, or still has what it gave away: more than any other node.
                    Some(Hosting::Exclusive { from: Some(from), .. }) if from.who == *to => from.since(),
                    Some(Hosting::Exclusive { owner, since, .. }) if owner == *to => since,
                    _ => epoch,
                };
                let hosting = Hosting::Exclusive { owner: to.clone(), since, active: false, moving: None, from: None };
                let mut text = format!("{module} is for {} to serve", to.node);
                let mut lost = assignment.lost;
                if let Some(text_of_loss) = served.filter(|_| since == epoch).and_then(|owner| lost_with(&owner, class))
                {
                    text = format!("{text}; {text_of_loss}");
                    lost = Some(loss(text_of_loss));
                }
                // An owner that restarts its module lets its calls finish, so their answers count. Earlier versions reject
                // such answers. No command depends on these two values.
                let restarts =
                    matches!(&assignment.hosting, Hosting::Exclusive { owner, from: None, .. } if owner == to);
                let (fence, chosen) = if restarts { (assignment.fence, assignment.chosen) } else { (epoch, false) };
                let external = assignment.external;
                // A module that returns replaces no owner. Calls of its last one may still finish.
                let (fence, chosen) =
                    external.as_ref().map_or((fence, chosen), |it| (assignment.fence, it.returns_to.is_some()));
                let assignment =
                    Assignment { version: index, epoch, fence, hosting, chosen, lost, taken_from, external };
                self.assignments.insert(module.clone(), assignment);
                return Ok(("assigned", Some(to.node.clone()), text));
            }
            AssignmentChange::Replicate(hosts) => {
                if hosts.is_empty() && self.spec().1.pool(module).is_none() {
                    return Err(phase("it would be on no node"));
                }
                if let Some(unknown) = hosts.iter().find(|host| !self.nodes.contains_key(*host)) {
                    return Err(CommandRejected::NoNode(unknown.clone()));
                }
                let names: Vec<&str> = hosts.iter().map(NodeId::as_str).collect();
                let text = format!(
                    "{module} is for {} to serve",
                    if names.is_empty() { "no node".to_owned() } else { names.join(", ") }
                );
                let (epoch, hosting) =
                    (assignment.epoch.max(above).next(), Hosting::Replicated { hosts: hosts.clone() });
                self.assignments.insert(module.clone(), Assignment { version: index, epoch, hosting, ..assignment });
                return Ok(("replicated", None, text));
            }
            AssignmentChange::External(outside) => {
                return self.set_external(proposal, module, assignment, outside.clone()).map_err(phase);
            }
            AssignmentChange::Split => {
                return self.end_split(index, module, assignment).map_err(|problem| phase(&problem));
            }
            _ => {}
        }
        let Hosting::Exclusive { owner, since, active, moving, from } = assignment.hosting.clone() else {
            return Err(phase("it is not placed on one node"));
        };
        let on_its_way = |under_way: &Move| phase(&format!("it is on its way to {} already", under_way.to.node));
        let (kind, node, text, next) = match (change, moving, from) {
            (AssignmentChange::BeginMove { .. }, Some(under_way), _) => return Err(on_its_way(&under_way)),
            (AssignmentChange::BeginMove { .. }, _, Some(from)) => return Err(on_its_way(&from.by)),
            (AssignmentChange::BeginMove { .. }, None, None) if !active => {
                return Err(phase(&format!("{} has not begun to serve it yet", owner.node)));
            }
            // An operator gathers all shards. The balance must not take those away that are there already.
            (AssignmentChange::BeginMove { to, cause: MoveCause::Operator }, None, None)
                if *to == owner && module.is_shard() =>
            {
                (
                    "kept",
                    owner.node,
                    format!("{module} stays on {}", to.node),
                    Assignment { chosen: true, ..assignment },
                )
            }
            (AssignmentChange::BeginMove { to, .. }, None, None) if *to == owner => {
                return Err(phase(&format!("it is on {}", to.node)));
            }
            (AssignmentChange::BeginMove { to, cause }, None, None) => {
                self.in_force(to)?;
                let text = format!("{module} moves from {} to {}", owner.node, to.node);
                let node = to.node.clone();
                let moving = Some(Move {
                    id: index,
                    to: to.clone(),
                    cause: *cause,
                    at: proposal.at,
                    by: proposal.by.clone(),
                    split: None,
                });
                let hosting = Hosting::Exclusive { owner, since, active, moving, from: None };
                ("move-begun", node, text, Assignment { hosting, ..assignment })
            }
            (AssignmentChange::AbortMove, Some(moving), from) => {
                let whole = if moving.split.is_some() { " whole" } else { "" };
                let text = format!("{module} stays{whole} on {}", owner.node);
                let hosting = Hosting::Exclusive { owner, since, active, moving: None, from };
                ("move-aborted", moving.to.node, text, Assignment { hosting, ..assignment })
            }
            (AssignmentChange::AbortMove, None, Some(from)) => {
                let (node, source) = (owner.node.clone(), from.who.node.clone());
                let text = format!("{module} is to stay on {source}, if that has not given it to {node} yet");
                let from = Some(Box::new(Source { unwanted: true, ..*from }));
                let hosting = Hosting::Exclusive { owner, since, active, moving: None, from };
                ("move-unwanted", source, text, Assignment { hosting, ..assignment })
            }
            (AssignmentChange::Handover, Some(moving), _) => {
                self.in_force(&moving.to)?;
                let (node, epoch) = (moving.to.node.clone(), assignment.epoch.max(above).next());
                let text = format!("{node} is ready for {module}, and gets it from {}", owner.node);
                let owned = moving.to.clone();
                let from =
                    Source { who: owner, epoch: assignment.epoch, since: Some(since), by: moving, unwanted: false };
                let from = Some(Box::new(from));
                let hosting = Hosting::Exclusive { owner: owned, since: epoch, active: false, moving: None, from };
                ("move-prepared", node, text, Assignment { epoch, hosting, ..assignment })
            }
            (AssignmentChange::TakeBack, _, Some(from)) => {
                self.in_force(&from.who)?;
                let (node, epoch) = (from.who.node.clone(), assignment.epoch.max(above).next());
                let text = format!("{module} stays on {node}");
                let since = from.since();
                let hosting = Hosting::Exclusive { owner: from.who, since, active: false, moving: None, from: None };
                ("move-aborted", owner.node, text, Assignment { epoch, hosting, ..assignment })
            }
            (AssignmentChange::Moved { bytes, waited_us }, moving, Some(from)) => {
                let node = owner.node.clone();
                let (size, waited) = (ByteSize(*bytes).display().iec(), Duration::from_micros(*waited_us));
                let with = if *bytes > 0 { format!(", with {size} of state") } else { String::new() };
                let mut text = format!(
                    "{node} serves {module}, at epoch {}{with}; calls waited for {waited:.1?}",
                    assignment.epoch
                );
                let hosting = Hosting::Exclusive { owner, since, active: true, moving, from: None };
                let mut lost = assignment.lost;
                if class == StateClass::Fixed {
                    let left = format!("what it had in memory on {} is lost", from.who.node);
                    text = format!("{text}; {left}");
                    lost = Some(loss(left));
                }
                ("moved", node, text, Assignment { hosting, chosen: from.by.is_chosen(), lost, ..assignment })
            }
            (AssignmentChange::AbortMove | AssignmentChange::Handover, None, _)
            | (AssignmentChange::TakeBack | AssignmentChange::Moved { .. }, _, None) => {
                return Err(phase("no move is under way"));
            }
            (AssignmentChange::Activated | AssignmentChange::ActivatedAfterLoss, _, Some(from)) => {
                return Err(phase(&format!("{} has yet to get it from {}", owner.node, from.who.node)));
            }
            (AssignmentChange::Activated | AssignmentChange::ActivatedAfterLoss, moving, None) => {
                let (node, text) = (owner.node.clone(), format!("{} serves {module}", owner.node));
                let hosting = Hosting::Exclusive { owner, since, active: true, moving, from: None };
                let has_lost = *change == AssignmentChange::ActivatedAfterLoss;
                let lost = if has_lost { Some(loss(why.to_owned())) } else { assignment.lost };
                ("activated", node, text, Assignment { hosting, lost, taken_from: None, ..assignment })
            }
            (
                AssignmentChange::Assign(_)
                | AssignmentChange::Replicate(_)
                | AssignmentChange::Split
                | AssignmentChange::External(_),
                ..,
            ) => {
                unreachable!("these are answered above")
            }
        };
        self.assignments.insert(module.clone(), Assignment { version: index, ..next });
        Ok((kind, Some(node), text))
    }
}

/// The kind, module, node and text of an event.
type Told = (&'static str, Option<ModuleName>, Option<NodeId>, String);
type ToldOfPart = (&'static str, Option<NodeId>, String);

/// Returns what a module loses if another node takes it over from `owner`, as text for people.
fn lost_with(owner: &Incarnation, class: StateClass) -> Option<String> {
    match class {
        StateClass::Fixed | StateClass::Ephemeral => Some(format!("what it had in memory on {} is lost", owner.node)),
        // The new owner of a checkpointed module reports the loss, once it has seen which checkpoint there is.
        StateClass::Checkpointed | StateClass::Durable | StateClass::None => None,
    }
}

fn told_of_node(kind: &'static str, node: &NodeId, text: String) -> Told {
    (kind, None, Some(node.clone()), text)
}

fn superseded(incarnation: &Incarnation, known: u64) -> CommandRejected {
    CommandRejected::Superseded { node: incarnation.node.clone(), known, seen: incarnation.generation }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod request_tests;
