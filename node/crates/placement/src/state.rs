//! The state machine behind the placement log.
//!
//! The state machine is deterministic, so nodes that apply the same commands in the same order reach the same state.
//!
//! Each module has a versioned assignment. A change specifies the version it expects and is rejected if the assignment
//! has been modified since. This ensures that a delayed change cannot undo a later one, even if the epoch is unchanged,
//! as it is after an aborted move.
//!
//! ```text
//!                        ┌───── AbortMove ─────┐
//!                        ▼                     │
//! (none) ─ Assign ─▶ settled ─ StartMove ─▶ moving ─ Handover ─▶ handed over, epoch + 1 ─ Moved ─▶ settled
//!                        ▲                                            │
//!                        └── TakeBack, or Assign (failover), epoch + 1
//! ```
//!
//! **The log does not decide which node serves a module during a handover.** The source and target coordinate directly:
//! the source serves until it irrevocably releases the module, and then the target starts serving and reports this to
//! the log. As a result, no log write is needed while calls are paused.
//!
//! `TakeBack` may only be proposed by a source that has not released the module or by a target that has never served
//! it. If those nodes are unreachable, the module goes through a regular failover.

mod adoption;
mod assignments;
mod batch;
mod copy_on_write;
mod event_draft;
mod external;
mod failovers;
mod nodes;
mod orphans;
mod pauses;
mod programs;
mod split;
mod state_classes;
mod store;
mod suspicion;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use outpost_proto::{
    admin::v1::AuditEntry,
    id::{Epoch, Incarnation, ModuleName, NodeId, Timestamp},
    protocol::ProtocolLevel,
};
use serde::{Deserialize, Serialize};

use super::{
    assignment::{Assignment, AssignmentChange, AssignmentVersion, LossRecord, StateLocation},
    audit::AuditLog,
    failure::{Accusation, Failover, Suspicion},
    interface::Interface,
    overrides::Override,
    schema::{CollectionSchema, StateSchema},
    shards::{ShardMap, Sharding},
    spec::{HostingKind, Spec, StateClass},
};
pub use adoption::OwnershipClaim;
use copy_on_write::CopyOnWrite;
use event_draft::EventDraft;
pub use nodes::Registration;
pub use orphans::Orphan;
pub use pauses::Pause;
pub use programs::PackedState;
pub use split::Split;
pub use store::{KnownStore, StoreLineage, StoreRecovery};

/// Number of spec versions retained for rollback.
const MAX_SPEC_VERSIONS: usize = 20;
/// Maximum number of events to retain.
const MAX_EVENTS: usize = 256;
/// Number of operator request IDs retained for deduplication. Nodes retry a request for at most ten seconds.
const MAX_REQUEST_IDS: usize = 256;

/// The state of the cluster, produced by applying the placement log.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// Index of the last applied entry.
    pub index: u64,
    /// Cluster ID, or an empty string until the first entry has been applied.
    pub cluster: String,
    pub nodes: CopyOnWrite<BTreeMap<NodeId, Node>>,
    /// Module interfaces used by the cluster's current nodes, keyed by digest.
    pub interfaces: CopyOnWrite<BTreeMap<String, KnownInterface>>,
    /// Index of the last entry that introduced a new interface, schema or program version.
    pub interfaces_since: u64,
    /// Current assignment of each module and shard.
    pub assignments: BTreeMap<ModuleName, Assignment>,
    #[serde(default, skip_serializing_if = "ShardMap::is_empty")]
    pub shards: ShardMap,
    /// Index of the last entry that created shards.
    #[serde(default)]
    pub last_split: u64,
    /// Retained spec versions, oldest first. Never empty once a spec has been set.
    pub specs: CopyOnWrite<VecDeque<SpecVersion>>,
    /// Upper bound of the epochs that earlier instances of the store may have used. All new epochs are greater.
    pub epochs_above: Epoch,
    /// Ownership claims for modules whose data an operator has adopted from another cluster.
    pub adoptions: BTreeMap<ModuleName, OwnershipClaim>,
    pub store: KnownStore,
    /// Number of times that the store has lost commits, or may have.
    #[serde(default)]
    pub store_losses: u64,
    /// Most recent state loss that a node has reported for each module, excluding losses caused by failovers.
    pub losses: BTreeMap<ModuleName, LossRecord>,
    /// State that is no longer used by any running program, keyed by module.
    pub orphans: BTreeMap<ModuleName, Orphan>,
    /// Modules that are allowed, by an override, to start empty even though they have state in the store. A module is
    /// removed from this set when a durable version of it registers.
    pub leaving_store: BTreeSet<ModuleName>,
    /// Counts how often a module has been switched back to durable. Each increment invalidates the existing
    /// `not-durable` overrides.
    pub returns_to_store: u64,
    /// Methods whose deliveries an operator has paused, keyed by method path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paused_methods: CopyOnWrite<BTreeMap<String, Pause>>,
    /// The most recent failovers, oldest first.
    pub failovers: CopyOnWrite<VecDeque<Failover>>,
    pub events: VecDeque<Arc<Event>>,
    /// Audit log of operator changes.
    pub audit: CopyOnWrite<AuditLog>,
    /// IDs of recent operator requests, each paired with the index of the entry that applied it.
    pub requests: CopyOnWrite<VecDeque<(u64, u64)>>,
}

