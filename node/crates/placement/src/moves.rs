//! A sans-IO state machine that reconciles a node's module instances with the assignments in the placement log.
//!
//! ```text
//!            Start            started      Activate       Open              Seal        drained      installed
//! (nothing) ──────▶ Starting ────────▶ Ready ──────▶ Activating ──▶ Serving ──▶ Sealed ──────▶ empty ────────▶ Released, then retired
//!                       │                ▲                             ▲            │           Release          │
//!                       ▼ failed         │ a target copies state here, └─ aborted ──┘                              │
//!                    Failed              │ and waits for release    ◀───────────────── reverted ───────────────────┘
//! ```
//!
//! # Invariants
//!
//! **Rule 0.** An instance of an exclusive module is retired, regardless of its phase, if another node has owned the
//! module since the instance's epoch. Its state is stale even if the module has since moved back to this node.
//!
//! **A module is released at most once.** After a handover, the source keeps serving until it releases the module to
//! the new owner over the state transfer connection. A source that decides not to release the module reports this to
//! the log and resumes serving immediately, after which it must not release the module. The new owner opens its gate
//! only after the release. A new owner that is unable to serve reports this to the log and must not serve afterwards.
//!
//! **Stored state is recorded in the log before any call modifies it.** The first owner to keep a module's state in the
//! store reports this to the log, and opens its gate only after the report is committed. If the owner crashes earlier,
//! it has not acknowledged any writes, so its successor cannot miss any.

mod messages;
#[cfg(feature = "testing")]
mod normal_form;
mod split;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use indexmap::IndexMap;
use outpost_proto::id::{Epoch, Incarnation, ModuleName};

use crate::{
    assignment::{Assignment, AssignmentChange, AssignmentVersion, Hosting, StateLocation},
    destination::LocalState,
    peer::{InstanceReport, InstanceStage},
    spec::StateClass,
    state::State,
};
pub use messages::{MoveCommand, MoveEvent};
#[cfg(feature = "testing")]
pub use normal_form::CounterRefs;

/// Time elapsed since the node started.
pub type Uptime = Duration;

/// Identifies a module instance within a node.
pub type InstanceId = u64;

/// Initial delay before retrying a failed factory. The delay doubles with each consecutive failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum delay before retrying a failed factory.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Statistics that the source of a move sends when it releases the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Release {
    /// How long calls had been paused at the time of the release.
    pub waited: Duration,
    /// Human-readable summary of the calls that had to be cancelled.
    pub cancelled: String,
}

/// The shards created by a split, each with a flag indicating whether it has activation hooks to run.
pub type ChildShards = Vec<(ModuleName, bool)>;

