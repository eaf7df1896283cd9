//! Shrinks the state space by erasing details that can no longer affect behavior.

use super::{Class, Protocol, believes, index, over};
use crate::{
    real::Input,
    rule::Rule,
    world::{
        HOSTS, HostId, Incarnation, Instance, Lease, Message, MessageKind, Phase, Proposal, Record, Stage, Term, World,
    },
};

impl Protocol {
    pub(super) fn tidy(&self, world: &mut World) {
        let log = world.log;
        for id in 0..HOSTS as HostId {
            self.tidy_host(world, id);
        }
        let in_force: [Incarnation; HOSTS] = std::array::from_fn(|host| world.incarnation(host as HostId));
        for proposal in &mut world.proposals {
            // The log is bound to reject these proposals, and it makes no difference when it does.
            let vain = match proposal {
                Some(Proposal::Assign { leads: false, .. }) if self.has(Rule::FailoverNeedsHold) => true,
                Some(Proposal::Assign { to, .. }) if in_force[index(to.host)] != *to => true,
                Some(Proposal::Assign { expect, .. } | Proposal::OfHost { expect, .. }) => {
                    *expect != log.version && self.has(Rule::CasOnVersion)
                }
                None => false,
            };
            if vain {
                *proposal = None;
            }
        }
        for slot in 0..world.messages.len() {
            if let Some(message) = world.messages[slot]
                && is_lost(world, &message)
            {
                world.messages[slot] = None;
            }
        }
        world.messages.sort_unstable();
        world.proposals.sort_unstable();
        for call in &mut world.calls {
            match call.stage {
                Stage::Responded if call.excused || !self.carried() => call.stage = Stage::Over,
                _ => {}
            }
            if matches!(call.stage, Stage::New | Stage::Responded | Stage::Over) {
                call.epoch = 0;
                call.fence = 0;
                call.excused = false;
            }
            call.applied &= !self.has(Rule::RetryOnlyUnbegun);
            // From here on the epoch is only compared with fences, and no fence lies between these two values.
            if call.stage == Stage::Reply || !self.carried() {
                call.epoch = call.fence;
            }
        }
        let news = world.calls.iter().any(|call| call.stage == Stage::New);
        let mut least = log.fence;
        for call in world.calls.iter().filter(|call| matches!(call.stage, Stage::Inside { .. } | Stage::Reply)) {
            least = least.min(call.fence);
        }
        for instance in world.hosts.iter_mut().filter_map(|host| host.instance.as_mut()) {
            if !news {
                instance.fence = 0;
            } else if instance.epoch > 0 {
                least = least.min(instance.fence);
            }
        }
        for fence in [&mut world.caller.known, &mut world.caller.seen] {
            if *fence <= least {
                *fence = 0;
            }
        }
        if world.calls.iter().all(over) {
            world.caller.known = 0;
            world.caller.seen = 0;
        }
        if self.class != Class::Durable {
            world.store.fence = 0;
            world.store.content = 0;
        }
    }

    fn tidy_host(&self, world: &mut World, id: HostId) {
        let host = &mut world.hosts[index(id)];
        if host.term == Term::Current && !believes(host.lease) {
            host.term = Term::Past;
        }
        if self.reduces() && self.is_left_behind(world, id) {
            world.hosts[index(id)].view = Record::default();
            self.tell(world, id, Input::Reconcile);
        }
        let host = &world.hosts[index(id)];
        if self.reduce && host.term == Term::Past && host.instance.is_none() {
            self.tell(world, id, Input::NoLease);
        }
        self.trim_view(world, id);
        let host = &mut world.hosts[index(id)];
        host.heard |= self.has(Rule::NewLeaderWaits);
        if let Lease::Granted { must } = &mut host.lease
            && host.view.version >= *must
        {
            *must = 0;
        }
        if let Some(instance) = &mut host.instance {
            instance.term &= matches!(instance.phase, Phase::Opening | Phase::Serving);
            // A source only offers its state while its assignment still contains the move.
            if !instance.is_filling() && host.view.from.is_none_or(|from| from.of != instance.of) {
                instance.of = 0;
            }
        }
        if self.class != Class::Durable {
            // The module's own epoch only matters to a store.
            host.core.epochs[0] = 0;
            host.instance = host.instance.map(|instance| Instance { own: 0, ..instance });
        }
        // The core will never receive events for any other move, so all such IDs are equivalent.
        let current = [world.log.movement(), host.view.movement(), host.instance.map(|instance| instance.of)];
        for move_id in host.core.moves.iter_mut().filter(|move_id| !current.contains(&Some(**move_id))) {
            *move_id = 0;
        }
    }

    /// Returns `true` if the log has moved past a source or target whose instance will never serve again. The reduction
    /// notifies such a host immediately.
    fn is_left_behind(&self, world: &World, id: HostId) -> bool {
        let me = world.incarnation(id);
        let host = &world.hosts[index(id)];
        let log = &world.log;
        if host.view.version == log.version || log.owner == Some(me) {
            return false;
        }
        let to_me = |record: &Record| record.moving.filter(|moving| moving.to == me);
        let from_me = |record: &Record| record.from.is_some_and(|from| from.process == me);
        if to_me(&host.view).is_some() {
            return to_me(log) != to_me(&host.view) && !world.messages.iter().flatten().any(|message| message.to == me);
        }
        let is_inside = |stage| matches!(stage, Stage::Inside { host, .. } if host == id);
        let is_busy = self.carried() && world.calls.iter().any(|call| is_inside(call.stage));
        let is_open = host.instance.is_some_and(|instance| instance.phase == Phase::Serving && instance.term);
        from_me(&host.view) && !from_me(log) && to_me(log).is_none() && !is_busy && !is_open
    }

    /// Clears the parts of a host's view that its core has already seen and will not use again.
    fn trim_view(&self, world: &mut World, id: HostId) {
        let host = &mut world.hosts[index(id)];
        let view = &mut host.view;
        let is_stale = view.version != world.log.version || !host.up;
        let is_me = |process: Option<Incarnation>| host.up && process.is_some_and(|process| process.host == id);
        if is_me(view.owner) || is_me(view.from.map(|from| from.process)) {
            if !is_me(view.owner) || host.instance.is_some_and(|instance| instance.epoch == view.epoch) {
                view.fence = 0;
            }
            if let Some(from) = &mut view.from {
                from.since = 0;
            }
            if self.reduce && !self.has_slow_jobs() {
                view.moving = None;
                view.active |= is_stale;
            }
        } else {
            let moving = view.moving.filter(|moving| is_me(Some(moving.to)));
            let version = if is_stale && moving.is_none() { 0 } else { view.version };
            *view = Record { version, moving, ..Record::default() };
        }
        // The log rejects proposals for any old version, so all old versions are equivalent.
        if is_stale && self.has(Rule::CasOnVersion) {
            view.version = 0;
        }
    }
}

/// Returns `true` if the message can never be delivered.
fn is_lost(world: &World, message: &Message) -> bool {
    let Some(receiver) = world.hosts[index(message.to.host)].instance else { return true };
    // The release is sent over the same connection as the state.
    let is_connected = receiver.of == message.of && (message.kind != MessageKind::Release || receiver.installed);
    !world.runs(message.from) || !world.runs(message.to) || !is_connected
}
