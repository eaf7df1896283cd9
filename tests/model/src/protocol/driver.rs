//! Models a host's driver, which feeds events to the production core and executes its commands.
//!
//! The core's rules cannot be disabled directly. Instead, the model gives the core false input or performs the action
//! that the core would have refused.

use super::{Class, Next, Protocol, believes, changed, end_instance, index};
use crate::{
    real::{self, Input, ME, OTHER, Order},
    rule::Rule,
    step::Step,
    world::{
        Broken, Change, Epoch, HostId, Incarnation, Instance, Message, MessageKind, Phase, Proposal, Record, Stage,
        Term, World, put,
    },
};

impl Protocol {
    /// Gives a host its first lease and starts serving the module if the host owns it.
    pub(super) fn boot(&self, world: &mut World, id: HostId) {
        self.tell(world, id, Input::NewLease);
        while let Some(input) = self.job(world, id) {
            self.tell(world, id, input);
        }
        if let Some(instance) = &mut world.hosts[index(id)].instance {
            assert!(matches!(instance.phase, Phase::Opening | Phase::Serving), "the initial owner should be serving");
            instance.phase = Phase::Serving;
        }
    }

    /// Immediately notifies a core of a new lease or assignment, unless `late_drivers` is set.
    pub(super) fn react(&self, before: &World, world: &mut World, id: HostId) {
        let host = &mut world.hosts[index(id)];
        if !host.up {
            host.core = self.fresh_core();
            host.term = Term::None;
        } else if self.late_drivers || host.instance.is_some_and(|instance| instance.phase == Phase::Opening) {
            // The core is notified in a separate step.
        } else if believes(host.lease) && host.term != Term::Current {
            self.tell(world, id, Input::NewLease);
        } else if host.view != before.hosts[index(id)].view {
            self.tell(world, id, Input::Reconcile);
        }
    }

    pub(super) fn driver(&self, world: &World, id: HostId, next: &mut Next) {
        let host = &world.hosts[index(id)];
        if let Some(instance) = host.instance.filter(|instance| instance.phase == Phase::Opening) {
            let opened = Instance { phase: Phase::Serving, term: believes(host.lease), ..instance };
            return next.push(changed(world, Step::Open(id), &|new| new.hosts[index(id)].instance = Some(opened)));
        }
        let mut happens = |input| {
            self.event(world, id, input, next, &|new| {
                self.tell(new, id, input);
            });
        };
        happens(Input::Reconcile);
        happens(Input::LookLate);
        match (host.term, believes(host.lease)) {
            (Term::None | Term::Past, true) => happens(Input::NewLease),
            (Term::Past, false) => happens(Input::NoLease),
            (Term::Current, _) | (Term::None, false) => {}
        }
        let Some(instance) = host.instance else { return };
        let job = self.job(world, id);
        if let Some(input) = job {
            happens(input);
        }
        // Before the handover, a lost connection merely aborts the move, which the leader can already do at any time.
        if instance.is_filling() && (host.view.from.is_some() || !self.reduce) {
            happens(Input::Lost);
        }
        if world.budget.failures > 0 && (job.is_some() || instance.is_filling()) {
            happens(Input::Failed);
        }
        let me = world.incarnation(id);
        let source = host.view.from.map(|from| from.process).or(host.view.owner);
        if let Some(move_id) = host.view.movement().filter(|_| source == Some(me)) {
            happens(Input::NotReceived(move_id));
        }
        self.transfer(world, id, &instance, next);
        self.take_back_wrongly(world, id, &instance, next);
    }

    /// Adds the steps for an event, unless it has no effect. The driver reads the log whenever it handles an event, so
    /// the core may see the event together with a new assignment.
    fn event(&self, world: &World, id: HostId, input: Input, next: &mut Next, change: &dyn Fn(&mut World)) {
        // Reconciling with a new assignment is already covered by `Step::Learn`.
        let may_learn = input != Input::Reconcile && world.hosts[index(id)].view.version != world.log.version;
        let (step, new) = changed(world, Step::Event { host: id, input, learns: false }, change);
        if new == *world {
            return;
        }
        next.push((step, new));
        if may_learn {
            next.push(changed(world, Step::Event { host: id, input, learns: true }, &|new| {
                new.hosts[index(id)].view = new.log;
                change(new);
            }));
        }
    }

    /// Returns the event that signals completion of the instance's current job, if it has one.
    fn job(&self, world: &World, id: HostId) -> Option<Input> {
        match world.hosts[index(id)].instance?.phase {
            Phase::Starting => Some(Input::Started { hooks: self.class == Class::Durable || self.has_slow_jobs() }),
            Phase::Copying => Some(Input::Copied),
            Phase::Activating => Some(Input::Activated),
            _ => None,
        }
    }

