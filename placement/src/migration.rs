//! Decides what a node does about each module, from the assignments in the placement log. Pure.
//!
//! ```text
//!            Start            started      Activate       Open              Seal        drained      installed
//! (nothing) ──────▶ Starting ────────▶ Ready ──────▶ Activating ──▶ Serving ──▶ Sealed ──────▶ empty ────────▶ Given, then ends
//!                       │                ▲                             ▲            │           Release          │
//!                       ▼ failed         │ a target fills itself here, └── keeps ───┘                              │
//!                    Failed              │ and waits for release    ◀──────────────── taken back ──────────────────┘
//! ```
//!
//! **Rule 0.** An instance of an exclusive module is retired, whatever its state, if another node has owned the module
//! since the instance's epoch. The module has been elsewhere in between, even if it is back.
//!
//! **A module is released once.** After a handover, the source serves the module until it releases the module to the new
//! owner, over the connection that the state goes by. A source that will not release the module says so to the log, and
//! serves on at once; after that, it must not release the module. The new owner opens its gate only after the release. A
//! new owner that can't serve says so to the log, and never serves.
//!
//! **The log knows of a state in the store before any call changes it.** So the first owner that keeps a module there opens
//! its gate only after the log has its report. If it crashes sooner, its heir misses nothing that was acknowledged.

mod messages;
#[cfg(feature = "testing")]
mod normal_form;
mod split;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use outpost_proto::id::{Epoch, Incarnation, ModuleName};

use crate::{
    assignment::{Assignment, AssignmentChange, Hosting, Keeping, Version},
    destination::LocalState,
    peer::{InstanceReport, Stage},
    spec::StateClass,
    state::State,
};
pub use messages::{MoveCommand, MoveEvent};
#[cfg(feature = "testing")]
pub use normal_form::Numbers;

/// Time since the node began.
pub type Tick = Duration;

/// The id of an instance, unique on its node.
pub type InstanceId = u64;

/// The first pause before a factory that failed runs again. The pause doubles each time.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause before a factory that failed runs again.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The release of a module by its source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Release {
    /// The time for which calls had waited by then.
    pub waited: Duration,
    /// The calls that had to be cut off, as a text for people.
    pub cut: String,
}

/// The new shards of a split, and whether each has something to do before it serves.
pub type Children = Vec<(ModuleName, bool)>;

/// The instances of this node, and all that its decisions depend on.
#[derive(Debug, Clone)]
pub struct Core {
    me: Incarnation,
    /// The state class of each module in this node's program.
    classes: BTreeMap<ModuleName, StateClass>,
    /// The time that a source waits, with its gate closed, until its target has taken the state. After that, the source
    /// keeps the module.
    sealed_for: Duration,
    lease: Option<u64>,
    instances: BTreeMap<ModuleName, Instance>,
    /// The version of the assignment that each unanswered proposal is for. A module has one such proposal at a time, since
    /// each is tried for some time.
    asked: BTreeMap<ModuleName, Version>,
    failures: BTreeMap<ModuleName, u32>,
    next: InstanceId,
    /// The index of the last state in which the core has looked at all modules.
    looked: u64,
    /// The modules that have a task for this node in that state.
    wanted: Vec<ModuleName>,
    /// See [`Core::serving_copies`].
    serves_copies: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Instance {
    id: InstanceId,
    phase: Phase,
    content: Content,
    /// The module has something to do before it serves.
    hooks: bool,
    /// The instance serves only after the log has confirmed it. Either it was started again after a failure, and the leader
    /// may have assigned the module to another node meanwhile. Or it reads a checkpoint, and the log must know of its loss,
    /// and of its state, before it writes one.
    again: bool,
    /// The move for which the instance does not release the module, and the reason.
    keeps: Option<(u64, String)>,
    /// The changes that this instance's checkpoint lacks, as a text for people. The instance keeps it until the log knows it.
    loss: Option<String>,
    /// The epoch at which this instance became the one that serves. The assignment's epoch may be higher, after a move that
    /// came to nothing. Nobody else has written to the module's own store since then, and that store has this epoch as its
    /// fence.
    own: Epoch,
    /// The split for which the state is divided, and its new shards.
    children: Option<(u64, Children)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Starting,
    Ready,
    Activating {
        epoch: Epoch,
    },
    Serving {
        epoch: Epoch,
        exclusive: bool,
    },
    /// The gate is closed, since there is no lease, or since the log has yet to confirm that the module is served here.
    Held {
        epoch: Epoch,
    },
    /// The instance is sealed for a move, and could still go on. `closed` is the time at which its gate closed, if it has.
    Sealed {
        epoch: Epoch,
        move_id: u64,
        closed: Option<Tick>,
    },
    /// The module was released to its new owner. This instance keeps the state until the new owner serves.
    Given {
        epoch: Epoch,
        move_id: u64,
    },
    /// The instance failed at `epoch`, and for the move `move_id` if it was for one.
    Failed {
        error: String,
        again: Tick,
        epoch: Epoch,
        move_id: Option<u64>,
    },
    /// The instance did not get the state that it was to have.
    Lost {
        error: String,
    },
    /// The instance has all of the state, but failed in what it had to do before it serves. If this node owns the module,
    /// that is tried again with the same state.
    Resting {
        epoch: Epoch,
        error: String,
        again: Tick,
    },
}

/// The state that an instance has.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Content {
    /// The state that the factory made, or what a checkpoint made of it.
    Own,
    /// Some of the owner's state, for a move. `copied` says that no more can be had while the owner serves.
    Copy { move_id: u64, copied: bool },
    /// All of the state, released by the former owner for this epoch; or a state that was given back. `at` is the time of
    /// the release, as long as callers wait.
    Whole { move_id: u64, epoch: Epoch, bytes: u64, release: Release, at: Option<Tick> },
}