/// The move state machine, which tracks this node's module instances and decides what to do with each.
#[derive(Debug, Clone)]
pub struct MoveCore {
    me: Incarnation,
    /// State class of each module in this node's program.
    classes: BTreeMap<ModuleName, StateClass>,
    /// How long the source of a move pauses calls while waiting for the target to receive the state. The move is
    /// aborted after this time.
    handover_timeout: Duration,
    lease: Option<u64>,
    instances: BTreeMap<ModuleName, Instance>,
    /// Assignment version of each module's pending proposal. The driver retries proposals on its own, so we avoid
    /// proposing twice for the same version.
    pending_proposals: IndexMap<ModuleName, AssignmentVersion>,
    failures: IndexMap<ModuleName, u32>,
    next: InstanceId,
    /// Log index at which all modules were last reconciled.
    reconciled_index: u64,
    /// Modules whose assignments referred to this node during the last full reconciliation.
    assigned: Vec<ModuleName>,
    /// Whether fault injection is enabled (see [`MoveCore::serving_copies`]).
    serves_copies: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Instance {
    id: InstanceId,
    phase: InstancePhase,
    content: InstanceContent,
    /// Whether the module has activation hooks that must run before it serves.
    hooks: bool,
    /// Whether the instance must wait for the log to confirm its activation before serving.
    ///
    /// This is needed after a failed start, because the leader may have reassigned the module in the meantime.
    needs_confirmation: bool,
    /// The move ID and the reason, if this instance has refused to release the module.
    release_denied: Option<(u64, String)>,
    /// Epoch at which this instance started serving.
    ///
    /// The assignment's epoch may be higher after an aborted move. No other instance has written to the module's
    /// database in that case, so this epoch remains its fencing token.
    own: Epoch,
    /// ID of the split for which the state has been partitioned, and the resulting shards.
    children: Option<(u64, ChildShards)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum InstancePhase {
    Starting,
    Ready,
    Activating {
        epoch: Epoch,
    },
    Serving {
        epoch: Epoch,
        exclusive: bool,
    },
    /// The gate is closed because the node has no lease or the log has not confirmed the activation yet.
    Held {
        epoch: Epoch,
    },
    /// The instance is sealed for a move but can still resume. `closed` is set once its gate has closed.
    Sealed {
        epoch: Epoch,
        move_id: u64,
        closed: Option<Uptime>,
    },
    /// The module was released to its new owner. The instance retains the state until the new owner is serving.
    Released {
        epoch: Epoch,
        move_id: u64,
    },
    /// The instance failed at `epoch`. `move_id` is set if a move was in progress at the time.
    Failed {
        error: String,
        retry_at: Uptime,
        epoch: Epoch,
        move_id: Option<u64>,
    },
    /// The state transfer to this instance failed.
    Lost {
        error: String,
    },
    /// The instance has the complete state, but activation failed. If this node owns the module, activation will be
    /// retried with the same state.
    AwaitingRetry {
        epoch: Epoch,
        error: String,
        retry_at: Uptime,
    },
}

/// The origin and completeness of an instance's state.
#[derive(Debug, Clone, PartialEq, Eq)]
enum InstanceContent {
    /// State that was created by the factory.
    Own,
    /// A partial copy of the owner's state, made for a move. `copied` is set once nothing more can be copied while the
    /// owner is serving.
    Copy { move_id: u64, copied: bool },
    /// The complete state, either released by the previous owner for this epoch or returned after a reverted move. `at`
    /// is the time of the release, and is cleared once calls resume.
    Complete { move_id: u64, epoch: Epoch, bytes: u64, release: Release, at: Option<Uptime> },
}

impl Instance {
    fn new(id: InstanceId, phase: InstancePhase, content: InstanceContent) -> Self {
        let own = Epoch::default();
        Self { id, phase, content, hooks: false, needs_confirmation: false, release_denied: None, own, children: None }
    }

    /// Returns `true` if the instance has refused to release the module for the given move.
    fn release_denied(&self, move_id: u64) -> bool {
        self.release_denied.as_ref().is_some_and(|(denied, _)| *denied == move_id)
    }
}

impl InstanceContent {
    /// Creates a value for complete state that came from a reverted move or a split, rather than from a transfer.
    fn retained(epoch: Epoch, move_id: u64) -> Self {
        Self::Complete { move_id, epoch, bytes: 0, release: Release::default(), at: None }
    }

    /// Returns the ID of the move that this state came from, if any.
    fn source_move(&self) -> Option<u64> {
        match self {
            Self::Own => None,
            Self::Copy { move_id, .. } | Self::Complete { move_id, .. } => Some(*move_id),
        }
    }
}

/// The role that this node must play for a module, according to the module's assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DesiredRole {
    Nothing,
    /// Prepare to receive the module as the target of move `id`. `chosen` is set if an operator requested the move.
    Prepare {
        id: u64,
        chosen: bool,
        from: Incarnation,
    },
    /// Serve as soon as the source of the move has released the module.
    Receive {
        epoch: Epoch,
        move_id: u64,
    },
    /// Serve the module, reusing local state only if it dates from epoch `since` or later.
    Serve {
        epoch: Epoch,
        since: Epoch,
        exclusive: bool,
        active: bool,
    },
    /// Keep the gate closed because this node owns the module but has no lease.
    Hold {
        since: Epoch,
    },
    /// Serve at this epoch until the module is released to the target. If an abort was requested, refuse the release
    /// instead.
    HandOver {
        epoch: Epoch,
        since: Epoch,
        move_id: u64,
        abort_requested: bool,
    },
}

impl MoveCore {
    pub fn new(me: Incarnation, classes: BTreeMap<ModuleName, StateClass>, handover_timeout: Duration) -> Self {
        Self {
            me,
            classes,
            handover_timeout,
            lease: None,
            instances: BTreeMap::new(),
            pending_proposals: IndexMap::new(),
            failures: IndexMap::new(),
            next: 0,
            reconciled_index: 0,
            assigned: Vec::new(),
            serves_copies: false,
        }
    }

    /// Enables a deliberate bug if `is_broken` is `true`. The bug lets a new owner serve its copy of the state before
    /// the source has released the module.
    ///
    /// This is used to verify that the simulation and the model checker detect the violation.
    #[must_use]
    pub fn serving_copies(self, is_broken: bool) -> Self {
        Self { serves_copies: is_broken, ..self }
    }