    pub(super) fn has_slow_jobs(&self) -> bool {
        self.budget.failures > 0
    }

    /// Passes an event to a host's core and executes the resulting commands. Returns `true` if the core released the
    /// module.
    pub(super) fn tell(&self, world: &mut World, id: HostId, input: Input) -> bool {
        self.happen(world, id, input);
        let view = self.view_for_core(world, id);
        let host = &mut world.hosts[index(id)];
        let (core, orders) = real::decide(host.core, input, view, self.reduce);
        host.core = core;
        for order in orders.into_iter().flatten() {
            self.carry_out(world, id, order);
        }
        if orders.iter().any(|order| matches!(order, Some(Order::Seal(_)))) {
            self.tell(world, id, Input::Closed);
        }
        if let Some(done) = self.job(world, id).filter(|_| !self.has_slow_jobs()) {
            self.tell(world, id, done);
        }
        orders.contains(&Some(Order::Release))
    }

    fn view_for_core(&self, world: &World, id: HostId) -> Record {
        let me = world.incarnation(id);
        let mut view = world.hosts[index(id)].view.renamed(|process| match process {
            _ if process.host != id => OTHER,
            _ if process == me || !self.has(Rule::OwnerIsIncarnation) => ME,
            _ => Incarnation { generation: 0, ..ME },
        });
        // The core never reads the fence, so clearing it improves the cache hit rate.
        view.fence = 0;
        if !self.has(Rule::EpochDecides) {
            view.since = 0;
        }
        view
    }

    /// Applies the state change that an event reports to the host.
    fn happen(&self, world: &mut World, id: HostId, input: Input) {
        let host = &mut world.hosts[index(id)];
        match (input, &mut host.instance) {
            (Input::NewLease, _) => host.term = Term::Current,
            (Input::NoLease, _) => host.term = Term::None,
            (Input::Started { .. }, Some(instance)) => instance.phase = Phase::Ready,
            (Input::Copied, Some(instance)) => instance.phase = Phase::Copied,
            (Input::Lost, Some(instance)) => *instance = Instance { phase: Phase::Ready, of: 0, ..*instance },
            (Input::Failed, slot) => {
                world.budget.failures -= 1;
                let started = slot.filter(|instance| instance.phase != Phase::Starting);
                *slot = started.map(|instance| Instance { phase: Phase::Ready, of: 0, ..instance });
            }
            (Input::Released(move_id), Some(instance)) => {
                *instance = Instance { phase: Phase::Ready, of: 0, installed: false, ..*instance };
                let epoch = host.view.epoch;
                if host.view.from.is_some_and(|from| from.of == move_id) {
                    take_epoch(world, id, epoch);
                }
            }
            (Input::Activated, Some(instance)) => {
                instance.phase = Phase::Ready;
                if self.class == Class::Durable {
                    world.store.fence = world.store.fence.max(instance.epoch);
                    if self.has(Rule::ReadAfterFence) {
                        instance.content = world.store.content;
                    }
                }
            }
            _ => {}
        }
    }

    fn carry_out(&self, world: &mut World, id: HostId, order: Order) {
        if let Order::Activate(epoch) | Order::Open { epoch, .. } = order {
            take_epoch(world, id, epoch);
        }
        let host = &mut world.hosts[index(id)];
        match (order, &mut host.instance) {
            (Order::Propose { expect, change }, _) => put(&mut world.proposals, Proposal::OfHost { expect, change }),
            (Order::Retire, _) => end_instance(world, id, self.carried()),
            // The factory may read data that the module wrote on another host.
            (Order::Start, slot) => *slot = Some(Instance { content: world.store.content, ..Instance::STARTING }),
            (_, None) => {}
            (Order::Fill(of), Some(instance)) => *instance = Instance { phase: Phase::Copying, of, ..*instance },
            (Order::Activate(_), Some(instance)) => instance.phase = Phase::Activating,
            (Order::Open { own, in_term, .. }, Some(instance)) => {
                // A delay in opening the gate only matters if the term is also read late.
                instance.phase = if self.has(Rule::OpenInDecidedTerm) { Phase::Serving } else { Phase::Opening };
                instance.term = in_term == Some(true) && host.term == Term::Current;
                instance.own = own;
                if in_term.is_none() {
                    world.broken = Some(Broken::GateWithoutLease);
                }
                if instance.installed && self.class == Class::Ephemeral {
                    world.broken = Some(Broken::OtherContent);
                }
            }
            (Order::Close, Some(instance)) => instance.phase = Phase::Ready,
            (Order::Seal(of), Some(instance)) => *instance = Instance { phase: Phase::Sealing, of, ..*instance },
            // Releasing the module does not close the gate.
            (Order::Release, Some(instance)) if instance.phase == Phase::Sealed => instance.phase = Phase::Released,
            (Order::Release, Some(_)) => {}
        }
    }

