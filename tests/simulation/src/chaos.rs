//! Fault injection. The seed selects faults, which occur at random times and at specific steps of a move.

use std::{collections::BTreeMap, net::IpAddr, ops::Range, time::Duration};

use clap::ValueEnum;
use outpost::simulation;
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde::{Deserialize, Serialize};

use crate::{
    app::MOVED,
    book,
    network::{Link, MS, NetworkHandle, Quality},
    pulse,
    shards::has_keys,
    site::{PauseKind, SimNode},
    store::{self, Rollback},
};

/// The number of shards at which the operator stops splitting.
const SHARD_LIMIT: usize = 10;
/// Maximum length of the outage during a store failover, and of the period that a rollback discards, in milliseconds.
const MAX_FAILOVER_MS: u64 = 2500;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// A process is killed, as if by `SIGKILL`, and restarted.
    Kill,
    /// A process is killed and restarted with a different address.
    NewAddress,
    /// All processes, or all but one, are killed at once. Each one is restarted after a different delay.
    KillMany,
    /// A machine loses power without closing its connections, and is later powered back on.
    PowerCut,
    /// A process shuts down gracefully and is restarted.
    Stop,
    /// One node is partitioned from all the others.
    Isolate,
    /// The nodes are partitioned into two groups.
    Halves,
    /// Traffic is dropped in one direction between a node and one or all of its peers.
    OneWay,
    /// Two nodes are partitioned from each other but can still reach the rest.
    Pair,
    /// Traffic between two nodes is held back and delivered later.
    Hold,
    /// A node's links are slow and lose datagrams.
    Slow,
    /// Connections between two nodes are reset.
    Reset,
    /// A process is paused, as if by `SIGSTOP`, and later resumed.
    Freeze,
    /// A machine is suspended, which stops its monotonic clock.
    Suspend,
    /// A machine's clocks run too fast or too slow.
    Rate,
    /// A machine's wall clock jumps.
    Wall,
    /// A node's requests to the store are slow.
    SlowStore,
    /// A module's task fails, possibly often enough to restart and move the module. Its factory may also fail.
    Crash,
    /// The store is unreachable from all nodes.
    StoreOutage,
    /// The store fails over to a new instance after a short outage, without losing any commits.
    StoreFailover,
    /// The store goes back to a recent snapshot. If the instance changes too, so do the placement log and the leases.
    StoreRollback,
    /// One node is partitioned from the store, which the others can still reach.
    StoreCutOff,
    /// One node is partitioned from the store and from all other nodes, but not from the clients.
    Stranded,
    /// A node's outgoing traffic is held for longer than a short lease, so that its responses arrive after a failover.
    /// This fault is opt-in because it requires clients with long deadlines.
    Mute,
}

impl Fault {
    /// Faults that are enabled by default.
    pub const ALL: [Self; 23] = [
        Self::Kill,
        Self::KillMany,
        Self::NewAddress,
        Self::PowerCut,
        Self::Stop,
        Self::Isolate,
        Self::Halves,
        Self::OneWay,
        Self::Pair,
        Self::Hold,
        Self::Slow,
        Self::Reset,
        Self::Freeze,
        Self::Suspend,
        Self::Rate,
        Self::Wall,
        Self::SlowStore,
        Self::Crash,
        Self::StoreOutage,
        Self::StoreFailover,
        Self::StoreRollback,
        Self::StoreCutOff,
        Self::Stranded,
    ];

    /// Faults that target a single node and can therefore be used in a trap.
    const OF_ONE: [Self; 8] = [
        Self::Crash,
        Self::Kill,
        Self::PowerCut,
        Self::Isolate,
        Self::Freeze,
        Self::NewAddress,
        Self::Stop,
        Self::Reset,
    ];

    /// Returns the name used for this fault in reports.
    #[must_use]
    pub fn name(self) -> String {
        serde_json::to_value(self).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
    }
}

/// Faults that are disabled unless requested, each with the reason.
pub const NOT_YET: [(Fault, &str); 0] = [];