    /// Handles an event and returns the commands needed to bring this node in line with `state`.
    pub fn on_event(&mut self, now: Uptime, event: MoveEvent, state: &State) -> Vec<MoveCommand> {
        let mut commands = Vec::new();
        // Hundreds of modules can emit events at the same time. Since modules are independent, we only need to
        // reconcile the affected one unless the log has advanced.
        let only = if self.reconciled_index == state.index { event.module().cloned() } else { None };
        match event {
            MoveEvent::Divided { module, id, move_id, shards } => {
                if let Some(instance) = self.instance(&module, id).filter(|instance| !instance.release_denied(move_id))
                {
                    instance.children = Some((move_id, shards));
                }
            }
            MoveEvent::Started { module, id, hooks } => match self.instance(&module, id) {
                Some(instance) => {
                    instance.phase = InstancePhase::Ready;
                    instance.hooks = hooks;
                }
                // The instance was retired while its factory was running.
                None => commands.push(MoveCommand::Retire { module, id }),
            },
            MoveEvent::Failed { module, id, error } => self.fail(now, &module, id, error, state, &mut commands),
            MoveEvent::Lost { module, id, error } => {
                if let Some(instance) = self.instance(&module, id)
                    && matches!(instance.content, InstanceContent::Copy { .. })
                {
                    instance.phase = InstancePhase::Lost { error };
                }
            }
            MoveEvent::Copied { module, id } => {
                if let Some(Instance { content: InstanceContent::Copy { copied, .. }, .. }) = self.instance(&module, id)
                {
                    *copied = true;
                }
            }
            MoveEvent::Released { module, id, move_id, bytes, release } => {
                // The release may arrive before this node has applied the handover. In that case, the epoch is filled
                // in during a later reconciliation.
                let source = state
                    .assignments
                    .get(&module)
                    .and_then(|assignment| Some((assignment.epoch, assignment.source()?)));
                let epoch = source
                    .filter(|(_, source)| source.movement.id == move_id)
                    .map_or(Epoch::default(), |(epoch, _)| epoch);
                if let Some(instance) = self.instance(&module, id)
                    && matches!(instance.content, InstanceContent::Copy { move_id: copied, .. } if copied == move_id)
                {
                    instance.content = InstanceContent::Complete { move_id, epoch, bytes, release, at: Some(now) };
                }
            }
            MoveEvent::Activated { module, id } => {
                if let Some(instance) = self.instance(&module, id)
                    && let InstancePhase::Activating { epoch } = instance.phase
                {
                    instance.phase = InstancePhase::Held { epoch };
                }
            }
            MoveEvent::Closed { module, id } => {
                if let Some(Instance { phase: InstancePhase::Sealed { closed, .. }, .. }) = self.instance(&module, id) {
                    closed.get_or_insert(now);
                }
            }
            MoveEvent::NotReceived { module, id, move_id, error } => {
                // The target can't have asked for the release, because it never received the complete state. Make sure
                // that we don't release the module for this move later.
                if let Some(instance) = self.instance(&module, id)
                    && !matches!(instance.phase, InstancePhase::Released { .. })
                {
                    instance.release_denied = Some((move_id, error));
                }
            }
            MoveEvent::Installed { module, id, move_id: installed_move } => {
                // All in-flight calls must have finished, or there would have been no state to transfer. The target may
                // repeat its request if the response was lost, so releasing is idempotent. A source that has proposed
                // reverting the move must not release the module, even if it hasn't been able to reopen its gate.
                if let Some(instance) =
                    self.instance(&module, id).filter(|instance| !instance.release_denied(installed_move))
                    && let InstancePhase::Sealed { epoch, move_id, .. } | InstancePhase::Released { epoch, move_id } =
                        instance.phase
                    && move_id == installed_move
                {
                    instance.phase = InstancePhase::Released { epoch, move_id };
                    commands.push(MoveCommand::Release { module, id, move_id });
                }
            }
            MoveEvent::ProposalDone { module } => {
                self.pending_proposals.swap_remove(&module);
            }
            MoveEvent::Lease { term } => {
                // Gates are opened for a specific lease term, so they must be closed even if a new term starts without
                // a gap.
                if self.lease != term {
                    self.hold(&mut commands);
                }
                self.lease = term;
            }
            MoveEvent::Reconcile => {}
        }
        // Scanning all assignments is only necessary when the log has advanced.
        if std::mem::replace(&mut self.reconciled_index, state.index) != state.index {
            let assigned = state
                .assignments
                .iter()
                .filter(|(module, assignment)| self.desired_role(module, assignment, state) != DesiredRole::Nothing);
            self.assigned = assigned.map(|(module, _)| module.clone()).collect();
        }
        for module in only.map_or_else(|| self.relevant_modules(), |module| BTreeSet::from([module])) {
            self.reconcile(now, &module, state, &mut commands);
        }
        // Opening the gate counts as a successful start, which resets the backoff.
        for command in &commands {
            if let MoveCommand::Open { module, id, .. } = command
                && let Some(instance) = self.instance(module, *id)
            {
                instance.needs_confirmation = false;
                self.failures.swap_remove(module);
            }
        }
        commands
    }

