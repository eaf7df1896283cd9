//! Defines what a host does with its instance, like `placement/src/migration.rs`.

use super::{Class, Next, Protocol, believes, changed, end_instance, index};
use crate::{
    rule::Rule,
    step::Step,
    world::{
        Broken, Call, HostId, Incarnation, Instance, Message, Phase, Proposal, Record, Says, Source, Stage, World, put,
    },
};

impl Protocol {
    pub(super) fn is_mine(&self, record: &Record, me: Incarnation) -> bool {
        match record.owner {
            Some(owner) if self.has(Rule::OwnerIsIncarnation) => owner == me,
            Some(owner) => owner.host == me.host,
            None => false,
        }
    }

    /// Returns whether the assignment still needs the instance.
    fn is_wanted(&self, record: &Record, me: Incarnation, instance: &Instance) -> bool {
        let to_me = record.moving.filter(|moving| moving.to == me);
        if self.is_mine(record, me) {
            return match record.from {
                _ if instance.epoch > 0 => instance.epoch >= record.since || !self.has(Rule::EpochDecides),
                Some(from) => instance.of == from.of,
                None => !instance.installed || !self.has(Rule::FreshWithoutWord),
            };
        }
        if record.from.is_some_and(|from| from.who == me) && instance.epoch > 0 {
            return true;
        }
        instance.epoch == 0 && to_me.is_some_and(|moving| moving.id == instance.of)
    }

    pub(super) fn core(&self, world: &World, id: HostId, next: &mut Next) {
        let host = &world.hosts[index(id)];
        let (record, me) = (&host.view, world.incarnation(id));
        let (mine, to_me) = (self.is_mine(record, me), record.moving.filter(|moving| moving.to == me));
        let current = record.version == world.log.version;
        let mut go = |step, change: &dyn Fn(&mut World)| next.push(changed(world, step, change));
        let Some(instance) = host.instance else {
            if mine && record.from.is_some() {
                self.take_back(world, id, next);
            } else if mine || to_me.is_some() {
                go(Step::Start(id), &|new| {
                    let of = to_me.map_or(0, |moving| moving.id);
                    // A factory may read what its module wrote elsewhere.
                    let content = if self.class == Class::Durable { new.store.content } else { 0 };
                    let (phase, epoch, fence, installed, keeps, term) = (Phase::Ready, 0, 0, false, false, false);
                    new.hosts[index(id)].instance =
                        Some(Instance { phase, epoch, fence, content, installed, keeps, of, term });
                });
            }
            return;
        };
        if instance.phase == Phase::Opening {
            // The host carries out its decision, whatever it has learned since.
            return go(Step::Open(id), &|new| {
                if let Some(instance) = &mut new.hosts[index(id)].instance {
                    instance.phase = Phase::Serving;
                    if !self.has(Rule::OpenInDecidedTerm) {
                        instance.term = believes(host.lease);
                    }
                }
            });
        }
        if !self.is_wanted(record, me, &instance) {
            return go(Step::Retire(id), &|new| end_instance(new, id, self.carried()));
        }
        if let Some(moving) = to_me {
            if current {
                go(Step::Handover(id), &|new| {
                    let Record { epoch, owner, .. } = new.log;
                    let Some(who) = owner else { return };
                    new.log = Record {
                        version: new.log.version + 1,
                        epoch: epoch + 1,
                        since: epoch + 1,
                        owner: Some(me),
                        active: false,
                        moving: None,
                        from: Some(Source { who, epoch, of: moving.id }),
                        ..new.log
                    };
                });
            }
            return;
        }
        self.hear(world, id, &instance, next);
        if let Some(from) = record.from.filter(|from| from.who == me) {
            return self.give(world, id, &instance, &from, next);
        }
        if !mine {
            return;
        }
        if instance.epoch == 0 {
            match record.from {
                Some(_) => self.take_back(world, id, next),
                None => next.push(changed(world, Step::Adopt(id), &|new| self.adopt(new, id))),
            }
            return;
        }
        if instance.epoch != record.epoch {
            // After the release, another host may have written to the store.
            return match instance.phase {
                Phase::Given => next.push(changed(world, Step::Adopt(id), &|new| self.adopt(new, id))),
                _ => next.push(changed(world, Step::GoOn(id), &|new| go_on(new, id))),
            };
        }
        if record.from.is_some() && (instance.phase == Phase::Ready || !self.has(Rule::BackIfNeverOpened)) {
            self.take_back(world, id, next);
        }
        if !record.active && current && instance.phase == Phase::Serving {
            next.push(changed(world, Step::Activated(id), &|new| {
                new.log = Record { version: new.log.version + 1, active: true, from: None, ..new.log };
            }));
        }
        self.open(world, id, &instance, next);
    }

