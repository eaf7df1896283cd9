//! The move and failover protocol, defined as the steps that the hosts, the leader and the caller can take in each
//! state.

use outpost_placement::StateClass;

use crate::{
    real::{self, CoreState},
    rule::{Rule, Rules},
    step::Step,
    world::{Broken, Budget, Call, HOSTS, HostId, Lease, Phase, Stage, World},
};

mod calls;
mod description;
mod driver;
mod leader;
mod lease;
mod tidy;

/// The class of a module's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// The module has no state.
    None,
    /// The state is held in memory. It is transferred by a move and lost in a crash.
    Ephemeral,
    /// The state is held in the module's own database, which rejects writes from old epochs.
    Durable,
}

/// The protocol for one module, with a given set of rules and a bounded number of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocol {
    /// The class of the module's state.
    pub class: Class,
    /// The enabled rules.
    pub rules: Rules,
    /// Limits on faults and moves. If clocks can stop, leases are unreliable, and only the guarantees provided by
    /// fencing are checked.
    pub budget: Budget,
    /// Number of calls, all of which are made by the same caller.
    pub calls: usize,
    /// Whether to shrink the state space by discarding information that a host will never use.
    pub reduce: bool,
    /// Whether a core can be notified of a new lease or assignment later than its node receives it.
    pub late_drivers: bool,
}

/// The enabled steps, each with its resulting state.
type Next = Vec<(Step, World)>;

fn index(host: HostId) -> usize {
    usize::from(host)
}

impl Protocol {
    /// Returns the initial state.
    pub fn initial(&self) -> World {
        let mut world = World::initial(self.budget, self.calls, self.fresh_core());
        for host in 0..HOSTS as HostId {
            self.boot(&mut world, host);
        }
        for call in world.calls.iter_mut().skip(self.calls) {
            call.retried = true;
        }
        self.tidy(&mut world);
        world.rank();
        world
    }

    /// Returns every enabled step along with the resulting state.
    ///
    /// The states are not canonicalized, so their epochs and versions grow without bound.
    pub fn steps(&self, world: &World) -> Next {
        let mut next = Vec::with_capacity(24);
        self.leader(world, &mut next);
        for host in 0..HOSTS as HostId {
            let first = next.len();
            self.lease(world, host, &mut next);
            for (_, new) in &mut next[first..] {
                self.react(world, new, host);
            }
            if world.hosts[index(host)].up {
                self.driver(world, host, &mut next);
            }
        }
        self.commits(world, &mut next);
        for call in 0..world.calls.len() {
            self.call(world, call, &mut next);
        }
        let log = world.log;
        for (_, world) in &mut next {
            if world.log.owner != log.owner && world.log.epoch <= log.epoch {
                world.broken = Some(Broken::TwoOwnersOfAnEpoch);
            }
            if world.broken.is_none() && self.trusts_clocks() {
                let open = (0..HOSTS as HostId).filter(|host| self.admits(world, *host));
                if open.count() > 1 {
                    world.broken = Some(Broken::TwoServe);
                }
            }
            if world.broken.is_none() && self.has_lost_a_call(world) {
                world.broken = Some(Broken::AcknowledgedCallLost);
            }
            self.tidy(world);
        }
        next
    }

    /// Returns `true` if the current owner is serving the module and is allowed to write to its store.
    pub fn is_served(&self, world: &World) -> bool {
        (0..HOSTS as HostId).any(|id| {
            let host = &world.hosts[index(id)];
            let epoch = host.instance.map(|instance| instance.epoch);
            self.admits(world, id)
                && host.lease == Lease::Held
                && world.log.owner == Some(world.incarnation(id))
                && epoch == Some(world.log.epoch)
                && host.instance.is_some_and(|instance| instance.own >= world.store.fence)
        })
    }

    fn fresh_core(&self) -> CoreState {
        let class = match self.class {
            Class::None => StateClass::None,
            Class::Ephemeral => StateClass::Ephemeral,
            Class::Durable => StateClass::Durable,
        };
        real::fresh(class, !self.has(Rule::FreshWithoutWord))
    }

    fn has(&self, rule: Rule) -> bool {
        self.rules.has(rule)
    }

    fn reduces(&self) -> bool {
        self.reduce && self.rules == Rules::ALL
    }

    fn carried(&self) -> bool {
        self.class != Class::None
    }

    fn trusts_clocks(&self) -> bool {
        self.budget.suspensions == 0
    }

    /// Returns whether the host would admit a call now.
    fn admits(&self, world: &World, id: HostId) -> bool {
        let host = &world.hosts[index(id)];
        let Some(instance) = host.instance.filter(|instance| instance.phase == Phase::Serving) else { return false };
        let term = instance.term || !self.has(Rule::TermAtAdmission);
        host.up && (!self.has(Rule::LeaseAtAdmission) || (believes(host.lease) && term))
    }

    fn has_lost_a_call(&self, world: &World) -> bool {
        let mut responded = world.calls.iter().enumerate().filter(|(_, call)| call.stage == Stage::Responded);
        match self.class {
            Class::None => false,
            Class::Durable => responded.any(|(call, _)| world.store.content & (1 << call) == 0),
            Class::Ephemeral if !self.trusts_clocks() => false,
            Class::Ephemeral => responded.filter(|(_, call)| !call.excused).any(|(call, _)| {
                (0..HOSTS as HostId).filter(|host| self.admits(world, *host)).any(|host| {
                    let content = world.hosts[index(host)].instance.map_or(0, |instance| instance.content);
                    content & (1 << call) == 0
                })
            }),
        }
    }
}

fn changed(world: &World, step: Step, change: &dyn Fn(&mut World)) -> (Step, World) {
    let mut new = world.clone();
    change(&mut new);
    (step, new)
}

/// Returns `true` if the host considers its lease valid.
fn believes(lease: Lease) -> bool {
    matches!(lease, Lease::Held | Lease::Suspended)
}

fn over(call: &Call) -> bool {
    matches!(call.stage, Stage::Responded | Stage::Over)
}

/// Drops a host's instance. If `cut` is set, its in-flight calls are cancelled; otherwise they run to completion.
fn end_instance(world: &mut World, id: HostId, cut: bool) {
    world.hosts[index(id)].instance = None;
    for call in &mut world.calls {
        if cut && matches!(call.stage, Stage::Inside { host, .. } if host == id) {
            call.stage = Stage::Over;
        }
    }
}