    /// Returns the modules that are running on this node or are assigned to it.
    ///
    /// A parent module sorts before its shards, so a completed split is handled before the shards are reconciled.
    fn relevant_modules(&self) -> BTreeSet<ModuleName> {
        let children =
            self.instances.values().flat_map(|instance| &instance.children).flat_map(|(_, children)| children);
        self.assigned.iter().chain(children.map(|(shard, _)| shard)).chain(self.instances.keys()).cloned().collect()
    }

    fn instance(&mut self, module: &ModuleName, id: InstanceId) -> Option<&mut Instance> {
        self.instances.get_mut(module).filter(|instance| instance.id == id)
    }

    /// Closes the gates of all exclusive modules after the lease was lost or replaced.
    ///
    /// Each gate is reopened once the node has a lease, provided that the module is still assigned to it.
    fn hold(&mut self, commands: &mut Vec<MoveCommand>) {
        for (module, instance) in &mut self.instances {
            if let InstancePhase::Serving { epoch, exclusive: true } = instance.phase {
                instance.phase = InstancePhase::Held { epoch };
                commands.push(MoveCommand::Close { module: module.clone(), id: instance.id });
            }
        }
    }

    fn fail(
        &mut self,
        now: Uptime,
        module: &ModuleName,
        id: InstanceId,
        error: String,
        state: &State,
        commands: &mut Vec<MoveCommand>,
    ) {
        let failures = self.failures.get(module).copied().unwrap_or_default();
        let assignment = state.assignments.get(module);
        let Some(instance) = self.instances.get_mut(module).filter(|instance| instance.id == id) else { return };
        // Ignore stale failures from a step that has since completed or been abandoned.
        if matches!(
            (&instance.phase, &instance.content),
            (InstancePhase::Ready, InstanceContent::Complete { .. })
                | (InstancePhase::Serving { .. } | InstancePhase::Released { .. }, _)
        ) {
            return;
        }
        // The exponent is capped so that the calculation cannot overflow.
        let backoff = (INITIAL_BACKOFF * 2_u32.pow(failures.min(10))).min(MAX_BACKOFF);
        let retry_at = now + backoff;
        self.failures.insert(module.clone(), failures + 1);
        // Don't retire the instance, because it may hold the only copy of the state.
        if let (InstancePhase::Activating { epoch }, InstanceContent::Complete { .. }) =
            (&instance.phase, &instance.content)
        {
            instance.phase = InstancePhase::AwaitingRetry { epoch: *epoch, error, retry_at };
            return;
        }
        let epoch = assignment.map_or(Epoch::default(), |assignment| assignment.epoch);
        let move_id = assignment.and_then(Assignment::movement).map(|moving| moving.id);
        // If the factory itself failed, there is no instance to retire.
        if instance.phase != InstancePhase::Starting {
            commands.push(MoveCommand::Retire { module: module.clone(), id });
        }
        instance.phase = InstancePhase::Failed { error, retry_at, epoch, move_id };
    }

    /// Resets the failure backoff of a module and its shards so that they are retried immediately.
    pub fn retry_now(&mut self, module: &ModuleName) {
        self.failures.retain(|shard, _| shard.module() != module.as_str());
        for (_, instance) in self.instances.iter_mut().filter(|(shard, _)| shard.module() == module.as_str()) {
            if let InstancePhase::Failed { retry_at, .. } | InstancePhase::AwaitingRetry { retry_at, .. } =
                &mut instance.phase
            {
                *retry_at = Uptime::ZERO;
            }
        }
    }

    /// Returns a report for each instance on this node, to be gossiped to its peers.
    pub fn hosting(&self) -> BTreeMap<ModuleName, InstanceReport> {
        let hosted = self.instances.iter().map(|(module, instance)| {
            let (epoch, state, error) = match &instance.phase {
                InstancePhase::Starting => (Epoch::default(), InstanceStage::Starting, None),
                InstancePhase::Ready => (Epoch::default(), InstanceStage::Ready, None),
                InstancePhase::Activating { epoch } => (*epoch, InstanceStage::Ready, None),
                InstancePhase::Serving { epoch, .. } => (*epoch, InstanceStage::Serving, None),
                InstancePhase::Held { epoch }
                | InstancePhase::Sealed { epoch, .. }
                | InstancePhase::Released { epoch, .. } => (*epoch, InstanceStage::Draining, None),
                InstancePhase::Failed { error, epoch, .. } => (*epoch, InstanceStage::Failed, Some(error.clone())),
                // Report the instance as ready, because the module itself didn't fail and a later move may succeed.
                InstancePhase::Lost { error } => (Epoch::default(), InstanceStage::Ready, Some(error.clone())),
                // If we reported this instance as failed, the leader would start the module on another node without its
                // state.
                InstancePhase::AwaitingRetry { error, epoch, .. } => {
                    (*epoch, InstanceStage::Ready, Some(error.clone()))
                }
            };
            (module.clone(), InstanceReport { epoch, state, error, bytes: 0, inside: None })
        });
        hosted.collect()
    }