    fn open(&self, world: &World, id: HostId, instance: &Instance, next: &mut Next) {
        let closed = match instance.phase {
            Phase::Ready => true,
            Phase::Serving => !instance.term,
            Phase::Opening | Phase::Sealing | Phase::Sealed | Phase::Given => false,
        };
        if closed && believes(world.hosts[index(id)].lease) {
            next.push(changed(world, Step::DecideToOpen(id), &|new| {
                if let Some(instance) = &mut new.hosts[index(id)].instance {
                    // A gate that opens late makes a difference only if the term is read late.
                    let at_once = self.has(Rule::OpenInDecidedTerm);
                    (instance.phase, instance.term) = (if at_once { Phase::Serving } else { Phase::Opening }, true);
                }
            }));
        }
    }

    /// Proposes that the source owns the module again. The proposal binds its author at once: a target ends its
    /// instance, and a source never releases the module for this move. So the source may serve at once.
    fn take_back(&self, world: &World, id: HostId, next: &mut Next) {
        let host = &world.hosts[index(id)];
        let by = world.incarnation(id);
        let proposal = Proposal::TakeBack { expect: host.view.version, epoch: host.view.epoch, by };
        if !world.proposals.contains(&Some(proposal)) {
            next.push(changed(world, Step::ProposeTakeBack(id), &|new| {
                put(&mut new.proposals, proposal);
                if self.is_mine(&host.view, by) {
                    end_instance(new, id, self.carried());
                    // The source is lost already, so this was the only copy of the state.
                    if new.log.from.is_none() {
                        new.calls.iter_mut().for_each(|call| call.excused |= !matches!(call.stage, Stage::New));
                    }
                } else if let Some(instance) = &mut new.hosts[index(id)].instance {
                    instance.keeps = true;
                    if matches!(instance.phase, Phase::Sealing | Phase::Sealed) {
                        instance.phase = Phase::Ready;
                    }
                }
            }));
        }
    }

    /// Handles the messages from the other side of the move.
    fn hear(&self, world: &World, id: HostId, instance: &Instance, next: &mut Next) {
        let me = world.incarnation(id);
        let from = world.hosts[index(id)].view.from;
        for (slot, message) in world.messages.iter().enumerate() {
            let Some(message) = message.filter(|message| message.to == me) else { continue };
            let this = from.is_some_and(|from| from.of == message.of);
            let answer = |new: &mut World, says| {
                new.messages[slot] = None;
                put(&mut new.messages, Message { from: me, to: message.from, says, ..message });
            };
            let taken = match (message.says, instance.phase) {
                // The state arrives over a connection that belongs to this move.
                (Says::FinalPart, Phase::Ready) if instance.epoch == 0 && message.of == instance.of => {
                    changed(world, Step::Install(id, message.content), &|new| {
                        if let Some(instance) = &mut new.hosts[index(id)].instance {
                            (instance.content, instance.installed) = (message.content, true);
                        }
                        answer(new, Says::Installed);
                    })
                }
                (Says::Installed, Phase::Sealed) if message.content == instance.content && this => {
                    changed(world, Step::GiveWord(id), &|new| {
                        if let Some(instance) = &mut new.hosts[index(id)].instance {
                            instance.phase = Phase::Given;
                        }
                        answer(new, Says::Word);
                    })
                }
                (Says::Word, Phase::Ready) if instance.epoch == 0 && instance.installed && this => {
                    changed(world, Step::TakeWord(id), &|new| {
                        new.messages[slot] = None;
                        self.adopt(new, id);
                    })
                }
                _ => continue,
            };
            next.push(taken);
        }
        let opens = instance.epoch == 0 && instance.installed && self.is_mine(&world.hosts[index(id)].view, me);
        if opens && from.is_some() && !self.has(Rule::WordBeforeOpening) {
            next.push(changed(world, Step::TakeWord(id), &|new| self.adopt(new, id)));
        }
    }