impl Instance {
    fn new(id: InstanceId, phase: Phase, content: Content) -> Self {
        let own = Epoch::default();
        Self { id, phase, content, hooks: false, again: false, keeps: None, loss: None, own, children: None }
    }

    /// Returns whether the instance refuses to release the module for this move.
    fn keeps(&self, by: u64) -> bool {
        self.keeps.as_ref().is_some_and(|(move_id, _)| *move_id == by)
    }
}

impl Content {
    /// Returns a whole state that no transfer has brought: it was given back, or comes from a split.
    fn kept(epoch: Epoch, move_id: u64) -> Self {
        Self::Whole { move_id, epoch, bytes: 0, release: Release::default(), at: None }
    }

    /// Returns the move that the state came by.
    fn of(&self) -> Option<u64> {
        match self {
            Self::Own => None,
            Self::Copy { move_id, .. } | Self::Whole { move_id, .. } => Some(*move_id),
        }
    }
}

/// The task that an assignment gives to this node.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Want {
    Nothing,
    /// Prepare to take over, by the move `id`. An operator may have `chosen` the move.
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
    /// Serve, with the state that this node has had since the epoch `since`.
    Serve {
        epoch: Epoch,
        since: Epoch,
        exclusive: bool,
        active: bool,
    },
    /// Keep the gate closed: this node owns the module, but has no lease.
    Hold {
        since: Epoch,
    },
    /// Serve at this epoch until the module is released to the target of the move. Refuse the release if the move is
    /// `unwanted`.
    Give {
        epoch: Epoch,
        move_id: u64,
        unwanted: bool,
    },
}

impl Core {
    pub fn new(me: Incarnation, classes: BTreeMap<ModuleName, StateClass>, sealed_for: Duration) -> Self {
        Self {
            me,
            classes,
            sealed_for,
            lease: None,
            instances: BTreeMap::new(),
            asked: BTreeMap::new(),
            failures: BTreeMap::new(),
            next: 0,
            looked: 0,
            wanted: Vec::new(),
            serves_copies: false,
        }
    }

    /// Breaks a rule on purpose, if `is_broken`: an owner then serves a copy of the state that its source has not released.
    /// The simulation and the model must notice that.
    #[must_use]
    pub fn serving_copies(self, is_broken: bool) -> Self {
        Self { serves_copies: is_broken, ..self }
    }