/// The modules declared by a program, keyed by name.
pub type Declarations = Arc<BTreeMap<ModuleName, ModuleDeclaration>>;

/// The placement log's record of a registered node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub generation: u64,
    /// Generation from which on every earlier process of the node is known to have stopped.
    pub stopped_since: u64,
    /// The node's lease duration, in milliseconds. While its lease is valid, the node assumes that its modules will not
    /// be failed over.
    pub lease_ms: u64,
    pub labels: BTreeMap<String, String>,
    pub application: String,
    pub version: String,
    /// Index of the entry that registered the first node running this version.
    pub version_since: u64,
    /// Modules declared by the node's program. Nodes running the same program share one map, because the state is
    /// cloned for every log entry.
    pub modules: Declarations,
    /// Whether the node is excluded from receiving new modules.
    pub cordoned: bool,
    /// Whether the node is being drained. Draining moves the node's modules elsewhere.
    pub draining: bool,
    /// Whether an operator has allowed the drain to discard state that cannot be transferred.
    pub may_discard_state: bool,
    /// Whether the node has left the cluster and no longer hosts any modules.
    pub left: bool,
    /// Time at which the node left.
    pub left_at: Timestamp,
    /// Protocol level of the Outpost version that the node is running.
    pub protocol: ProtocolLevel,
    /// Fingerprint of the program's executable, used to distinguish builds with the same version. Empty if unavailable.
    pub build: String,
    /// IDs of the index builds that the node found to match its program before it joined. This only saves other nodes
    /// that work, so it does no harm if a version without this field drops it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified_indexes: Vec<String>,
    /// The node's `store.url`, without credentials. Empty if a version without this field has written the record.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub store_location: String,
    /// Value of the node's `cluster.allow_incompatible` setting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
    /// Whether the node still has to prove that it can read state written by other program versions. Stateful modules
    /// are not moved to the node until it has.
    pub needs_state_check: bool,
    /// Set while another node suspects that this one has failed.
    pub suspicion: Option<Suspicion>,
    /// Set if this process has replaced one that didn't leave. That one can no longer refute anything.
    pub predecessor: Option<Suspicion>,
    /// Index of the entry with which the node last refuted a suspicion, or 0.
    pub refuted_at: u64,
}

impl Node {
    /// Returns `true` if both nodes are known to run the same program.
    ///
    /// This also compares builds, because developers don't always bump the version.
    pub fn has_same_program_as(&self, other: &Self) -> bool {
        self.version == other.version && self.build == other.build && !self.build.is_empty()
    }
}

/// The properties of a module that are declared when it is registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleDeclaration {
    /// Hosting kind to use if the spec does not specify one.
    pub kind: HostingKind,
    /// State class of the module.
    pub state: StateClass,
    /// Whether the state is persisted in the cluster's store. Such a module is *preemptible*: it only admits calls under
    /// the read lease, and can therefore fail over on suspicion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_store: bool,
    /// Fully qualified names of the module's services.
    pub services: Vec<String>,
    /// Digest of the service descriptors, if the program includes them.
    pub interface: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sharding: Option<Sharding>,
    /// Schema of the state, if it is transferable and serialized with serde.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Arc<StateSchema>>,
    /// Schema of each of the entities' collections, keyed by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub collections: BTreeMap<String, Arc<CollectionSchema>>,
    /// Paths of the methods that are marked as retired and may be removed in the next release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_methods: Vec<String>,
    /// Paths of the methods that subscribe to events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribers: Vec<String>,
}