    /// Makes the instance the one that serves as the owner.
    fn adopt(&self, world: &mut World, id: HostId) {
        let host = &mut world.hosts[index(id)];
        let Some(instance) = &mut host.instance else { return };
        if instance.installed && host.view.from.is_none() && self.class == Class::Ephemeral {
            world.broken = Some(Broken::OtherContent);
        }
        let (epoch, fence) = (host.view.epoch, host.view.fence);
        let (phase, installed, keeps, of) = (Phase::Ready, false, false, 0);
        *instance = Instance { phase, epoch, fence, installed, keeps, of, ..*instance };
        if self.class == Class::Durable {
            world.store.fence = world.store.fence.max(epoch);
            if self.has(Rule::ReadAfterFence) {
                instance.content = world.store.content;
            }
        }
    }

    /// Lets the source of a handover serve, seal its instance, and release the module or take it back.
    fn give(&self, world: &World, id: HostId, instance: &Instance, from: &Source, next: &mut Next) {
        let me = world.incarnation(id);
        let Some(owner) = world.hosts[index(id)].view.owner else { return };
        let mut go = |step, change: &dyn Fn(&mut World, &mut Instance)| {
            next.push(changed(world, step, &|new| {
                if let Some(mut instance) = new.hosts[index(id)].instance {
                    change(new, &mut instance);
                    new.hosts[index(id)].instance = Some(instance);
                }
            }));
        };
        let inside = |call: &Call| {
            matches!(call.stage, Stage::Inside { host, .. } if host == id) && call.epoch == instance.epoch
        };
        let drained = !world.calls.iter().any(inside) || !self.has(Rule::DrainBeforeSeal) || !self.carried();
        let gives = !instance.keeps || !self.has(Rule::NoWordAfterTakeBack);
        match instance.phase {
            Phase::Serving | Phase::Ready if gives => {
                go(Step::Seal(id), &|_, instance| instance.phase = Phase::Sealing);
            }
            Phase::Sealing if drained => go(Step::FinalPart(id, instance.content), &|new, instance| {
                instance.phase = Phase::Sealed;
                let (content, says) = (instance.content, Says::FinalPart);
                put(&mut new.messages, Message { from: me, to: owner, of: from.of, content, says });
            }),
            Phase::Serving | Phase::Ready | Phase::Sealing | Phase::Sealed | Phase::Opening | Phase::Given => {}
        }
        if instance.keeps {
            self.open(world, id, instance, next);
        }
        if instance.phase != Phase::Given || !self.has(Rule::WordIsKept) {
            self.take_back(world, id, next);
        }
    }
}

/// Lets the owner continue at the assignment's new epoch. The owner has had the module all along, so calls inside
/// continue too.
fn go_on(world: &mut World, id: HostId) {
    let host = &mut world.hosts[index(id)];
    let Some(instance) = &mut host.instance else { return };
    for call in &mut world.calls {
        if matches!(call.stage, Stage::Inside { host, .. } if host == id) && call.epoch == instance.epoch {
            (call.epoch, call.fence) = (host.view.epoch, host.view.fence);
        }
    }
    (instance.epoch, instance.fence, instance.keeps) = (host.view.epoch, host.view.fence, false);
    if matches!(instance.phase, Phase::Sealing | Phase::Sealed) {
        instance.phase = Phase::Ready;
    }
}