    /// Handles an event, and returns what to do now, by the state of the log.
    pub fn on_event(&mut self, now: Tick, event: MoveEvent, state: &State) -> Vec<MoveCommand> {
        let mut commands = Vec::new();
        // Hundreds of modules have events at once, and none concerns another.
        let only = event.module().filter(|_| self.looked == state.index).cloned();
        match event {
            MoveEvent::Divided { module, id, move_id, shards } => {
                if let Some(instance) = self.instance(&module, id).filter(|instance| !instance.keeps(move_id)) {
                    instance.children = Some((move_id, shards));
                }
            }
            MoveEvent::Started { module, id, hooks } => match self.instance(&module, id) {
                Some(instance) => {
                    instance.phase = Phase::Ready;
                    instance.hooks = hooks;
                }
                // The instance was given up meanwhile.
                None => commands.push(MoveCommand::Retire { module, id }),
            },
            MoveEvent::Failed { module, id, error } => self.fail(now, &module, id, error, state, &mut commands),
            MoveEvent::Lost { module, id, error } => {
                if let Some(instance) = self.instance(&module, id)
                    && matches!(instance.content, Content::Copy { .. })
                {
                    instance.phase = Phase::Lost { error };
                }
            }
            MoveEvent::Copied { module, id } => {
                if let Some(Instance { content: Content::Copy { copied, .. }, .. }) = self.instance(&module, id) {
                    *copied = true;
                }
            }
            MoveEvent::Given { module, id, move_id, bytes, release } => {
                // The release may arrive before this node has applied the handover.
                let source = state
                    .assignments
                    .get(&module)
                    .and_then(|assignment| Some((assignment.epoch, assignment.source()?)));
                let epoch =
                    source.filter(|(_, source)| source.by.id == move_id).map_or(Epoch::default(), |(epoch, _)| epoch);
                if let Some(instance) = self.instance(&module, id)
                    && matches!(instance.content, Content::Copy { move_id: copied, .. } if copied == move_id)
                {
                    instance.content = Content::Whole { move_id, epoch, bytes, release, at: Some(now) };
                }
            }
            MoveEvent::Activated { module, id, loss } => {
                if let Some(instance) = self.instance(&module, id)
                    && let Phase::Activating { epoch } = instance.phase
                {
                    instance.phase = Phase::Held { epoch };
                    instance.loss = loss;
                }
            }
            MoveEvent::Closed { module, id } => {
                if let Some(Instance { phase: Phase::Sealed { closed, .. }, .. }) = self.instance(&module, id) {
                    closed.get_or_insert(now);
                }
            }
            MoveEvent::NotReceived { module, id, move_id, error } => {
                // The module was not released, since no target has the state that the release needs. It will not be
                // released for this move.
                if let Some(instance) = self.instance(&module, id)
                    && !matches!(instance.phase, Phase::Given { .. })
                {
                    instance.keeps = Some((move_id, error));
                }
            }
            MoveEvent::Installed { module, id, move_id: by } => {
                // No call is inside, even if the core has not heard of that yet: otherwise there would have been no state
                // to take. The target may ask again, if the answer was lost. A source that has asked for the module back
                // does not release it, even if it could not open its gate again.
                if let Some(instance) = self.instance(&module, id).filter(|instance| !instance.keeps(by))
                    && let Phase::Sealed { epoch, move_id, .. } | Phase::Given { epoch, move_id } = instance.phase
                    && move_id == by
                {
                    instance.phase = Phase::Given { epoch, move_id };
                    commands.push(MoveCommand::Release { module, id, move_id });
                }
            }
            MoveEvent::Asked { module } => {
                self.asked.remove(&module);
            }
            MoveEvent::Lease { term } => {
                if self.lease != term {
                    self.hold(&mut commands);
                }
                self.lease = term;
            }
            MoveEvent::Look => {}
        }
        if std::mem::replace(&mut self.looked, state.index) != state.index {
            let wanted = state
                .assignments
                .iter()
                .filter(|(module, assignment)| self.want(module, assignment, state) != Want::Nothing);
            self.wanted = wanted.map(|(module, _)| module.clone()).collect();
        }
        for module in only.map_or_else(|| self.concerned(), |module| BTreeSet::from([module])) {
            self.look_at(now, &module, state, &mut commands);
        }
        for command in &commands {
            if let MoveCommand::Open { module, id, .. } = command
                && let Some(instance) = self.instance(module, *id)
            {
                instance.again = false;
                instance.loss = None;
                self.failures.remove(module);
            }
        }
        commands
    }

