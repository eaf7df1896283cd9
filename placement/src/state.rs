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
mod assignments;
mod batch;
mod copy_on_write;
mod event_draft;
mod external;
mod jobs;
mod nodes;
mod orphans;
mod programs;
mod split;
mod store;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use outpost_proto::{
    admin::v1::AuditEntry,
    id::{Epoch, Incarnation, ModuleName, NodeId, RaftId, Timestamp},
    protocol::ProtocolLevel,
};
use serde::{Deserialize, Serialize};

use super::{
    assignment::{Assignment, AssignmentChange, Keeping, Loss, Version},
    audit::Audit,
    interface::Interface,
    overrides::Override,
    schema::StateSchema,
    shards::{Sharding, Shards},
    spec::{Kind, Spec, StateClass},
};
pub use adoption::Claim;
use copy_on_write::CopyOnWrite;
use event_draft::EventDraft;
pub use jobs::{Job, JobChange, JobStep};
pub use nodes::Registration;
pub use orphans::Orphan;
pub use programs::PackedState;
pub use split::Split;
pub use store::{KnownStore, StoreReach};

/// The number of spec versions that are kept for a rollback.
const HISTORY: usize = 20;
/// The number of events that are kept.
const EVENTS: usize = 256;
/// The number of operators' requests that are remembered. A node repeats a request for ten seconds at most.
const REQUESTS: usize = 256;

/// All decisions of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// The index of the last entry that was applied.
    pub index: u64,
    /// The cluster's identity, made up by the first entry. Empty before.
    pub cluster: String,
    pub nodes: CopyOnWrite<BTreeMap<NodeId, Node>>,
    /// The interfaces of the modules on nodes that have not left, by digest.
    pub interfaces: CopyOnWrite<BTreeMap<String, KnownInterface>>,
    /// The index of the entry that brought the last new interface or schema, or the last new version of the program.
    pub interfaces_since: u64,
    /// The assignments of the modules.
    pub assignments: BTreeMap<ModuleName, Assignment>,
    #[serde(default, skip_serializing_if = "Shards::is_empty")]
    pub shards: Shards,
    /// The kept versions of the spec, the newest last. Never empty once a spec was set.
    pub specs: CopyOnWrite<VecDeque<SpecVersion>>,
    /// The highest epoch that an earlier cluster has used. Each new epoch is above it.
    pub epochs_above: Epoch,
    /// The claims of the modules whose data an operator has adopted from another cluster.
    pub adoptions: BTreeMap<ModuleName, Claim>,
    /// The store that has the state of the durable modules, once a node has reached one.
    pub store: Option<KnownStore>,
    /// The last loss that a node has reported for each module, apart from those of take-overs.
    pub losses: BTreeMap<ModuleName, Loss>,
    /// The states that no program uses any more, by their modules.
    pub orphans: BTreeMap<ModuleName, Orphan>,
    /// The modules that an override lets begin empty, although the store has their state. A durable version ends that.
    pub leaving_store: BTreeSet<ModuleName>,
    /// The number of times that a module has returned to the store. Each return voids the overrides that let modules leave.
    pub returns_to_store: u64,
    /// The jobs on a schedule, by their module and their name.
    pub jobs: CopyOnWrite<BTreeMap<String, BTreeMap<String, Job>>>,
    /// Members that must never come back, since a log may name them.
    pub retired: BTreeSet<RaftId>,
    /// The number of members that an operator wants to vote; 0 leaves it to the cluster.
    pub voters_set: u32,
    pub events: VecDeque<Arc<Event>>,
    /// The audit log of the operators' changes.
    pub audit: CopyOnWrite<Audit>,
    /// The ids of the operators' last changes, each with the index of its entry.
    pub requests: CopyOnWrite<VecDeque<(u64, u64)>>,
}

/// The modules of a program.
pub type Declarations = Arc<BTreeMap<ModuleName, ModuleDeclaration>>;