    /// Returns the ID and routing state of each module's instance.
    pub fn instances(&self) -> BTreeMap<ModuleName, (InstanceId, LocalState)> {
        self.instances.iter().map(|(module, instance)| (module.clone(), self.local_state(instance))).collect()
    }

    /// Returns the ID and routing state of the given module's instance, if there is one.
    pub fn instance_of(&self, module: &ModuleName) -> Option<(InstanceId, LocalState)> {
        self.instances.get(module).map(|instance| self.local_state(instance))
    }

    fn local_state(&self, instance: &Instance) -> (InstanceId, LocalState) {
        let local = match instance.phase {
            InstancePhase::Failed { .. } | InstancePhase::AwaitingRetry { .. } => LocalState::Failed,
            InstancePhase::Lost { .. } => LocalState::Nothing,
            // The source is still serving.
            _ if matches!(instance.content, InstanceContent::Copy { .. }) => LocalState::Nothing,
            InstancePhase::Starting => LocalState::Starting,
            InstancePhase::Released { .. } => LocalState::Released,
            // Replicated modules don't need a lease, so `Held` is equivalent to `Starting` for them.
            InstancePhase::Ready
            | InstancePhase::Activating { .. }
            | InstancePhase::Held { .. }
            | InstancePhase::Sealed { .. }
                if self.lease.is_none() =>
            {
                LocalState::Held
            }
            InstancePhase::Ready | InstancePhase::Activating { .. } => LocalState::Starting,
            InstancePhase::Serving { .. } | InstancePhase::Held { .. } | InstancePhase::Sealed { .. } => {
                LocalState::Instance
            }
        };
        (instance.id, local)
    }

    fn desired_role(&self, module: &ModuleName, assignment: &Assignment, state: &State) -> DesiredRole {
        let epoch = assignment.epoch;
        // Hosts are identified by node name, so this node may still be listed after an upgrade that removed the module.
        let has_code = || state.nodes.get(&self.me.node).is_none_or(|own| own.modules.contains_key(module));
        match &assignment.hosting {
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } if hosts.contains(&self.me.node) && has_code() => {
                DesiredRole::Serve { epoch, since: Epoch::default(), exclusive: false, active: true }
            }
            Hosting::Exclusive { owner, from: Some(from), .. } if *owner == self.me => {
                DesiredRole::Receive { epoch, move_id: from.movement.id }
            }
            Hosting::Exclusive { from: Some(from), .. } if from.process == self.me => DesiredRole::HandOver {
                epoch: from.epoch,
                since: from.since,
                move_id: from.movement.id,
                abort_requested: from.abort_requested,
            },
            Hosting::Exclusive { owner, since, active, .. } if *owner == self.me => match self.lease {
                None => DesiredRole::Hold { since: *since },
                Some(_) => DesiredRole::Serve { epoch, since: *since, exclusive: true, active: *active },
            },
            Hosting::Exclusive { owner, moving: Some(moving), .. } if moving.to == self.me => {
                DesiredRole::Prepare { id: moving.id, chosen: moving.is_chosen(), from: owner.clone() }
            }
            _ => DesiredRole::Nothing,
        }
    }

    /// Returns `true` if this node's version of the module stores its state in the cluster's store.
    fn uses_store(&self, module: &ModuleName, state: &State) -> bool {
        let declared = state.nodes.get(&self.me.node).and_then(|own| own.modules.get(module.module()));
        declared.is_some_and(|declared| declared.uses_store)
    }