/// An action that reverts a fault.
#[derive(Debug, Clone, Copy)]
enum Undo {
    Link(IpAddr, IpAddr),
    Quality(IpAddr, IpAddr),
    Rate(usize),
    Wall(usize),
    SlowStore(usize),
    StoreOutage,
    StoreFailover,
    StoreCutOff(usize),
}

/// A request from the simulated operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorRequest {
    /// Index of the node that receives the request.
    pub at: usize,
    /// Module or shard that the request applies to.
    pub module: &'static str,
    /// Destination node, or `None` to abort the move in progress.
    pub to: Option<String>,
    /// Whether to split the module instead of moving it.
    pub splits: bool,
}

/// A step of a move, as observed in the placement log or on the source and target nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Started,
    /// The source has stopped admitting calls.
    Sealed,
    /// The target has received the remaining state, if any.
    Taken,
    HandedOver,
    Moved,
}

impl Step {
    const ALL: [Self; 5] = [Self::Started, Self::HandedOver, Self::Sealed, Self::Taken, Self::Moved];
}

/// The node that a trap targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Source,
    Target,
    Leader,
}

impl Victim {
    const ALL: [Self; 3] = [Self::Source, Self::Target, Self::Leader];
}

/// The action taken when a trap fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    Fault(Victim, Fault),
    /// The operator aborts the move.
    Abort,
}

/// An action that fires when a move reaches a given step.
#[derive(Debug, Clone)]
struct Trap {
    step: Step,
    act: Act,
    module: &'static str,
    source: String,
    target: String,
    /// Epoch of the assignment before the move.
    epoch: u64,
    set_at: u64,
    /// Time at which the step was observed. The trap fires `delay` later.
    seen: Option<u64>,
    delay: u64,
    given_up_at: u64,
}

/// The fault injector for a run.
#[derive(Debug)]
pub struct Chaos {
    random: StdRng,
    /// Module that receives most of the faults and moves.
    pub focus: &'static str,
    /// Mean time between faults, in milliseconds.
    pub every_ms: f64,
    /// Mean time between moves, in milliseconds.
    pub move_every_ms: f64,
    /// Maximum duration of a fault, in milliseconds.
    pub longest_ms: u64,
    kinds: Vec<Fault>,
    next: u64,
    next_move: u64,
    undo: BTreeMap<(u64, u64), Undo>,
    sequence: u64,
    /// Traps that have been set but have not fired yet.
    traps: Vec<Trap>,
    /// Whether moves are disturbed by traps, which inject their own kinds of fault.
    sets_traps: bool,
    /// The rollback of the store that is in progress, if any.
    rollback: Option<Rollback>,
    /// Number of faults injected, by kind.
    pub counts: BTreeMap<String, u64>,
    /// Number of faults injected at a specific step of a move.
    pub sprung: u64,
}

impl Chaos {
    /// Creates a fault injector, randomly choosing which faults are enabled and how often they occur.
    ///
    /// If `only` is not empty, no other faults are injected.
    #[must_use]
    pub fn new(mut random: StdRng, with: &[Fault], only: &[Fault]) -> Self {
        let usual = Fault::ALL.into_iter().filter(|kind| NOT_YET.iter().all(|(not, _)| not != kind));
        let all: Vec<Fault> = usual.chain(with.iter().copied()).collect();
        // Enabling only a few kinds of fault exercises each of them more thoroughly.
        let kinds: Vec<Fault> = match random.random_range(0..3) {
            0 => all.clone(),
            _ => {
                let some: Vec<Fault> = all.iter().copied().filter(|_| random.random_bool(0.35)).collect();
                if some.is_empty() { all.clone() } else { some }
            }
        };
        let kinds = if only.is_empty() { kinds } else { only.to_vec() };
        Self {
            every_ms: random.random_range(700.0..6000.0),
            move_every_ms: random.random_range(300.0..5000.0),
            longest_ms: random.random_range(500..14_000),
            focus: MOVED[random.random_range(0..MOVED.len())],
            random,
            kinds,
            next: 0,
            next_move: 0,
            undo: BTreeMap::new(),
            sequence: 0,
            traps: Vec::new(),
            sets_traps: only.is_empty(),
            rollback: None,
            counts: BTreeMap::new(),
            sprung: 0,
        }
    }