/// A node that has joined.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub generation: u64,
    /// The identity of the node's data directory: 128 random bits in hexadecimal.
    pub marker: String,
    /// The generation of the node's first process with that data directory.
    pub marker_since: u64,
    pub raft_id: RaftId,
    /// The random number of the node's last start. Empty if the node has no data directory.
    pub start: String,
    /// Whether the node's log outlives its process. Only then may the node vote beside others.
    pub persistent: bool,
    /// The highest epoch that the node knows of an earlier cluster.
    pub epochs_above: Epoch,
    /// The time for which the node believes that nobody takes over from it, in milliseconds.
    pub lease_ms: u64,
    pub labels: BTreeMap<String, String>,
    pub application: String,
    pub version: String,
    /// The index of the entry with which the first node of this version registered.
    pub version_since: u64,
    /// The modules of the node's program. Nodes with equal programs share one map, since each entry of the log copies the state.
    pub modules: Declarations,
    /// Whether the node gets no new modules.
    pub cordoned: bool,
    /// Whether the node also gives away what it hosts, and does not vote.
    pub draining: bool,
    /// Whether the node gives away even modules whose state can't move. An operator has asked for this.
    pub lets_go: bool,
    /// Whether the node has left. It then hosts nothing any more.
    pub left: bool,
    /// The time at which the node left.
    pub left_at: Timestamp,
    /// The protocol level of the node's version of Outpost.
    pub protocol: ProtocolLevel,
    /// Whether the node keeps checkpoints in its data directory, where no other node finds them.
    pub keeps_checkpoints: bool,
    /// The store that the node reaches. `None` if no module of its program needs one.
    pub store: Option<StoreReach>,
    /// Tells apart two programs of one version, by their files. Empty if that is not possible.
    pub build: String,
    /// The node's `cluster.allow_incompatible`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
    /// Whether the node has yet to show that it can read the states of other programs. These stay away from it until then.
    pub is_on_trial: bool,
}

impl Node {
    /// Returns whether two nodes are known to run the same program. A developer may have left the version as it was.
    pub fn has_program_of(&self, other: &Self) -> bool {
        self.version == other.version && self.build == other.build && !self.build.is_empty()
    }
}

/// A module as its registration declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleDeclaration {
    /// The kind that the module has if the spec names none.
    pub kind: Kind,
    /// The class of the module's state.
    pub state: StateClass,
    /// Whether the state is in the cluster's store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_store: bool,
    /// Full names of the module's services.
    pub services: Vec<String>,
    /// The digest of the services' descriptors, if the program has some.
    pub interface: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sharding: Option<Sharding>,
    /// The form of the state, if the state travels and serde writes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Arc<StateSchema>>,
    /// The paths of the methods that the next release may remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_methods: Vec<String>,
    /// The paths of the methods that subscribe to an event.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribers: Vec<String>,
}

impl ModuleDeclaration {
    /// Returns the declaration of a module without services or shards, whose state is not in the cluster's store.
    pub fn new(kind: Kind, state: StateClass) -> Self {
        Self {
            kind,
            state,
            uses_store: false,
            services: Vec::new(),
            interface: None,
            sharding: None,
            schema: None,
            retired_methods: Vec::new(),
            subscribers: Vec::new(),
        }
    }

    /// Returns the place of the module's state. Returns `None` if it has none, or has it in a database of its own.
    pub(crate) fn keeping(&self) -> Option<Keeping> {
        match self.state {
            StateClass::Fixed | StateClass::Ephemeral => Some(Keeping::Memory),
            StateClass::Checkpointed => Some(Keeping::Checkpoints),
            StateClass::Durable => self.uses_store.then_some(Keeping::Store),
            StateClass::None => None,
        }
    }

    /// Returns whether Outpost manages a state for the module, and does not look for it in the cluster's store. Such a
    /// version and one that uses the store can't take turns, so both directions of that rollout are refused (INV-18).
    pub(crate) fn ignores_store(&self) -> bool {
        self.state.travels() && !self.uses_store
    }
}

/// An interface that a module has on some nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownInterface {
    /// The index of the entry with which the first of these nodes registered.
    pub since: u64,
    pub interface: Interface,
    /// The digests of the interfaces that its module had at that time. A return to one of them may be a rollback.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaced: BTreeSet<String>,
}