    /// Returns the modules that this node has, or is asked to have. A parent sorts before its shards.
    fn concerned(&self) -> BTreeSet<ModuleName> {
        let children =
            self.instances.values().flat_map(|instance| &instance.children).flat_map(|(_, children)| children);
        self.wanted.iter().chain(children.map(|(shard, _)| shard)).chain(self.instances.keys()).cloned().collect()
    }

    fn instance(&mut self, module: &ModuleName, id: InstanceId) -> Option<&mut Instance> {
        self.instances.get_mut(module).filter(|instance| instance.id == id)
    }

    /// Closes the gates of exclusive modules, since their lease was lost or replaced. A gate opens again when there is a
    /// lease and the assignment asks for it.
    fn hold(&mut self, commands: &mut Vec<MoveCommand>) {
        for (module, instance) in &mut self.instances {
            if let Phase::Serving { epoch, exclusive: true } = instance.phase {
                instance.phase = Phase::Held { epoch };
                commands.push(MoveCommand::Close { module: module.clone(), id: instance.id });
            }
        }
    }

    fn fail(
        &mut self,
        now: Tick,
        module: &ModuleName,
        id: InstanceId,
        error: String,
        state: &State,
        commands: &mut Vec<MoveCommand>,
    ) {
        let failures = self.failures.get(module).copied().unwrap_or_default();
        let assignment = state.assignments.get(module);
        let Some(instance) = self.instances.get_mut(module).filter(|instance| instance.id == id) else { return };
        // The step that failed was done meanwhile, or given up.
        if matches!(
            (&instance.phase, &instance.content),
            (Phase::Ready, Content::Whole { .. }) | (Phase::Serving { .. } | Phase::Given { .. }, _)
        ) {
            return;
        }
        let pause = (FIRST_PAUSE * 2_u32.pow(failures.min(10))).min(MAX_PAUSE);
        let again = now + pause;
        self.failures.insert(module.clone(), failures + 1);
        // The instance stays, since it may have the only copy of the state.
        if let (Phase::Activating { epoch }, Content::Whole { .. }) = (&instance.phase, &instance.content) {
            instance.phase = Phase::Resting { epoch: *epoch, error, again };
            return;
        }
        let epoch = assignment.map_or(Epoch::default(), |assignment| assignment.epoch);
        let move_id = assignment.and_then(Assignment::movement).map(|moving| moving.id);
        if instance.phase != Phase::Starting {
            commands.push(MoveCommand::Retire { module: module.clone(), id });
        }
        instance.phase = Phase::Failed { error, again, epoch, move_id };
    }

    /// Ends the pauses after the failures of a module and its shards.
    pub fn retry_now(&mut self, module: &ModuleName) {
        self.failures.retain(|shard, _| shard.module() != module.as_str());
        for (_, instance) in self.instances.iter_mut().filter(|(shard, _)| shard.module() == module.as_str()) {
            if let Phase::Failed { again, .. } | Phase::Resting { again, .. } = &mut instance.phase {
                *again = Tick::ZERO;
            }
        }
    }

    /// Returns what the node runs, for other nodes.
    pub fn hosting(&self) -> BTreeMap<ModuleName, InstanceReport> {
        let hosted = self.instances.iter().map(|(module, instance)| {
            let (epoch, state, error) = match &instance.phase {
                Phase::Starting => (Epoch::default(), Stage::Starting, None),
                Phase::Ready => (Epoch::default(), Stage::Ready, None),
                Phase::Activating { epoch } => (*epoch, Stage::Ready, None),
                Phase::Serving { epoch, .. } => (*epoch, Stage::Serving, None),
                Phase::Held { epoch } | Phase::Sealed { epoch, .. } | Phase::Given { epoch, .. } => {
                    (*epoch, Stage::Draining, None)
                }
                Phase::Failed { error, epoch, .. } => (*epoch, Stage::Failed, Some(error.clone())),
                // The instance is reported as ready, since another move may succeed.
                Phase::Lost { error } => (Epoch::default(), Stage::Ready, Some(error.clone())),
                // An instance that is reported as failed would be started elsewhere, without its state.
                Phase::Resting { error, epoch, .. } => (*epoch, Stage::Ready, Some(error.clone())),
            };
            (module.clone(), InstanceReport { epoch, state, error, bytes: 0, inside: None })
        });
        hosted.collect()
    }