    fn reconcile(&mut self, now: Uptime, module: &ModuleName, state: &State, commands: &mut Vec<MoveCommand>) {
        let assignment = state.assignments.get(module);
        let desired_role =
            assignment.map_or(DesiredRole::Nothing, |assignment| self.desired_role(module, assignment, state));
        let version = assignment.map_or(0, |assignment| assignment.version);
        // A completed split removes the parent's assignment.
        if assignment.is_none() {
            self.promote_children(module, commands);
        }
        if let Some(instance) = self.instances.get(module)
            && is_obsolete(now, instance, &desired_role, self.serves_copies)
        {
            commands.push(MoveCommand::Retire { module: module.clone(), id: instance.id });
            self.instances.remove(module);
        }
        if let (DesiredRole::Serve { .. }, Some(assignment)) = (&desired_role, assignment)
            && self.split(now, module, assignment, commands)
        {
            return;
        }
        let lease = self.lease;
        let class = self.classes.get(module.module()).copied().unwrap_or_default();
        let state_location = assignment.and_then(|assignment| assignment.state_location);
        let enters_store = state_location != Some(StateLocation::Store) && self.uses_store(module, state);
        let mut propose = |commands: &mut Vec<MoveCommand>, change, reason: String| {
            let known = self.pending_proposals.insert(module.clone(), version);
            if known != Some(version) {
                commands.push(MoveCommand::Propose { module: module.clone(), expect: version, change, reason });
            }
        };
        let Some(instance) = self.instances.get_mut(module) else {
            match desired_role {
                DesiredRole::Nothing | DesiredRole::HandOver { .. } => {}
                // The instance was stopped, so its copy of the state is gone and the source has to resume.
                DesiredRole::Receive { .. } => propose(
                    commands,
                    AssignmentChange::TakeBack,
                    format!("the target instance on {} was stopped", self.me.node),
                ),
                DesiredRole::Prepare { .. } | DesiredRole::Serve { .. } | DesiredRole::Hold { .. } => {
                    self.instances.insert(
                        module.clone(),
                        Instance::new(self.next, InstancePhase::Starting, InstanceContent::Own),
                    );
                    commands.push(MoveCommand::Start { module: module.clone(), id: self.next });
                    self.next += 1;
                }
            }
            return;
        };
        let id = instance.id;
        let module = module.clone();
        let open = |commands: &mut Vec<MoveCommand>, epoch, own, exclusive| {
            let term = if exclusive { lease } else { None };
            commands.push(MoveCommand::Open { module: module.clone(), id, epoch, own, term });
        };
        let is_unreported = matches!(desired_role, DesiredRole::Serve { active: false, .. });
        let awaits_log = instance.needs_confirmation || enters_store;
        match (&mut instance.phase, desired_role) {
            (InstancePhase::Failed { retry_at, .. }, DesiredRole::Serve { .. } | DesiredRole::Hold { .. }) if now >= *retry_at => {
                // Use a new ID so that late events from the failed attempt are ignored.
                instance.id = self.next;
                self.next += 1;
                instance.phase = InstancePhase::Starting;
                instance.content = InstanceContent::Own;
                instance.needs_confirmation = true;
                commands.push(MoveCommand::Start { module, id: instance.id });
            }
            (InstancePhase::Failed { error, .. } | InstancePhase::Lost { error }, DesiredRole::Prepare { .. }) => {
                let reason = format!("failed to start the module on {}: {error}", self.me.node);
                propose(commands, AssignmentChange::AbortMove, reason);
            }
            // The target failed before serving any calls, so it is safe to return the module to the source.
            (
                InstancePhase::Failed { error, .. } | InstancePhase::Lost { error } | InstancePhase::AwaitingRetry { error, .. },
                DesiredRole::Receive { .. },
            ) => {
                let reason = format!("failed to start the module on {}: {error}", self.me.node);
                propose(commands, AssignmentChange::TakeBack, reason);
            }
            (InstancePhase::Ready, DesiredRole::Prepare { id: move_id, from, .. }) => match &instance.content {
                InstanceContent::Own => {
                    instance.content = InstanceContent::Copy { move_id, copied: false };
                    commands.push(MoveCommand::Fill { module, id, move_id, from });
                }
                InstanceContent::Copy { copied: false, .. } => {}
                InstanceContent::Copy { .. } | InstanceContent::Complete { .. } => propose(commands, AssignmentChange::Handover, String::new()),
            },
            (InstancePhase::Ready, DesiredRole::Receive { epoch, .. }) => {
                // The state is only complete once the source has released the module, so wait until then.
                let InstanceContent::Complete { epoch: own, .. } = &mut instance.content else { return };
                *own = epoch;
                instance.own = epoch;
                if instance.hooks {
                    instance.phase = InstancePhase::Activating { epoch };
                    commands.push(MoveCommand::Activate { module, id, epoch });
                } else if lease.is_some() {
                    instance.phase = InstancePhase::Held { epoch };
                    self.reconcile(now, &module, state, commands);
                }
            }
            (InstancePhase::Held { epoch }, DesiredRole::Receive { .. }) if lease.is_some() => {
                let epoch = *epoch;
                // When the module first enters the store, the gate stays closed until the log has recorded the move.
                if !enters_store {
                    instance.phase = InstancePhase::Serving { epoch, exclusive: true };
                    open(commands, epoch, instance.own, true);
                }
                if let InstanceContent::Complete { release, at, .. } = &mut instance.content {
                    release.waited += at.take().map_or(Duration::ZERO, |at| now - at);
                }
                let (moved, cancelled) = moved(&instance.content);
                propose(commands, moved, cancelled);
            }
            (InstancePhase::Serving { .. }, DesiredRole::Receive { .. }) => {
                let (moved, cancelled) = moved(&instance.content);
                propose(commands, moved, cancelled);
            }
            (InstancePhase::Ready, DesiredRole::Serve { epoch, exclusive, active, .. }) => {
                instance.own = epoch;
                if instance.hooks {
                    instance.phase = InstancePhase::Activating { epoch };
                    commands.push(MoveCommand::Activate { module, id, epoch });
                } else if !active && awaits_log {
                    instance.phase = InstancePhase::Held { epoch };
                    propose(commands, AssignmentChange::Activated, String::new());
                } else {
                    instance.phase = InstancePhase::Serving { epoch, exclusive };
                    open(commands, epoch, epoch, exclusive);
                    if is_unreported {
                        propose(commands, AssignmentChange::Activated, String::new());
                    }
                }
            }
            (InstancePhase::AwaitingRetry { retry_at, .. }, DesiredRole::Serve { .. }) if now >= *retry_at => {
                instance.phase = InstancePhase::Ready;
                self.reconcile(now, &module, state, commands);
            }
            // Wait for the log's confirmation, because the leader may have reassigned the module after it failed.
            (InstancePhase::Held { epoch: own }, DesiredRole::Serve { epoch, active: false, .. }) if awaits_log => {
                *own = epoch;
                propose(commands, AssignmentChange::Activated, String::new());
            }
            // Either the node has regained its lease, or the move that sealed the instance was aborted.
            (InstancePhase::Held { .. } | InstancePhase::Sealed { .. }, DesiredRole::Serve { epoch, exclusive, .. }) => {
                instance.phase = InstancePhase::Serving { epoch, exclusive };
                open(commands, epoch, instance.own, exclusive);
                if is_unreported {
                    propose(commands, AssignmentChange::Activated, String::new());
                }
            }
            (InstancePhase::Serving { epoch: own, exclusive: was }, DesiredRole::Serve { epoch, exclusive, .. }) => {
                let has_changed = (*own, *was) != (epoch, exclusive);
                // An instance that remains exclusive keeps its fencing token (see `Instance::own`).
                if !(*was && exclusive) {
                    instance.own = epoch;
                }
                instance.phase = InstancePhase::Serving { epoch, exclusive };
                if has_changed {
                    open(commands, epoch, instance.own, exclusive);
                }
                if is_unreported {
                    propose(commands, AssignmentChange::Activated, String::new());
                }
            }
            (InstancePhase::Serving { epoch, .. }, DesiredRole::Hold { .. }) => {
                instance.phase = InstancePhase::Held { epoch: *epoch };
                commands.push(MoveCommand::Close { module, id });
            }
            // No other node can serve without the release, so we can resume without waiting for the proposal to commit.
            (phase @ (InstancePhase::Serving { .. } | InstancePhase::Held { .. } | InstancePhase::Sealed { .. }), DesiredRole::HandOver { epoch, move_id, .. })
                if let Some((denied, reason)) = &instance.release_denied
                    && *denied == move_id =>
            {
                propose(commands, AssignmentChange::TakeBack, reason.clone());
                if lease.is_some() && !matches!(phase, InstancePhase::Serving { .. }) {
                    *phase = InstancePhase::Serving { epoch, exclusive: true };
                    open(commands, epoch, instance.own, true);
                }
            }
            (InstancePhase::Serving { .. } | InstancePhase::Held { .. } | InstancePhase::Sealed { .. }, DesiredRole::HandOver { move_id, abort_requested: true, .. }) => {
                instance.release_denied = Some((move_id, "an abort was requested".to_owned()));
                self.reconcile(now, &module, state, commands);
            }
            (InstancePhase::Serving { .. } | InstancePhase::Held { .. }, DesiredRole::HandOver { epoch, move_id, .. }) if lease.is_some() => {
                // If there is no state to transfer, the target doesn't have to wait for in-flight calls to drain, so
                // the gate closes immediately.
                instance.phase = InstancePhase::Sealed { epoch, move_id, closed: (!class.travels()).then_some(now) };
                commands.push(MoveCommand::Seal { module, id, move_id, term: lease });
            }
            (InstancePhase::Sealed { closed: Some(closed), .. }, DesiredRole::HandOver { move_id, .. })
                if now - *closed >= self.handover_timeout =>
            {
                let within = humantime::format_duration(self.handover_timeout);
                let reason = format!("the target node did not receive the state within {within} (`cluster.handover_timeout`)");
                instance.release_denied = Some((move_id, reason));
                self.reconcile(now, &module, state, commands);
            }
            // Only an instance that has been activated can be sealed, and the target would wait for that forever.
            (InstancePhase::Ready | InstancePhase::AwaitingRetry { .. }, DesiredRole::HandOver { move_id, .. }) => {
                let reason = format!("the module has not been activated on {}", self.me.node);
                instance.release_denied = Some((move_id, reason.clone()));
                propose(commands, AssignmentChange::TakeBack, reason);
            }
            // The new owner failed or disappeared, so resume with the state that we retained.
            (InstancePhase::Released { epoch, move_id }, DesiredRole::Serve { .. }) => {
                instance.content = InstanceContent::retained(*epoch, *move_id);
                instance.phase = InstancePhase::Ready;
                self.reconcile(now, &module, state, commands);
            }
            (
                InstancePhase::Starting
                | InstancePhase::Activating { .. }
                | InstancePhase::Failed { .. }
                | InstancePhase::Lost { .. }
                | InstancePhase::AwaitingRetry { .. }
                | InstancePhase::Released { .. },
                _,
            )
            | (InstancePhase::Ready | InstancePhase::Held { .. } | InstancePhase::Sealed { .. }, DesiredRole::Hold { .. })
            // Without a lease, the source can neither resume serving nor seal the module.
            | (_, DesiredRole::HandOver { .. })
            | (InstancePhase::Held { .. } | InstancePhase::Sealed { .. }, DesiredRole::Receive { .. })
            // `is_obsolete` has already retired the instance in these cases.
            | (_, DesiredRole::Nothing)
            | (InstancePhase::Serving { .. } | InstancePhase::Held { .. } | InstancePhase::Sealed { .. }, DesiredRole::Prepare { .. }) => {}
        }
    }
}