/// A version of the spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpecVersion {
    /// The number of the version, from 1. Version 0 is the empty spec of a new cluster, and is never in the list.
    pub version: u64,
    pub spec: Spec,
    pub by: String,
    pub at: Timestamp,
    pub why: String,
}

/// An event that an operator may want to know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The index of the entry that the event is about.
    pub index: u64,
    pub at: Timestamp,
    /// The kind of the event, such as "node-joined" or "move-started". Scripts may rely on these words.
    pub kind: String,
    pub module: Option<ModuleName>,
    pub node: Option<NodeId>,
    /// The name of who asked for the change, or the leader's name if nobody did.
    pub by: String,
    /// The whole event as text, for people.
    pub text: String,
}

impl Event {
    /// Returns whether the event comes from a [`Notice`].
    pub fn is_notice(&self) -> bool {
        ["task-", "module-", "entity-", "problem-", "reminders-", "state-lost"]
            .iter()
            .any(|prefix| self.kind.starts_with(prefix))
    }
}

/// A command, with its author and its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    pub at: Timestamp,
    /// The operator or the node that proposes the command.
    pub by: String,
    /// The operator's request. `None` if no operator asked for the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<OperatorRequest>,
    pub command: Command,
}

impl Proposal {
    /// Returns a proposal that no operator has asked for.
    pub fn new(at: Timestamp, by: String, command: Command) -> Self {
        Self { at, by, asked: None, command }
    }

    /// Returns a node's proposal that only adds an event.
    pub fn of_notice(at: Timestamp, node: &NodeId, notice: Notice) -> Self {
        Self::new(at, node.to_string(), Command::Notice(notice))
    }
}

/// An event of supervision on the node that proposes it. No decision depends on a notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub module: ModuleName,
    pub kind: String,
    pub text: String,
}

impl Notice {
    /// The kind of a notice that `outpost status` shows as a loss.
    pub const STATE_LOST: &str = "state-lost";
}

/// A request of an operator, in the words of the node that received it. So all versions of the program write the same audit
/// log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRequest {
    /// A random number. It stays the same if the node proposes the request again, since it has lost the answer.
    pub id: u64,
    pub node: String,
    /// The address that the operator called from.
    pub from: String,
    /// The name of the method that the operator called.
    pub kind: String,
    pub text: String,
}

/// A change of the state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Founds the cluster. This is the first entry of its log.
    Found { cluster: String },
    /// Registers a node that has started, for the first time or again.
    Register(Registration),
    /// Ends the trial of a node. It has read the states of the other programs.
    PassTrial(Incarnation),
    /// Marks a node as left. It has stopped, and has handed over what it hosted.
    Leave(Incarnation),
    /// Removes a node that has left, unless it is cordoned or an assignment names it. If the node comes back, it joins as it
    /// did the first time, with or without its data.
    Expire(Incarnation),
    /// Removes a node that will not come back.
    Forget(NodeId),
    /// Sets whether a node may get new modules. If it may, this also ends a drain of the node.
    Cordon { node: NodeId, cordoned: bool },
    /// Lets a node give away everything that others can host, and get nothing new.
    Drain {
        node: NodeId,
        why: String,
        /// Whether the node also gives away modules whose state can't move.
        lose_state: bool,
    },
    /// Sets how many members should vote: 1, 3 or 5; 0 leaves it to the cluster.
    SetVoters { count: u32 },
    /// Replaces version `expect` of the spec.
    SetSpec { expect: u64, spec: Spec, why: String },
    /// Changes a module's assignment, if it still has version `expect`; 0 stands for no assignment.
    Assignment { module: ModuleName, expect: Version, change: AssignmentChange, why: String },
    /// Lets a module take its database over from another cluster.
    Adopt { module: ModuleName, from: String },
    /// Notes that a node reaches another store than it has said before.
    ReachStore { by: Incarnation, store: StoreReach },
    /// Makes a store that some node reaches the cluster's.
    AdoptStore { id: String },
    /// Begins to split a module or a shard.
    Split(Split),
    /// Changes the assignments of many shards. Each change is accepted or refused by itself.
    Batch(Vec<Command>),
    /// Changes the record of a module's job.
    Job { module: ModuleName, name: String, change: JobChange },
    /// Adds an event of supervision.
    Notice(Notice),
}