    /// Returns the instance of each module, and how calls should see it.
    pub fn instances(&self) -> BTreeMap<ModuleName, (InstanceId, LocalState)> {
        self.instances.iter().map(|(module, instance)| (module.clone(), self.seen(instance))).collect()
    }

    /// Returns the instance of one module, and how calls should see it.
    pub fn instance_of(&self, module: &ModuleName) -> Option<(InstanceId, LocalState)> {
        self.instances.get(module).map(|instance| self.seen(instance))
    }

    fn seen(&self, instance: &Instance) -> (InstanceId, LocalState) {
        let own = match instance.phase {
            Phase::Failed { .. } | Phase::Resting { .. } => LocalState::Failed,
            Phase::Lost { .. } => LocalState::Nothing,
            // Another node serves.
            _ if matches!(instance.content, Content::Copy { .. }) => LocalState::Nothing,
            Phase::Starting => LocalState::Starting,
            Phase::Given { .. } => LocalState::Given,
            // For a replicated module, which needs no lease, `Held` means the same as `Starting`.
            Phase::Ready | Phase::Activating { .. } | Phase::Held { .. } | Phase::Sealed { .. }
                if self.lease.is_none() =>
            {
                LocalState::Held
            }
            Phase::Ready | Phase::Activating { .. } => LocalState::Starting,
            Phase::Serving { .. } | Phase::Held { .. } | Phase::Sealed { .. } => LocalState::Instance,
        };
        (instance.id, own)
    }