    fn after(&mut self, now: u64, mean_ms: f64) -> u64 {
        let share: f64 = self.random.random();
        now + (-mean_ms * (1.0 - share).ln() * MS as f64) as u64 + MS
    }

    /// Advances by one millisecond and returns the operator requests that are due.
    pub fn step(&mut self, now: u64, sites: &mut [SimNode], network: &NetworkHandle) -> Vec<OperatorRequest> {
        self.undo_until(now, sites, network);
        if self.rollback.as_mut().is_some_and(|rollback| rollback.step(now)) {
            self.rollback = None;
            simulation::take_store_down(true);
            let outage_ms: u64 = self.random.random_range(1..=MAX_FAILOVER_MS);
            self.later(now + outage_ms * MS, Undo::StoreOutage);
        }
        let mut orders = self.fire_traps(now, sites, network);
        if now >= self.next {
            if self.next > 0 {
                let owner = book::truth(self.one()).and_then(|record| record.owner);
                let owner = owner.and_then(|(owner, _)| sites.iter().position(|site| site.name == owner));
                // Favor the owner, since faults on other nodes are less likely to expose bugs.
                let victim = match owner {
                    Some(owner) if self.random.random_bool(0.4) => owner,
                    _ => self.random.random_range(0..sites.len()),
                };
                if let Some(fault) = self.kinds.get(self.random.random_range(0..self.kinds.len().max(1))).copied() {
                    self.inject(fault, victim, now, sites, network);
                }
            }
            self.next = self.after(now, self.every_ms);
        }
        if now >= self.next_move {
            self.next_move = self.after(now, self.move_every_ms);
            let module = self.one();
            orders.extend(self.start_move(now, sites, module, false));
            let (shards, _) = book::shards();
            if let Some(shard) = shards.choose(&mut self.random) {
                let splits = shards.len() < SHARD_LIMIT && self.random.random_bool(0.5);
                orders.extend(self.start_move(now, sites, shard.clone().leak(), splits));
            }
        }
        orders
    }

    /// Returns a request to move or split `module`, possibly setting a trap for it.
    fn start_move(
        &mut self,
        now: u64,
        sites: &[SimNode],
        module: &'static str,
        splits: bool,
    ) -> Option<OperatorRequest> {
        let record = book::truth(module)?;
        let (source, _) = record.owner.clone()?;
        let others: Vec<&SimNode> = sites.iter().filter(|site| (site.name == source) == splits).collect();
        let target = others.get(self.random.random_range(0..others.len()))?.name.clone();
        let at = self.any_that_serves(sites)?;
        let has_trap = self.traps.iter().any(|trap| has_keys(trap.module) == has_keys(module));
        if self.sets_traps && !has_trap && self.random.random_bool(if has_keys(module) { 0.3 } else { 0.7 }) {
            let step = if splits { Step::Started } else { Step::ALL[self.random.random_range(0..Step::ALL.len())] };
            let victim = Victim::ALL[self.random.random_range(0..Victim::ALL.len())];
            let fault = Fault::OF_ONE[self.random.random_range(0..Fault::OF_ONE.len())];
            let trap = Trap {
                step,
                act: Act::Fault(victim, fault),
                module,
                source,
                target: target.clone(),
                epoch: record.epoch,
                set_at: now,
                seen: None,
                delay: self.random.random_range(0..12) * MS,
                given_up_at: now + 10_000 * MS,
            };
            match self.random.random_range(0..9) {
                // Kill every participant, each after a different delay.
                0 => {
                    self.traps.extend(Victim::ALL.map(|victim| {
                        let delay = self.random.random_range(0..100) * MS;
                        Trap { act: Act::Fault(victim, Fault::Kill), delay, ..trap.clone() }
                    }));
                }
                // Abort the move just before or just after the source hands over.
                1 | 2 => {
                    let step = [Step::HandedOver, Step::Sealed, Step::Taken][self.random.random_range(0..3)];
                    self.traps.push(Trap { step: if splits { Step::Started } else { step }, act: Act::Abort, ..trap });
                }
                _ => self.traps.push(trap),
            }
        }
        Some(OperatorRequest { at, module, to: Some(target), splits })
    }