/// The reason why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejection {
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
    #[error(
        "module `{module}` has its state in the store, and would not see it in this version; register it `.durable()`. To \
         let it begin empty, stop all nodes, and add to their settings: `cluster.allow_incompatible = [{allowed_by}]`"
    )]
    NotDurable { module: ModuleName, allowed_by: Override },
    #[error("nodes with another version have joined since node `{node}` compared itself with them, by entry {index}")]
    Uncompared { node: NodeId, index: u64 },
    #[error("node `{0}` still hosts modules; stop it, and wait until other nodes host them")]
    StillThere(NodeId),
    #[error(
        "node `{node}` has protocol level {level}, and node `{other}` is registered with level {other_level}; the levels \
         in a cluster may differ by one: change the version of Outpost by one level at a time, or remove `{other}` with \
         `outpost node remove` if it is gone"
    )]
    Protocol { node: NodeId, level: ProtocolLevel, other: NodeId, other_level: ProtocolLevel },
    #[error("no node reaches a store with the id `{0}`; `outpost module describe MODULE` shows what each node reaches")]
    NoStore(String),
    #[error("the number of voters is {0}; it must be 1, 3 or 5, or 0 for automatic")]
    Voters(u32),
    #[error("the placement is at version {current}, not {expected}: somebody has changed it; look at it again")]
    SpecChanged { expected: u64, current: u64 },
    #[error("module `{module}` was changed in between: its record is at version {current}, not {expected}")]
    AssignmentChanged { module: ModuleName, expected: Version, current: Version },
    #[error("can't make this change to module `{module}`: {problem}")]
    Phase { module: ModuleName, problem: String },
    #[error(
        "this version would give a key of module `{module}` two owners: {problem}; keep the key, or rename the module"
    )]
    OtherKey { module: ModuleName, problem: String },
}

/// The result of a command: the index of its entry, or the reason why the command changed nothing.
pub type Outcome = Result<u64, Rejection>;

impl State {
    /// Returns the spec in force, with its version.
    pub fn spec(&self) -> (u64, &Spec) {
        static NONE: std::sync::LazyLock<Spec> = std::sync::LazyLock::new(Spec::default);
        self.specs.back().map_or((0, &*NONE), |current| (current.version, &current.spec))
    }

    /// Returns the incarnation of a node that is in force, if the node has not left.
    pub fn incarnation(&self, node: &NodeId) -> Option<Incarnation> {
        let record = self.nodes.get(node).filter(|record| !record.left)?;
        Some(Incarnation { node: node.clone(), generation: record.generation })
    }