    /// Adds the steps in which the source sends the state, the target confirms it, and the source releases the module.
    fn transfer(&self, world: &World, id: HostId, instance: &Instance, next: &mut Next) {
        let me = world.incarnation(id);
        let view = world.hosts[index(id)].view;
        let is_busy = world.calls.iter().any(|call| matches!(call.stage, Stage::Inside { host, .. } if host == id));
        let is_drained = !is_busy || !self.has(Rule::DrainBeforeSeal) || !self.carried();
        // A target that restarts its instance reconnects and receives the state again.
        let asks_again = |to: Incarnation| {
            world.hosts[index(to.host)]
                .instance
                .is_some_and(|it| it.is_filling() && it.of == instance.of && !it.installed)
        };
        let sends = |to: &Incarnation| match instance.phase {
            Phase::Sealing => is_drained,
            Phase::Sealed | Phase::Released => self.has_slow_jobs() && asks_again(*to),
            _ => false,
        };
        if let Some(to) = view.owner.filter(|to| instance.of != 0 && sends(to)) {
            next.push(changed(world, Step::FinalPart(id, instance.content), &|new| {
                let phase = instance.phase.max(Phase::Sealed);
                new.hosts[index(id)].instance = Some(Instance { phase, ..*instance });
                let message =
                    Message { from: me, to, of: instance.of, content: instance.content, kind: MessageKind::FinalPart };
                put(&mut new.messages, message);
            }));
        }
        for (slot, message) in world.messages.iter().enumerate() {
            // Each connection belongs to a single move, so messages from other moves are not delivered.
            let Some(message) = message.filter(|message| message.to == me && message.of == instance.of) else {
                continue;
            };
            let response = |kind| Message { from: me, to: message.from, content: 0, kind, ..message };
            match message.kind {
                MessageKind::FinalPart => next.push(changed(world, Step::Install(id, message.content), &|new| {
                    new.messages[slot] = None;
                    new.hosts[index(id)].instance =
                        Some(Instance { content: message.content, installed: true, ..*instance });
                    put(&mut new.messages, response(MessageKind::Installed));
                    if !self.has(Rule::WordBeforeOpening) {
                        self.tell(new, id, Input::Released(message.of));
                    }
                })),
                MessageKind::Installed => self.event(world, id, Input::Installed(message.of), next, &|new| {
                    new.messages[slot] = None;
                    if self.tell(new, id, Input::Installed(message.of)) || !self.has(Rule::NoWordAfterTakeBack) {
                        put(&mut new.messages, response(MessageKind::Release));
                    }
                }),
                MessageKind::Release => self.event(world, id, Input::Released(message.of), next, &|new| {
                    new.messages[slot] = None;
                    self.tell(new, id, Input::Released(message.of));
                }),
            }
        }
    }

    /// Proposes a `TakeBack` that the core would never propose, if the rule forbidding it is disabled.
    fn take_back_wrongly(&self, world: &World, id: HostId, instance: &Instance, next: &mut Next) {
        let view = world.hosts[index(id)].view;
        let is_owner = view.owner == Some(world.incarnation(id));
        let rule = match instance.phase {
            Phase::Released => Rule::WordIsKept,
            Phase::Serving if is_owner => Rule::BackIfNeverOpened,
            _ => return,
        };
        if view.from.is_some() && !self.has(rule) {
            next.push(changed(world, Step::ProposeTakeBack(id), &|new| {
                put(&mut new.proposals, Proposal::OfHost { expect: view.version, change: Change::TakeBack });
                // A target that gives the module back stops serving it.
                if is_owner {
                    new.hosts[index(id)].instance = Some(Instance { phase: Phase::Ready, ..*instance });
                }
            }));
        }
    }
}

/// Moves an instance to a new epoch. In-flight calls carry over, because the host has held the module throughout.
fn take_epoch(world: &mut World, id: HostId, epoch: Epoch) {
    let host = &mut world.hosts[index(id)];
    let Some(instance) = host.instance.as_mut().filter(|instance| instance.epoch != epoch) else { return };
    if (1..host.view.since).contains(&instance.epoch) {
        world.broken = Some(Broken::OtherContent);
    }
    for call in &mut world.calls {
        if matches!(call.stage, Stage::Inside { host, .. } if host == id) && call.epoch == instance.epoch {
            call.epoch = epoch;
            call.fence = host.view.fence;
        }
    }
    instance.epoch = epoch;
    instance.fence = host.view.fence;
}