    /// Picks a random node that can accept operator requests.
    fn any_that_serves(&mut self, sites: &[SimNode]) -> Option<usize> {
        let serving: Vec<usize> = sites.iter().filter(|site| site.serves()).map(|site| site.index).collect();
        serving.get(self.random.random_range(0..serving.len().max(1))).copied()
    }

    /// Picks a random module to target.
    fn one(&mut self) -> &'static str {
        match self.random.random_bool(0.6) {
            true => self.focus,
            false => MOVED[self.random.random_range(0..MOVED.len())],
        }
    }

    /// Fires the traps whose move has reached the awaited step.
    fn fire_traps(&mut self, now: u64, sites: &mut [SimNode], network: &NetworkHandle) -> Vec<OperatorRequest> {
        let mut orders = Vec::new();
        for mut trap in std::mem::take(&mut self.traps) {
            if now >= trap.given_up_at {
                continue;
            }
            if trap.seen.is_none() && trap.is_reached(sites) {
                trap.seen = Some(now);
            }
            if trap.seen.is_none_or(|seen| now < seen + trap.delay) {
                self.traps.push(trap);
                continue;
            }
            let named = |name: &str| sites.iter().position(|site| site.name == name);
            let (victim, fault) = match trap.act {
                Act::Fault(Victim::Source, fault) => (named(&trap.source), fault),
                Act::Fault(Victim::Target, fault) => (named(&trap.target), fault),
                Act::Fault(Victim::Leader, fault) => {
                    (sites.iter_mut().position(|site| site.look(|seen| seen.is_leader()) == Some(true)), fault)
                }
                Act::Abort => {
                    let at = self.any_that_serves(sites);
                    orders.extend(at.map(|at| OperatorRequest { at, module: trap.module, to: None, splits: false }));
                    continue;
                }
            };
            let Some(victim) = victim else { continue };
            tracing::warn!("trap: at {:?} of the move to {}: {:?}", trap.step, trap.target, trap.act);
            self.sprung += 1;
            self.inject(fault, victim, now, sites, network);
        }
        orders
    }

    /// Picks the time at which a fault that starts at `now` is reverted.
    fn end_of(&mut self, fault: Fault, now: u64) -> u64 {
        let longest_ms = match fault {
            Fault::StoreFailover | Fault::StoreRollback => MAX_FAILOVER_MS,
            // These faults only get interesting once they have outlasted the lease.
            Fault::StoreCutOff | Fault::Stranded => self.longest_ms + 8000,
            _ => self.longest_ms,
        };
        let duration_ms: u64 = self.random.random_range(50..=longest_ms);
        now + duration_ms * MS
    }

    fn later(&mut self, at: u64, undo: Undo) {
        self.sequence += 1;
        self.undo.insert((at, self.sequence), undo);
    }

    fn link(&mut self, network: &NetworkHandle, from: IpAddr, to: IpAddr, link: Link, until: u64) {
        network.set(from, to, link);
        self.later(until, Undo::Link(from, to));
    }

    fn inject(&mut self, fault: Fault, victim: usize, now: u64, sites: &mut [SimNode], network: &NetworkHandle) {
        let until = self.end_of(fault, now);
        let ips: Vec<IpAddr> = sites.iter().map(SimNode::ip).collect();
        let me = ips[victim];
        let other = (victim + self.random.random_range(1..sites.len())) % sites.len();
        let name = sites[victim].name.clone();
        let seconds = (until - now) / MS;
        tracing::warn!("fault: {fault:?} at {name} for {seconds} ms (other: n{})", other + 1);
        network.note(&format!("{fault:?} {victim} {other} {until}"));
        *self.counts.entry(fault.name()).or_default() += 1;
        match fault {
            Fault::Kill | Fault::NewAddress | Fault::PowerCut => {
                if fault == Fault::PowerCut {
                    network.switch_off(me);
                }
                sites[victim].kill();
                sites[victim].restart_at = Some(until);
                sites[victim].changes_address |= fault == Fault::NewAddress;
            }
            Fault::KillMany => {
                let survives = self.random.random_bool(0.5);
                for site in sites.iter_mut().filter(|site| !survives || site.index != other) {
                    site.kill();
                    site.restart_at = Some(self.end_of(fault, now));
                }
            }
            // The node is restarted once it has exited.
            Fault::Stop => sites[victim].stop(),
            Fault::Isolate | Fault::Halves | Fault::OneWay | Fault::Pair | Fault::Hold | Fault::Mute | Fault::Slow => {
                self.disturb(fault, me, ips[other], &ips, now..until, network);
            }
            Fault::Crash => {
                pulse::inject_failures(self.one(), self.random.random_range(1..=12), self.random.random_range(0..=1))
            }
            Fault::Reset => drop(network.reset_between(me, ips[other])),
            Fault::Freeze | Fault::Suspend => {
                let pause = if fault == Fault::Freeze { PauseKind::Stopped } else { PauseKind::Suspended };
                // Half of the pauses are extended so that they outlast the lease.
                let until = if self.random.random_bool(0.5) { until + 8000 * MS } else { until };
                if sites[victim].pause.is_none() {
                    sites[victim].pause = Some((until, pause));
                }
            }
            Fault::Rate => {
                // Leases are safe as long as no clock runs more than 1.6 times as fast as another.
                let rate = self.random.random_range(0.85..1.2);
                sites[victim].machine.set_rate(rate);
                self.later(until, Undo::Rate(victim));
            }
            Fault::Wall => {
                let wrong = self.random.random_range(-3600..3600);
                sites[victim].machine.set_wall_offset(wrong);
                self.later(until, Undo::Wall(victim));
            }
            Fault::SlowStore => {
                let max = Duration::from_millis(self.random.random_range(5..600));
                sites[victim].machine.set_store_latency(max);
                self.later(until, Undo::SlowStore(victim));
            }
            Fault::StoreOutage => {
                simulation::take_store_down(true);
                self.later(until, Undo::StoreOutage);
            }
            // The instance changes when the outage ends, so late batches can still reach the old one.
            Fault::StoreFailover => {
                simulation::take_store_down(true);
                self.later(until, Undo::StoreFailover);
            }
            Fault::StoreRollback => {
                if self.rollback.is_none() {
                    self.rollback = Some(Rollback::new(&mut self.random, now, until - now));
                }
            }
            Fault::StoreCutOff | Fault::Stranded => {
                sites[victim].machine.set_reaches_store(false);
                self.later(until, Undo::StoreCutOff(victim));
                if fault == Fault::Stranded {
                    self.disturb(Fault::Isolate, me, ips[other], &ips, now..until, network);
                }
            }
        }
    }

    /// Applies a network fault to the links of node `me` for the given period.
    fn disturb(
        &mut self,
        fault: Fault,
        me: IpAddr,
        other: IpAddr,
        ips: &[IpAddr],
        time: Range<u64>,
        network: &NetworkHandle,
    ) {
        let Range { start: now, end: until } = time;
        match fault {
            Fault::Isolate => {
                for ip in ips.iter().filter(|ip| **ip != me) {
                    self.link(network, me, *ip, Link::Cut, until);
                    self.link(network, *ip, me, Link::Cut, until);
                }
            }
            Fault::Halves => {
                let side: Vec<bool> = ips.iter().map(|_| self.random.random_bool(0.5)).collect();
                for (a, from) in ips.iter().enumerate() {
                    for (b, to) in ips.iter().enumerate() {
                        if side[a] != side[b] {
                            self.link(network, *from, *to, Link::Cut, until);
                        }
                    }
                }
            }
            Fault::OneWay => {
                if self.random.random_bool(0.5) {
                    self.link(network, me, other, Link::Cut, until);
                } else {
                    let outwards = self.random.random_bool(0.5);
                    for ip in ips.iter().filter(|ip| **ip != me) {
                        let (from, to) = if outwards { (me, *ip) } else { (*ip, me) };
                        self.link(network, from, to, Link::Cut, until);
                    }
                }
            }
            Fault::Pair => {
                self.link(network, me, other, Link::Cut, until);
                self.link(network, other, me, Link::Cut, until);
            }
            Fault::Hold => {
                self.link(network, me, other, Link::Held, until);
                if self.random.random_bool(0.5) {
                    self.link(network, other, me, Link::Held, until);
                }
            }
            Fault::Mute => {
                // Stay below 5.5 seconds, after which a silent link is closed.
                let until = now + self.random.random_range(3200..5400) * MS;
                for ip in ips.iter().filter(|ip| **ip != me) {
                    self.link(network, me, *ip, Link::Held, until);
                }
            }
            Fault::Slow => {
                let quality = Quality { min: 20.0, max: self.random.random_range(50.0..400.0), loss: 0.05 };
                for ip in ips.iter().filter(|ip| **ip != me) {
                    for (from, to) in [(me, *ip), (*ip, me)] {
                        network.set_quality(from, to, Some(quality));
                        self.later(until, Undo::Quality(from, to));
                    }
                }
            }
            _ => unreachable!("{fault:?} is not a network fault"),
        }
    }

    fn undo_until(&mut self, now: u64, sites: &mut [SimNode], network: &NetworkHandle) {
        while let Some(entry) = self.undo.first_entry() {
            if entry.key().0 > now {
                break;
            }
            undo(entry.remove(), sites, network);
        }
    }

    /// Reverts all active faults.
    pub fn end(&mut self, now: u64, sites: &mut [SimNode], network: &NetworkHandle) {
        self.traps.clear();
        self.rollback = None;
        for module in MOVED {
            pulse::inject_failures(module, 0, 0);
        }
        for (_, end) in std::mem::take(&mut self.undo) {
            undo(end, sites, network);
        }
        network.heal();
        for site in sites {
            if let Some((until, _)) = &mut site.pause {
                *until = now;
            }
            if let Some(at) = &mut site.restart_at {
                *at = (*at).min(now);
            }
        }
    }
}