    /// Returns the incarnation in force of each node that has not left.
    pub fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.nodes.keys().filter_map(|node| self.incarnation(node))
    }

    /// Applies the log entry with this index. An operator's request is applied once: a copy gets the first one's outcome.
    ///
    /// # Errors
    /// The command does not fit the state. Only the index has changed then.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        self.index = index;
        if let Some(asked) = &proposal.asked
            && let Some((_, first)) = self.requests.iter().find(|(id, _)| *id == asked.id)
        {
            return Ok(*first);
        }
        let events = match &proposal.command {
            Command::Batch(_) => self.apply_batch(proposal)?,
            command => vec![self.change(proposal, command)?],
        };
        let Proposal { at, by, asked, .. } = proposal;
        if let Some(OperatorRequest { id, node, from, kind, text }) = asked {
            self.requests.push_back((*id, index));
            if self.requests.len() > REQUESTS {
                self.requests.pop_front();
            }
            self.audit.add(AuditEntry {
                index,
                at_ms: at.0,
                author: by.clone(),
                from: format!("{from} at {node}"),
                kind: kind.clone(),
                text: text.clone(),
                hash: String::new(),
            });
        }
        for EventDraft { kind, module, node, text } in events {
            let event = Event { index, at: *at, kind: kind.into_owned(), module, node, by: by.clone(), text };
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
    fn is_at(&self, module: &ModuleName, expected: Version) -> Result<(), Rejection> {
        let current = self.assignments.get(module).map_or(0, |assignment| assignment.version);
        let exists = if module.is_shard() { self.shards.has(module) } else { !self.shards.is_split(module.as_str()) };
        if exists && current == expected {
            Ok(())
        } else {
            Err(Rejection::AssignmentChanged { module: module.clone(), expected, current })
        }
    }

    fn change(&mut self, proposal: &Proposal, command: &Command) -> Result<EventDraft, Rejection> {
        match command {
            Command::Batch(_) => unreachable!("a batch is applied by its members"),
            Command::Found { cluster } => self.found(cluster),
            Command::Register(registration) => self.register(registration, proposal.at),
            Command::PassTrial(incarnation) => self.pass_trial(incarnation),
            Command::Leave(incarnation) => self.leave(incarnation, proposal.at),
            Command::Expire(incarnation) => self.expire(incarnation),
            Command::Forget(node) => self.forget(node),
            Command::Cordon { node, cordoned } => self.cordon(node, *cordoned),
            Command::Drain { node, why, lose_state } => Ok(self.drain(node, *lose_state)?.because(why)),
            Command::SetVoters { count } => self.set_voters(*count),
            Command::SetSpec { expect, spec, why } => self.set_spec(proposal, *expect, spec, why),
            Command::Assignment { module, expect, change, why } => {
                self.is_at(module, *expect)?;
                Ok(self.change_assignment(proposal, module, change, why)?.about(module).because(why))
            }
            Command::Adopt { module, from } => Ok(self.adopt(self.index, module, from)),
            Command::ReachStore { by, store } => self.reach_store(by, store),
            Command::AdoptStore { id } => self.adopt_store(id),
            Command::Split(split) => Ok(self.begin_split(proposal, split)?.about(&split.module)),
            Command::Job { module, name, change } => self.change_job(module, name, change),
            Command::Notice(notice) => Ok(self.note(proposal, notice)),
        }
    }

    fn found(&mut self, cluster: &str) -> Result<EventDraft, Rejection> {
        if !self.cluster.is_empty() {
            return Err(Rejection::Founded);
        }
        cluster.clone_into(&mut self.cluster);
        Ok(EventDraft::new("cluster-created", format!("cluster {cluster} was founded")))
    }

    fn set_voters(&mut self, count: u32) -> Result<EventDraft, Rejection> {
        let text = match count {
            0 => "the cluster chooses how many members vote".to_owned(),
            1 | 3 | 5 => format!("{count} members are to vote"),
            _ => return Err(Rejection::Voters(count)),
        };
        self.voters_set = count;
        Ok(EventDraft::new("voters-changed", text))
    }

    fn set_spec(&mut self, proposal: &Proposal, expect: u64, spec: &Spec, why: &str) -> Result<EventDraft, Rejection> {
        let (current, _) = self.spec();
        if current != expect {
            return Err(Rejection::SpecChanged { expected: expect, current });
        }
        let version = current + 1;
        self.specs.push_back(SpecVersion {
            version,
            spec: spec.clone(),
            by: proposal.by.clone(),
            at: proposal.at,
            why: why.to_owned(),
        });
        if self.specs.len() > HISTORY {
            self.specs.pop_front();
        }
        Ok(EventDraft::new("placement-changed", format!("the placement is now version {version}")).because(why))
    }

    fn note(&mut self, proposal: &Proposal, notice: &Notice) -> EventDraft {
        let Notice { module, kind, text } = notice.clone();
        if kind == Notice::STATE_LOST {
            self.losses.insert(module.clone(), self.loss(proposal, text.clone()));
        }
        EventDraft { kind: kind.into(), module: Some(module), node: NodeId::parse(&proposal.by).ok(), text }
    }

    /// Returns a loss that the entry in hand reports.
    fn loss(&self, proposal: &Proposal, text: String) -> Loss {
        Loss { index: self.index, at: proposal.at, text }
    }

    /// Returns the epoch that follows that of an assignment.
    fn next_epoch(&self, assignment: &Assignment) -> Epoch {
        assignment.epoch.max(self.epochs_above).next()
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod request_tests;