    fn want(&self, module: &ModuleName, assignment: &Assignment, state: &State) -> Want {
        let epoch = assignment.epoch;
        // Hosts are names of nodes, so they outlast an upgrade that removes the module.
        let has_code = || state.nodes.get(&self.me.node).is_none_or(|own| own.modules.contains_key(module));
        match &assignment.hosting {
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } if hosts.contains(&self.me.node) && has_code() => {
                Want::Serve { epoch, since: Epoch::default(), exclusive: false, active: true }
            }
            Hosting::Exclusive { owner, from: Some(from), .. } if *owner == self.me => {
                Want::Receive { epoch, move_id: from.by.id }
            }
            Hosting::Exclusive { from: Some(from), .. } if from.who == self.me => {
                Want::Give { epoch: from.epoch, move_id: from.by.id, unwanted: from.unwanted }
            }
            Hosting::Exclusive { owner, since, active, .. } if *owner == self.me => match self.lease {
                None => Want::Hold { since: *since },
                Some(_) => Want::Serve { epoch, since: *since, exclusive: true, active: *active },
            },
            Hosting::Exclusive { owner, moving: Some(moving), .. } if moving.to == self.me => {
                Want::Prepare { id: moving.id, chosen: moving.is_chosen(), from: owner.clone() }
            }
            _ => Want::Nothing,
        }
    }

    /// Returns whether this node's version of a module keeps its state in the cluster's store.
    fn uses_store(&self, module: &ModuleName, state: &State) -> bool {
        let declared = state.nodes.get(&self.me.node).and_then(|own| own.modules.get(module.module()));
        declared.is_some_and(|declared| declared.uses_store)
    }

    fn look_at(&mut self, now: Tick, module: &ModuleName, state: &State, commands: &mut Vec<MoveCommand>) {
        let assignment = state.assignments.get(module);
        let want = assignment.map_or(Want::Nothing, |assignment| self.want(module, assignment, state));
        let version = assignment.map_or(0, |assignment| assignment.version);
        if assignment.is_none() {
            self.hand_to_children(module, commands);
        }
        if let Some(instance) = self.instances.get(module)
            && is_of_the_past(now, instance, &want, self.serves_copies)
        {
            commands.push(MoveCommand::Retire { module: module.clone(), id: instance.id });
            self.instances.remove(module);
        }
        if let (Want::Serve { .. }, Some(assignment)) = (&want, assignment)
            && self.split(now, module, assignment, commands)
        {
            return;
        }
        let lease = self.lease;
        let class = self.classes.get(module.module()).copied().unwrap_or_default();
        let kept_in = assignment.and_then(|assignment| assignment.kept_in);
        // An earlier version of the module may have written them.
        let has_checkpoints = class == StateClass::Checkpointed || kept_in == Some(Keeping::Checkpoints);
        let enters_store = kept_in != Some(Keeping::Store) && self.uses_store(module, state);
        let mut propose = |commands: &mut Vec<MoveCommand>, change, why: String| {
            let known = self.asked.insert(module.clone(), version);
            if known != Some(version) {
                commands.push(MoveCommand::Propose { module: module.clone(), expect: version, change, why });
            }
        };
        let Some(instance) = self.instances.get_mut(module) else {
            match want {
                Want::Nothing | Want::Give { .. } => {}
                // The instance has ended, and its copy of the state is gone.
                Want::Receive { .. } => {
                    propose(commands, AssignmentChange::TakeBack, format!("it has ended on {}", self.me.node))
                }
                Want::Prepare { .. } | Want::Serve { .. } | Want::Hold { .. } => {
                    self.instances.insert(module.clone(), Instance::new(self.next, Phase::Starting, Content::Own));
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
        let unsaid = matches!(want, Want::Serve { active: false, .. });
        let awaits_log = instance.again || enters_store;
        match (&mut instance.phase, want) {
            (Phase::Failed { again, .. }, Want::Serve { .. } | Want::Hold { .. }) if now >= *again => {
                instance.id = self.next;
                self.next += 1;
                instance.phase = Phase::Starting;
                instance.content = Content::Own;
                instance.again = true;
                commands.push(MoveCommand::Start { module, id: instance.id });
            }
            (Phase::Failed { error, .. } | Phase::Lost { error }, Want::Prepare { .. }) => {
                let why = format!("it can't be on {}: {error}", self.me.node);
                propose(commands, AssignmentChange::AbortMove, why);
            }
            // The instance has never served, and can't.
            (
                Phase::Failed { error, .. } | Phase::Lost { error } | Phase::Resting { error, .. },
                Want::Receive { .. },
            ) => {
                let why = format!("it can't be on {}: {error}", self.me.node);
                propose(commands, AssignmentChange::TakeBack, why);
            }
            (Phase::Ready, Want::Prepare { id: move_id, from, .. }) => match &instance.content {
                Content::Own => {
                    instance.content = Content::Copy { move_id, copied: false };
                    commands.push(MoveCommand::Fill { module, id, move_id, from });
                }
                Content::Copy { copied: false, .. } => {}
                Content::Copy { .. } | Content::Whole { .. } => propose(commands, AssignmentChange::Handover, String::new()),
            },
            (Phase::Ready, Want::Receive { epoch, .. }) => {
                let Content::Whole { epoch: own, .. } = &mut instance.content else { return };
                *own = epoch;
                instance.own = epoch;
                if instance.hooks {
                    instance.phase = Phase::Activating { epoch };
                    commands.push(MoveCommand::Activate { module, id, epoch, restore: false });
                } else if lease.is_some() {
                    instance.phase = Phase::Held { epoch };
                    self.look_at(now, &module, state, commands);
                }
            }
            (Phase::Held { epoch }, Want::Receive { .. }) if lease.is_some() => {
                let epoch = *epoch;
                if !enters_store {
                    instance.phase = Phase::Serving { epoch, exclusive: true };
                    open(commands, epoch, instance.own, true);
                }
                if let Content::Whole { release, at, .. } = &mut instance.content {
                    release.waited += at.take().map_or(Duration::ZERO, |at| now - at);
                }
                let (moved, cut) = moved(&instance.content);
                propose(commands, moved, cut);
            }
            (Phase::Serving { .. }, Want::Receive { .. }) => {
                let (moved, cut) = moved(&instance.content);
                propose(commands, moved, cut);
            }
            (Phase::Ready, Want::Serve { epoch, exclusive, active, .. }) => {
                let restore = has_checkpoints && instance.content == Content::Own;
                instance.own = epoch;
                instance.again |= restore;
                if instance.hooks || restore {
                    instance.phase = Phase::Activating { epoch };
                    commands.push(MoveCommand::Activate { module, id, epoch, restore });
                } else if !active && awaits_log {
                    instance.phase = Phase::Held { epoch };
                    propose(commands, AssignmentChange::Activated, String::new());
                } else {
                    instance.phase = Phase::Serving { epoch, exclusive };
                    open(commands, epoch, epoch, exclusive);
                    if unsaid {
                        propose(commands, AssignmentChange::Activated, String::new());
                    }
                }
            }
            (Phase::Resting { again, .. }, Want::Serve { .. }) if now >= *again => {
                instance.phase = Phase::Ready;
                self.look_at(now, &module, state, commands);
            }
            // The leader may have assigned a failed module to another node.
            (Phase::Held { epoch: own }, Want::Serve { epoch, active: false, .. }) if awaits_log => {
                *own = epoch;
                match instance.loss.clone() {
                    Some(loss) => propose(commands, AssignmentChange::ActivatedAfterLoss, loss),
                    None => propose(commands, AssignmentChange::Activated, String::new()),
                }
            }
            // The node has a lease again, or the move that the instance was sealed for was given up.
            (Phase::Held { .. } | Phase::Sealed { .. }, Want::Serve { epoch, exclusive, .. }) => {
                instance.phase = Phase::Serving { epoch, exclusive };
                open(commands, epoch, instance.own, exclusive);
                if unsaid {
                    propose(commands, AssignmentChange::Activated, String::new());
                }
            }
            (Phase::Serving { epoch: own, exclusive: was }, Want::Serve { epoch, exclusive, .. }) => {
                let other = (*own, *was) != (epoch, exclusive);
                if !(*was && exclusive) {
                    instance.own = epoch;
                }
                instance.phase = Phase::Serving { epoch, exclusive };
                if other {
                    open(commands, epoch, instance.own, exclusive);
                }
                if unsaid {
                    propose(commands, AssignmentChange::Activated, String::new());
                }
            }
            (Phase::Serving { epoch, .. }, Want::Hold { .. }) => {
                instance.phase = Phase::Held { epoch: *epoch };
                commands.push(MoveCommand::Close { module, id });
            }
            // Until the release, this node serves the module and no other node does, whatever becomes of the proposal.
            (phase @ (Phase::Serving { .. } | Phase::Held { .. } | Phase::Sealed { .. }), Want::Give { epoch, move_id, .. })
                if let Some((kept, why)) = &instance.keeps
                    && *kept == move_id =>
            {
                propose(commands, AssignmentChange::TakeBack, why.clone());
                if lease.is_some() && !matches!(phase, Phase::Serving { .. }) {
                    *phase = Phase::Serving { epoch, exclusive: true };
                    open(commands, epoch, instance.own, true);
                }
            }
            (Phase::Serving { .. } | Phase::Held { .. } | Phase::Sealed { .. }, Want::Give { move_id, unwanted: true, .. }) => {
                instance.keeps = Some((move_id, "it was asked for".to_owned()));
                self.look_at(now, &module, state, commands);
            }
            (Phase::Serving { .. } | Phase::Held { .. }, Want::Give { epoch, move_id, .. }) if lease.is_some() => {
                // If no state travels, no call has to leave before others enter at the target. So the gate closes at once.
                instance.phase = Phase::Sealed { epoch, move_id, closed: (!class.travels()).then_some(now) };
                commands.push(MoveCommand::Seal { module, id, move_id, term: lease });
            }
            (Phase::Sealed { closed: Some(closed), .. }, Want::Give { move_id, .. })
                if now - *closed >= self.sealed_for =>
            {
                let within = humantime::format_duration(self.sealed_for);
                let why = format!("its target did not take the state within {within} (cluster.handover_timeout)");
                instance.keeps = Some((move_id, why));
                self.look_at(now, &module, state, commands);
            }
            // The new owner can't serve, or is gone.
            (Phase::Given { epoch, move_id }, Want::Serve { .. }) => {
                instance.content = Content::kept(*epoch, *move_id);
                instance.phase = Phase::Ready;
                self.look_at(now, &module, state, commands);
            }
            (
                Phase::Starting
                | Phase::Activating { .. }
                | Phase::Failed { .. }
                | Phase::Lost { .. }
                | Phase::Resting { .. }
                | Phase::Given { .. },
                _,
            )
            | (Phase::Ready | Phase::Held { .. } | Phase::Sealed { .. }, Want::Hold { .. })
            // Without a lease, there is nothing to keep or to release.
            | (_, Want::Give { .. })
            | (Phase::Held { .. } | Phase::Sealed { .. }, Want::Receive { .. })
            // Instances in these cases were retired above.
            | (_, Want::Nothing)
            | (Phase::Serving { .. } | Phase::Held { .. } | Phase::Sealed { .. }, Want::Prepare { .. }) => {}
        }
    }
}

/// Returns the change that a new owner proposes once it serves, and the calls that were cut off for the move.
fn moved(content: &Content) -> (AssignmentChange, String) {
    let (bytes, Release { waited, cut }) = match content {
        Content::Whole { bytes, release, .. } => (*bytes, release.clone()),
        Content::Own | Content::Copy { .. } => Default::default(),
    };
    (AssignmentChange::Moved { bytes, waited_us: u64::try_from(waited.as_micros()).unwrap_or(u64::MAX) }, cut)
}

/// Returns whether an instance must end before anything else is done. Another instance may follow it.
fn is_of_the_past(now: Tick, instance: &Instance, want: &Want, serves_copies: bool) -> bool {
    let content = &instance.content;
    match (&instance.phase, want) {
        // A failure is kept for a while, so that the leader hears of it before it plans the same move again. But if an
        // operator asks again, the module is started again.
        (Phase::Failed { again, .. }, Want::Nothing | Want::Give { .. }) => now >= *again,
        (Phase::Failed { again, move_id, .. }, Want::Prepare { id, chosen, .. }) => {
            now >= *again || (*chosen && *move_id != Some(*id))
        }
        (Phase::Failed { .. }, _) => false,
        (_, Want::Nothing) => true,
        // The state is for another move, or for a move that came to nothing.
        (Phase::Starting | Phase::Ready | Phase::Lost { .. }, Want::Prepare { id, .. }) => {
            content.of().is_some_and(|move_id| move_id != *id)
        }
        (Phase::Starting | Phase::Ready | Phase::Lost { .. }, Want::Receive { move_id, .. }) => {
            content.of() != Some(*move_id)
        }
        (Phase::Lost { .. }, _) => true,
        (Phase::Starting | Phase::Ready, Want::Serve { since, .. } | Want::Hold { since }) => match content {
            Content::Own => false,
            Content::Copy { .. } => !serves_copies,
            Content::Whole { epoch, .. } => epoch < since,
        },
        (Phase::Starting | Phase::Ready, Want::Give { .. }) => false,
        // The instance served as the owner, and the module is on its way back.
        (_, Want::Prepare { .. }) => true,
        (Phase::Serving { exclusive: false, .. }, _) | (_, Want::Serve { exclusive: false, .. }) => false,
        (
            Phase::Activating { epoch: own }
            | Phase::Serving { epoch: own, .. }
            | Phase::Held { epoch: own }
            | Phase::Sealed { epoch: own, .. }
            | Phase::Given { epoch: own, .. }
            | Phase::Resting { epoch: own, .. },
            want,
        ) => match want {
            Want::Serve { since, .. } | Want::Hold { since } => own < since,
            Want::Receive { epoch, .. } | Want::Give { epoch, .. } => own != epoch,
            Want::Nothing | Want::Prepare { .. } => true,
        },
    }
}

#[cfg(test)]
mod tests;