impl Trap {
    /// Returns `true` if the move has reached the trap's step.
    fn is_reached(&self, sites: &mut [SimNode]) -> bool {
        let Some(record) = book::truth(self.module) else { return false };
        let is_started = record.moving_to.as_ref() == Some(&self.target) && record.epoch == self.epoch;
        let is_given =
            record.epoch > self.epoch && record.owner.as_ref().is_some_and(|(owner, _)| *owner == self.target);
        let mut is_sealed = || {
            let source = sites.iter_mut().find(|site| site.name == self.source);
            is_given
                && record.from.is_some()
                && source.is_some_and(|source| source.serves() && !source.admits(self.module))
        };
        match self.step {
            Step::Started => is_started,
            Step::HandedOver => is_given,
            Step::Sealed => is_sealed(),
            Step::Taken => {
                is_sealed() && book::lists(|lists| lists.is_read_by(self.module, &self.target, self.set_at / MS))
            }
            Step::Moved => is_given && record.active,
        }
    }
}

fn undo(undo: Undo, sites: &mut [SimNode], network: &NetworkHandle) {
    match undo {
        Undo::Link(from, to) => network.set(from, to, Link::Up),
        Undo::Quality(from, to) => network.set_quality(from, to, None),
        Undo::Rate(index) => sites[index].machine.set_rate(1.0),
        Undo::Wall(index) => sites[index].machine.set_wall_offset(0),
        Undo::SlowStore(index) => sites[index].machine.set_store_latency(Duration::from_millis(1)),
        Undo::StoreOutage => simulation::take_store_down(false),
        Undo::StoreFailover => {
            store::fail_over();
            simulation::take_store_down(false);
        }
        Undo::StoreCutOff(index) => sites[index].machine.set_reaches_store(true),
    }
}