impl ModuleDeclaration {
    /// Creates a declaration for an unsharded module that has no services and does not use the cluster's store.
    pub fn new(kind: HostingKind, state: StateClass) -> Self {
        Self {
            kind,
            state,
            uses_store: false,
            services: Vec::new(),
            interface: None,
            sharding: None,
            schema: None,
            collections: BTreeMap::new(),
            retired_methods: Vec::new(),
            subscribers: Vec::new(),
        }
    }

    /// Returns `true` if the module declares a schema for its state or for a collection.
    pub(crate) fn has_schemas(&self) -> bool {
        self.schema.is_some() || !self.collections.is_empty()
    }

    /// Returns where the module's state is held, or `None` if the module is stateless or manages its own database.
    pub(crate) fn state_location(&self) -> Option<StateLocation> {
        match self.state {
            StateClass::Fixed | StateClass::Ephemeral => Some(StateLocation::Memory),
            StateClass::Durable => self.uses_store.then_some(StateLocation::Store),
            StateClass::None => None,
        }
    }

    /// Returns `true` if the module has Outpost-managed state that is not read from the cluster's store.
    ///
    /// Such a version cannot share state with a version that uses the store, so a rollout between the two is rejected
    /// in both directions (INV-18).
    pub(crate) fn ignores_store(&self) -> bool {
        self.state.travels() && !self.uses_store
    }
}

/// A module interface that is in use on at least one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownInterface {
    /// Index of the entry that registered the first node with this interface.
    pub since: u64,
    pub interface: Interface,
    /// Digests of the module's other interfaces at the time this one was registered. A later switch to one of those
    /// interfaces may indicate a rollback.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaced: BTreeSet<String>,
}

/// An entry in the spec's version history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpecVersion {
    /// Version number, starting at 1. Version 0 is the empty spec of a new cluster and is not stored in the history.
    pub version: u64,
    pub spec: Spec,
    pub author: String,
    pub at: Timestamp,
    pub reason: String,
}

/// A cluster event, as shown by `outpost cluster log`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Index of the log entry that produced the event.
    pub index: u64,
    pub at: Timestamp,
    /// Event kind, such as `node-joined` or `move-started`. These values are stable, so scripts can match on them.
    pub kind: String,
    pub module: Option<ModuleName>,
    pub node: Option<NodeId>,
    /// Name of the operator or node that requested the change. Automatic changes are attributed to the leader.
    pub author: String,
    /// Human-readable description of the event.
    pub text: String,
}

impl Event {
    /// Returns `true` if the event originated from a [`Notice`].
    pub fn is_notice(&self) -> bool {
        ["task-", "module-", "entity-", "problem-", "reminders-", "state-lost"]
            .iter()
            .any(|prefix| self.kind.starts_with(prefix))
    }
}

/// A command submitted to the placement log, along with its author and timestamp.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    pub at: Timestamp,
    /// Name of the operator or node that proposed the command.
    pub author: String,
    /// Operator request that triggered the command, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator_request: Option<OperatorRequest>,
    pub command: Command,
}

impl Proposal {
    /// Creates a proposal that is not associated with an operator request.
    pub fn new(at: Timestamp, author: String, command: Command) -> Self {
        Self { at, author, operator_request: None, command }
    }

    /// Creates a proposal that records a supervision event on behalf of `node`.
    pub fn from_notice(at: Timestamp, node: &NodeId, notice: Notice) -> Self {
        Self::new(at, node.to_string(), Command::Notice(notice))
    }
}

/// A supervision event reported by a node.
///
/// Notices are informational and never affect placement decisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub module: ModuleName,
    pub kind: String,
    pub text: String,
}

impl Notice {
    /// Notice kind that `outpost status` reports as a state loss.
    pub const STATE_LOST: &str = "state-lost";
}

/// Audit information about an operator request.
///
/// The text is formatted by the node that received the request, so that all program versions produce an identical audit
/// log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRequest {
    /// Random ID used for deduplication. A node reuses the ID when it retries a proposal whose response was lost.
    pub id: u64,
    pub node: String,
    /// Remote address of the operator.
    pub from: String,
    /// Name of the requested operation.
    pub kind: String,
    pub text: String,
}

