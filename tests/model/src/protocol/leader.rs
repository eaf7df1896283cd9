//! The steps of the leader and the log: starting moves and failovers, and committing proposals.

use super::{Class, Next, Protocol, changed, index};
use crate::{
    real,
    rule::Rule,
    step::Step,
    world::{Budget, Change, HOSTS, HostId, Incarnation, Lease, Proposal, Record, Stage, World, put},
};

impl Protocol {
    pub(super) fn leader(&self, world: &World, next: &mut Next) {
        let log = &world.log;
        let Some(owner) = log.owner else { return };
        let mut go = |step, change: &dyn Fn(&mut World)| next.push(changed(world, step, change));
        // After the handover, an abort only asks the source to keep the module, which it can already do at any time.
        if log.moving.is_some() || log.from.is_some_and(|from| !from.abort_requested && !self.reduce) {
            go(Step::AbortMove, &|new| commit(new, Change::AbortMove));
        }
        for to in may_begin(world, owner) {
            go(Step::StartMove { to }, &|new| {
                commit(new, Change::StartMove(world.incarnation(to)));
                if new.budget.moves != Budget::UNLIMITED {
                    new.budget.moves -= 1;
                }
            });
        }
        let pending = world.proposals.iter().flatten();
        let taking_over = pending.clone().any(|proposal| matches!(proposal, Proposal::Assign { leads: true, .. }));
        let gone = |process: &Incarnation| process.generation < world.hosts[index(process.host)].generation;
        for id in (0..HOSTS as HostId).filter(|to| world.hosts[index(*to)].up) {
            let to = world.incarnation(id);
            let others: Vec<Incarnation> = self.others(log, to).collect();
            if others.is_empty() {
                continue;
            }
            if others.iter().all(gone) {
                go(Step::AssignOfGone { to: id }, &|new| self.assign(new, to));
            } else if !taking_over && others.iter().all(|process| gone(process) || self.is_silent(world, process.host))
            {
                go(Step::Failover { to: id }, &|new| {
                    let hold = self.has(Rule::HoldWhileTakingOver);
                    put(&mut new.proposals, Proposal::Assign { expect: log.version, to, leads: true, hold });
                });
            }
        }
        if !self.has(Rule::HoldUntilDecided)
            && pending.clone().any(|proposal| matches!(proposal, Proposal::Assign { hold: true, .. }))
        {
            go(Step::AbortFailover, &|new| {
                for proposal in new.proposals.iter_mut().flatten() {
                    if let Proposal::Assign { hold, .. } = proposal {
                        *hold = false;
                    }
                }
            });
        }
        if world.budget.leader_changes > 0 {
            go(Step::ChangeLeader, &|new| {
                new.budget.leader_changes -= 1;
                for proposal in new.proposals.iter_mut().flatten() {
                    if let Proposal::Assign { leads, hold, .. } = proposal {
                        *leads = false;
                        *hold = false;
                    }
                }
                for host in new.hosts.iter_mut() {
                    host.heard = false;
                }
            });
        }
    }

    /// Returns `true` if the leader may assume that the owner has stopped serving. Waiting is not a separate step, so
    /// this holds as soon as the lease has expired.
    pub(super) fn is_silent(&self, world: &World, owner: HostId) -> bool {
        let host = &world.hosts[index(owner)];
        let waited = match host.lease {
            Lease::None | Lease::Suspended => true,
            Lease::Held => false,
            Lease::Granted { .. } => !self.has(Rule::CountFromAsking),
        };
        waited || !self.has(Rule::WaitForLease) || (!host.heard && !self.has(Rule::NewLeaderWaits))
    }

    /// Returns the hosts, other than `to`, that may serve the module.
    fn others(&self, log: &Record, to: Incarnation) -> impl Iterator<Item = Incarnation> {
        let source = log.from.map(|from| from.process).filter(|_| self.has(Rule::BothAreSilent));
        log.owner.into_iter().chain(source).filter(move |process| *process != to)
    }

    pub(super) fn is_held(&self, world: &World, id: HostId) -> bool {
        world.proposals.iter().flatten().any(|proposal| match proposal {
            Proposal::Assign { to, hold: true, leads: true, .. } => {
                self.others(&world.log, *to).any(|process| process.host == id)
            }
            _ => false,
        })
    }

    /// Applies an `Assign`.
    pub(super) fn assign(&self, world: &mut World, to: Incarnation) {
        let log = world.log;
        let source = log.from.filter(|from| from.process == to);
        let had = match source {
            Some(source) => Some(source.since),
            None => (log.owner == Some(to)).then_some(log.since),
        };
        if self.class == Class::Ephemeral {
            // A new owner that still holds the module's state continues with it, so no acknowledged call may be lost.
            let instance = world.hosts[index(to.host)].instance.filter(|_| world.runs(to));
            let kept = instance.filter(|instance| had.is_some_and(|since| instance.epoch >= since));
            for (number, call) in world.calls.iter_mut().enumerate() {
                call.excused |= match call.stage {
                    Stage::New | Stage::Over => false,
                    Stage::Inside { host, .. } if host == to.host => kept.is_none(),
                    _ => kept.is_none_or(|kept| kept.content & (1 << number) == 0),
                };
            }
        }
        commit(world, Change::Assign(to));
        // The log's rules cannot be disabled directly, so we undo their effects instead.
        match had {
            Some(_) if !self.has(Rule::SinceIsKept) => world.log.since = world.log.epoch,
            None if !self.has(Rule::SinceIsNew) => world.log.since = log.since,
            _ => {}
        }
        if !self.has(Rule::EpochPerOwner) {
            world.log.epoch = log.epoch;
        }
    }

    /// Adds a commit step for each pending proposal that can be applied.
    pub(super) fn commits(&self, world: &World, next: &mut Next) {
        let log = &world.log;
        for (slot, proposal) in world.proposals.iter().enumerate() {
            match *proposal {
                Some(Proposal::Assign { expect, to, leads, .. }) => {
                    let current = expect == log.version || !self.has(Rule::CasOnVersion);
                    let in_force = world.incarnation(to.host) == to && self.others(log, to).next().is_some();
                    if current && in_force && (leads || !self.has(Rule::FailoverNeedsHold)) {
                        next.push(changed(world, Step::CommitAssign { to: to.host }, &|new| {
                            new.proposals[slot] = None;
                            self.assign(new, to);
                        }));
                    }
                }
                Some(Proposal::OfHost { expect, change }) => {
                    let current = expect == log.version || !self.has(Rule::CasOnVersion);
                    if let Some(applied) = applied(world, change).filter(|_| current) {
                        next.push(changed(world, Step::Commit(change), &|new| {
                            new.proposals[slot] = None;
                            new.log = applied;
                        }));
                    }
                }
                None => {}
            }
        }
    }
}

/// Applies a change using the production state machine, returning `None` if the change is rejected.
fn applied(world: &World, change: Change) -> Option<Record> {
    real::apply(world.log, world.hosts.map(|host| host.generation), change)
}

fn commit(world: &mut World, change: Change) {
    world.log = applied(world, change).unwrap_or(world.log);
}

/// Returns the hosts that can be the target of a new move.
fn may_begin(world: &World, owner: Incarnation) -> impl Iterator<Item = HostId> {
    let may = world.budget.moves > 0 && world.log.active && world.log.movement().is_none();
    let up = world.hosts.map(|host| host.up);
    (0..HOSTS as HostId).filter(move |to| may && up[index(*to)] && *to != owner.host)
}