/// Returns the change that completes a move, along with a summary of the calls that the move cancelled.
fn moved(content: &InstanceContent) -> (AssignmentChange, String) {
    let (bytes, Release { waited, cancelled }) = match content {
        InstanceContent::Complete { bytes, release, .. } => (*bytes, release.clone()),
        InstanceContent::Own | InstanceContent::Copy { .. } => Default::default(),
    };
    (AssignmentChange::Moved { bytes, waited_us: u64::try_from(waited.as_micros()).unwrap_or(u64::MAX) }, cancelled)
}

/// Returns `true` if the instance is obsolete and must be retired before a new one can be started.
fn is_obsolete(now: Uptime, instance: &Instance, desired_role: &DesiredRole, serves_copies: bool) -> bool {
    let content = &instance.content;
    match (&instance.phase, desired_role) {
        // Keep a failed instance around until its backoff expires, so that the leader learns about the failure instead
        // of planning the same move again. A new move requested by an operator skips the backoff.
        (InstancePhase::Failed { retry_at, .. }, DesiredRole::Nothing | DesiredRole::HandOver { .. }) => {
            now >= *retry_at
        }
        (InstancePhase::Failed { retry_at, move_id, .. }, DesiredRole::Prepare { id, chosen, .. }) => {
            now >= *retry_at || (*chosen && *move_id != Some(*id))
        }
        (InstancePhase::Failed { .. }, _) => false,
        (_, DesiredRole::Nothing) => true,
        // The state was copied for a different move, which has since been aborted.
        (
            InstancePhase::Starting | InstancePhase::Ready | InstancePhase::Lost { .. },
            DesiredRole::Prepare { id, .. },
        ) => content.source_move().is_some_and(|move_id| move_id != *id),
        (
            InstancePhase::Starting | InstancePhase::Ready | InstancePhase::Lost { .. },
            DesiredRole::Receive { move_id, .. },
        ) => content.source_move() != Some(*move_id),
        (InstancePhase::Lost { .. }, _) => true,
        (
            InstancePhase::Starting | InstancePhase::Ready,
            DesiredRole::Serve { since, .. } | DesiredRole::Hold { since },
        ) => match content {
            InstanceContent::Own => false,
            // A copy that the source never released may be missing acknowledged writes.
            InstanceContent::Copy { .. } => !serves_copies,
            // Rule 0: the state is stale if it predates the current period of ownership.
            InstanceContent::Complete { epoch, .. } => epoch < since,
        },
        (InstancePhase::Starting | InstancePhase::Ready, DesiredRole::HandOver { .. }) => false,
        // The instance belongs to an earlier ownership period, and the module is now moving back to this node.
        (_, DesiredRole::Prepare { .. }) => true,
        (InstancePhase::Serving { exclusive: false, .. }, _) | (_, DesiredRole::Serve { exclusive: false, .. }) => {
            false
        }
        (
            InstancePhase::Activating { epoch: own }
            | InstancePhase::Serving { epoch: own, .. }
            | InstancePhase::Held { epoch: own }
            | InstancePhase::Sealed { epoch: own, .. }
            | InstancePhase::Released { epoch: own, .. }
            | InstancePhase::AwaitingRetry { epoch: own, .. },
            desired_role,
        ) => match desired_role {
            DesiredRole::Serve { since, .. } | DesiredRole::Hold { since } => own < since,
            DesiredRole::Receive { epoch, .. } => own != epoch,
            // A change of the store raises the epoch, which an instance only follows while the node has a lease.
            DesiredRole::HandOver { since, epoch, .. } => own < since || own > epoch,
            DesiredRole::Nothing | DesiredRole::Prepare { .. } => true,
        },
    }
}

#[cfg(test)]
mod tests;