/// A command that modifies the placement state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Creates the cluster. This is always the first entry in the log.
    CreateCluster { cluster: String },
    /// Registers a node that has started or restarted.
    Register(Registration),
    /// Records that a node has verified that it can read the state written by other program versions.
    PassStateCheck(Incarnation),
    /// Records that a node has left the cluster after handing over its modules and shutting down.
    Leave(Incarnation),
    /// Removes a node that has left, unless it is cordoned or referenced by an assignment.
    Expire(Incarnation),
    /// Removes a node that has crashed. If it is still running after all, it registers again.
    RemoveNode(NodeId),
    /// Suspects a node of having failed. It gets no read lease until it has refuted this.
    Suspect(Accusation),
    /// Ends the suspicion against a node, and cancels the failovers that rely on it.
    Refute(Incarnation),
    /// Cordons or uncordons a node. Uncordoning also cancels any drain in progress.
    Cordon { node: NodeId, cordoned: bool },
    /// Cordons a node and moves its modules to other nodes where possible.
    Drain {
        node: NodeId,
        reason: String,
        /// Whether to also move modules whose state cannot be transferred, discarding that state.
        discard_state: bool,
    },
    /// Replaces the spec if its current version is `expect`.
    SetSpec { expect: u64, spec: Spec, reason: String },
    /// Changes a module's assignment if its current version is `expect`. Version 0 means that no assignment exists yet.
    Assignment { module: ModuleName, expect: AssignmentVersion, change: AssignmentChange, reason: String },
    /// Allows a module to take over a database that is owned by another cluster.
    Adopt { module: ModuleName, from: String },
    /// Records that the store has lost changes that a node had acknowledged.
    ReportStoreLoss { reporter: NodeId, text: String },
    /// Records that the log is now in another instance of the store, or has gone back in time.
    ///
    /// The index of this entry must be higher than that of any entry that may have been lost.
    ChangeStore {
        instance: String,
        timeline: String,
        /// Whether the previous instance may still be in use elsewhere, in which case all deliveries are paused.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        may_be_copy: bool,
    },
    /// Ends the recovery that began with the `ChangeStore` at index `changed_at`.
    RecoverStore { changed_at: u64, missing: Vec<NodeId> },
    /// Stops using the store because another copy of it has the valid data, unless its lineage has changed.
    AbandonStore { lineage: StoreLineage, reason: String },
    /// Records that a running node has followed its `store.url` here from the instance `from`.
    FollowStore { from: String },
    /// Declares that this copy of the store has the valid data.
    AdoptStore,
    /// Starts splitting a module or shard.
    Split(Split),
    /// Records a split again after the store has lost it, because the nodes that have applied it cannot undo it.
    RepeatSplit { module: ModuleName, count: u16 },
    /// Changes the assignments of multiple shards. Each change is accepted or rejected independently.
    Batch(Vec<Command>),
    /// Pauses deliveries to a method of `module`, given the method's path.
    PauseMethod { module: ModuleName, method: String, reason: String },
    /// Resumes deliveries to a paused method.
    ResumeMethod { module: ModuleName, method: String, reason: String },
    /// Records a supervision event.
    Notice(Notice),
}

/// Error returned when the state machine rejects a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejection {
    #[error("the cluster has already been created")]
    AlreadyCreated,
    #[error("node `{0}` is not a member of this cluster")]
    UnknownNode(NodeId),
    #[error("node `{node}` has restarted: generation {seen} was superseded by generation {known}")]
    Superseded { node: NodeId, known: u64, seen: u64 },
    #[error(
        "module `{module}` has state in the store, but is not durable in this version; make it durable again. \
         To start it with empty state instead, stop all nodes and set `cluster.allow_incompatible = [{allowed_by}]` on \
         each of them"
    )]
    NotDurable { module: ModuleName, allowed_by: Override },
    #[error(
        "the compatibility check of node `{node}` is out of date because a node with a different version has joined \
         (as of log entry {index})"
    )]
    StaleCompatCheck { node: NodeId, index: u64 },
    #[error("node `{0}` is still hosting modules; stop the node and wait for its modules to move to other nodes")]
    NodeInUse(NodeId),
    #[error(
        "node `{node}` uses protocol level {level}, which is incompatible with level {other_level} on node `{other}`; \
         upgrade Outpost one level at a time, or run `outpost node remove NODE` if that node no longer exists"
    )]
    Protocol { node: NodeId, level: ProtocolLevel, other: NodeId, other_level: ProtocolLevel },
    #[error("the cluster is recovering from a restart or failover of its database; try again in a few seconds")]
    StoreRecovering,
    #[error("the cluster has stopped using this database, because {0}")]
    StoreAbandoned(String),
    #[error("the suspicion against node `{0}` has changed in the meantime")]
    SuspicionChanged(NodeId),
    #[error("cannot suspect node `{0}`, because its accuser or half of the nodes are suspected already")]
    TooManySuspects(NodeId),
    #[error("the state of the store has changed in the meantime")]
    StoreChanged,
    #[error(
        "the placement was modified concurrently (expected version {expected}, found {current}); review the changes \
         and try again"
    )]
    SpecChanged { expected: u64, current: u64 },
    #[error(
        "the assignment of module `{module}` was modified concurrently (expected version {expected}, found {current})"
    )]
    AssignmentChanged { module: ModuleName, expected: AssignmentVersion, current: AssignmentVersion },
    #[error("request for module `{module}` was rejected: {problem}")]
    InvalidChange { module: ModuleName, problem: String },
    #[error(
        "this version would route keys of module `{module}` to the wrong shard: {problem}; keep the existing shard \
         key, or rename the module"
    )]
    ShardKeyMismatch { module: ModuleName, problem: String },
}

/// The result of applying a command. On success, contains the index of the command's log entry.
pub type ProposalResult = Result<u64, Rejection>;

impl State {
    /// Returns the current spec and its version number.
    pub fn spec(&self) -> (u64, &Spec) {
        static NONE: std::sync::LazyLock<Spec> = std::sync::LazyLock::new(Spec::default);
        self.specs.back().map_or((0, &*NONE), |current| (current.version, &current.spec))
    }

    /// Returns the current incarnation of `node`, or `None` if the node is unknown or has left.
    pub fn incarnation(&self, node: &NodeId) -> Option<Incarnation> {
        let record = self.nodes.get(node).filter(|record| !record.left)?;
        Some(Incarnation { node: node.clone(), generation: record.generation })
    }

    /// Returns the current incarnation of every node that has not left.
    pub fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        let members = self.nodes.iter().filter(|(_, record)| !record.left);
        members.map(|(node, record)| Incarnation { node: node.clone(), generation: record.generation })
    }

    /// Applies the log entry at `index`.
    ///
    /// Operator requests are deduplicated by ID, so a retried request returns the result of the original.
    ///
    /// # Errors
    /// Returns an error if the command is not valid in the current state, in which case only the index is updated.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> ProposalResult {
        let previous = std::mem::replace(&mut self.index, index);
        // A node retries a proposal whose response was lost, so the same request may appear in the log twice.
        if let Some(operator_request) = &proposal.operator_request
            && let Some((_, first)) = self.requests.iter().find(|(id, _)| *id == operator_request.id)
        {
            return Ok(*first);
        }
        let events = match &proposal.command {
            Command::Batch(_) => self.apply_batch(proposal)?,
            Command::ChangeStore { instance, timeline, may_be_copy } => {
                let original = self.store.lineage.instance.clone();
                let mut events = vec![self.change_store(instance, timeline, previous)];
                if *may_be_copy {
                    events.push(self.pause_copy(proposal, &original)?);
                }
                events
            }
            command => vec![self.change(proposal, command)?],
        };
        let Proposal { at, author, operator_request, .. } = proposal;
        if let Some(OperatorRequest { id, node, from, kind, text }) = operator_request {
            self.requests.push_back((*id, index));
            if self.requests.len() > MAX_REQUEST_IDS {
                self.requests.pop_front();
            }
            self.audit.add(AuditEntry {
                index,
                at_ms: at.0,
                author: author.clone(),
                from: format!("{from} at {node}"),
                kind: kind.clone(),
                text: text.clone(),
                hash: String::new(),
            });
        }
        for EventDraft { kind, module, node, text } in events {
            let event = Event { index, at: *at, kind: kind.into_owned(), module, node, author: author.clone(), text };
            self.push_event(event);
        }
        Ok(index)
    }

    fn push_event(&mut self, event: Event) {
        self.events.push_back(Arc::new(event));
        if self.events.len() > MAX_EVENTS {
            // Once notices fill half of the buffer, evict them first so that a crash-looping module can't push out all
            // other events.
            let crowded = self.events.iter().filter(|event| event.is_notice()).count() > MAX_EVENTS / 2;
            let oldest = self.events.iter().position(|event| !crowded || event.is_notice());
            self.events.remove(oldest.unwrap_or_default());
        }
    }

    /// Checks that a module's assignment is at the expected version.
    ///
    /// This always fails for a module that has been split, because its assignment is permanently replaced by those of
    /// its shards.
    fn check_version(&self, module: &ModuleName, expected: AssignmentVersion) -> Result<(), Rejection> {
        let current = self.assignments.get(module).map_or(0, |assignment| assignment.version);
        let exists = if module.is_shard() { self.shards.has(module) } else { !self.shards.is_split(module.as_str()) };
        if exists && current == expected {
            Ok(())
        } else {
            Err(Rejection::AssignmentChanged { module: module.clone(), expected, current })
        }
    }

    fn change(&mut self, proposal: &Proposal, command: &Command) -> Result<EventDraft, Rejection> {
        self.check_store(command)?;
        match command {
            Command::Batch(_) | Command::ChangeStore { .. } => unreachable!("`apply` handles these commands"),
            Command::CreateCluster { cluster } => self.create_cluster(cluster),
            Command::Register(registration) => self.register(registration, proposal.at),
            Command::PassStateCheck(incarnation) => self.pass_state_check(incarnation),
            Command::Leave(incarnation) => self.leave(incarnation, proposal.at),
            Command::Expire(incarnation) => self.expire(incarnation),
            Command::RemoveNode(node) => self.remove_node(node),
            Command::Suspect(accusation) => self.suspect(proposal, accusation),
            Command::Refute(incarnation) => self.refute(incarnation),
            Command::Cordon { node, cordoned } => self.cordon(node, *cordoned),
            Command::Drain { node, reason, discard_state } => Ok(self.drain(node, *discard_state)?.because(reason)),
            Command::SetSpec { expect, spec, reason } => self.set_spec(proposal, *expect, spec, reason),
            Command::Assignment { module, expect, change, reason } => {
                self.check_version(module, *expect)?;
                Ok(self.change_assignment(proposal, module, change)?.about(module).because(reason))
            }
            Command::Adopt { module, from } => Ok(self.adopt(self.index, module, from)),
            Command::ReportStoreLoss { reporter, text } => Ok(self.report_store_loss(proposal, reporter, text)),
            Command::RecoverStore { changed_at, missing } => self.recover_store(proposal, *changed_at, missing),
            Command::AbandonStore { lineage, reason } => self.abandon_store(lineage, reason),
            Command::FollowStore { from } => self.follow_store(from),
            Command::AdoptStore => Ok(self.adopt_store()),
            Command::RepeatSplit { module, count } => Ok(self.repeat_split(proposal, module, *count)?.about(module)),
            Command::Split(split) => Ok(self.start_split(proposal, split)?.about(&split.module)),
            Command::PauseMethod { module, method, reason } => self.pause_method(proposal, module, method, reason),
            Command::ResumeMethod { module, method, reason } => Ok(self.resume_method(module, method, reason)),
            Command::Notice(notice) => Ok(self.record_notice(proposal, notice)),
        }
    }

    fn create_cluster(&mut self, cluster: &str) -> Result<EventDraft, Rejection> {
        if !self.cluster.is_empty() {
            return Err(Rejection::AlreadyCreated);
        }
        cluster.clone_into(&mut self.cluster);
        Ok(EventDraft::new("cluster-created", format!("created cluster {cluster}")))
    }

    fn set_spec(
        &mut self,
        proposal: &Proposal,
        expect: u64,
        spec: &Spec,
        reason: &str,
    ) -> Result<EventDraft, Rejection> {
        let (current, _) = self.spec();
        if current != expect {
            return Err(Rejection::SpecChanged { expected: expect, current });
        }
        let version = current + 1;
        self.specs.push_back(SpecVersion {
            version,
            spec: spec.clone(),
            author: proposal.author.clone(),
            at: proposal.at,
            reason: reason.to_owned(),
        });
        if self.specs.len() > MAX_SPEC_VERSIONS {
            self.specs.pop_front();
        }
        Ok(EventDraft::new("placement-changed", format!("updated placement to version {version}")).because(reason))
    }

    fn record_notice(&mut self, proposal: &Proposal, notice: &Notice) -> EventDraft {
        let Notice { module, kind, text } = notice.clone();
        if kind == Notice::STATE_LOST {
            self.losses.insert(module.clone(), self.loss(proposal, text.clone()));
        }
        EventDraft { kind: kind.into(), module: Some(module), node: NodeId::parse(&proposal.author).ok(), text }
    }

    /// Creates a state loss record for the entry that is being applied.
    fn loss(&self, proposal: &Proposal, text: String) -> LossRecord {
        LossRecord { index: self.index, at: proposal.at, text }
    }

    /// Returns the next epoch for an assignment, skipping any that an earlier instance of the store may have used.
    fn next_epoch(&self, assignment: &Assignment) -> Epoch {
        assignment.epoch.max(self.epochs_above).next()
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod request_tests;
