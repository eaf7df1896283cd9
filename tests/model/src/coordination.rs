//! Models the design in which the placement log and the leases are tables in the store. Nodes don't use it yet.
//!
//! ```text
//!  node ── renews: heartbeat + 1, returns the log ──▶ lease rows, log ◀── reads a heartbeat; waits; evicts ── node
//!    │                                                      │                                                 ▲
//!    │                                                      └─▶ standby, which can replace the primary        │
//!    └──────────────────────────────────── pushes new entries ────────────────────────────────────────────────┘
//! ```
//!
//! There are two nodes and one module without a fence. [`protocol`](crate::protocol) covers what happens during a move,
//! so a move is a single step here. Leases and waits are countdowns, and every request or response can be delayed for any
//! number of ticks.
//!
//! # Invariants
//!
//! - INV-1: Two nodes never serve the module at the same time.
//! - INV-1: An epoch has one owner, and the epochs in which the module is served only increase.
//! - A node is only evicted after the store has been reachable for a whole lease without a renewal.
//! - From every state, the running nodes can get the module served without the help of a node that is down.

mod world;

use std::cmp::Ordering;

use crate::{
    check::Model,
    described_step::{self, Step},
    rule::{Rule, Rules},
    world::Broken,
};

use world::{Append, Entry, Epoch, LEASE, Node, Placement, Renewal, Tables, Watch};
pub use world::{Budget, World};

type Steps<'a> = described_step::Steps<'a, World>;

/// The coordination model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Coordination {
    /// The enabled rules.
    pub rules: Rules,
    /// The events that can occur.
    pub budget: Budget,
    /// Whether the store can be unreachable for all nodes at once.
    ///
    /// Delays already cover outages as far as safety is concerned. This adds the check that an outage evicts nobody.
    pub has_outages: bool,
}

impl Coordination {
    fn has(&self, rule: Rule) -> bool {
        self.rules.has(rule)
    }

    fn epoch(&self, placement: Placement) -> Epoch {
        let range = if self.has(Rule::EpochsPerInstance) { placement.adopted } else { 0 };
        (range, placement.index)
    }

    fn tick(&self, world: &mut World) {
        for node in world.nodes.iter_mut().flatten() {
            let has_gap = node.watch.is_some_and(|watch| !watch.is_fresh && watch.remaining > 0);
            if has_gap && self.has_outages && self.has(Rule::WatchWithoutGaps) {
                node.watch = None;
            }
            node.tick();
        }
        for missed in &mut world.missed_ticks {
            if *missed < LEASE {
                *missed = if world.is_down { 0 } else { *missed + 1 };
            }
        }
        world.is_down = false;
    }

    fn store_steps(&self, world: &World, steps: &mut Steps<'_>) {
        steps.add("time passes", |world| self.tick(world));
        if self.has_outages {
            steps.add_fault("time passes, and the store is unreachable for a tick", |world| {
                self.tick(world);
                world.is_down = true;
            });
        }
        if world.budget.failovers > 0 {
            steps.add("the standby catches up", |world| world.standby = world.primary);
            steps.add_fault("the standby replaces the primary", |world| {
                world.budget.failovers -= 1;
                world.instance += 1;
                world.primary = world.standby;
                world.missed_ticks = [0; 2];
                for node in world.nodes.iter_mut().flatten() {
                    node.renewal.take_if(|renewal| !renewal.is_committed);
                }
            });
        }
    }

    fn lifecycle_steps(world: &World, id: usize, steps: &mut Steps<'_>) {
        let start = |world: &mut World| {
            let mut node = Node::default();
            Self::load(&mut node, world.instance, world.primary.log);
            world.nodes[id] = Some(node);
        };
        if world.nodes[id].is_some() {
            if world.budget.crashes > 0 {
                steps.add_fault("crashes", |world| {
                    world.budget.crashes -= 1;
                    world.nodes[id] = None;
                });
            }
        } else if world.nodes[1 - id].is_some() {
            // This counts as a fault so that the other node's recovery can't depend on it.
            steps.add_fault("starts", start);
        } else {
            steps.add("starts", start);
        }
    }

    /// Replaces everything that the node has read from an earlier instance.
    fn load(node: &mut Node, instance: u8, log: Placement) {
        node.instance = instance;
        node.view = log;
        node.watch = None;
        node.adoption_delay = LEASE;
    }

    fn renewal_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        match node.renewal {
            Some(renewal) if renewal.is_committed => steps.add("receives the response to its renewal", |world| {
                self.finish_renewal(world.node_mut(id), id, renewal);
            }),
            _ if world.is_down => {}
            Some(renewal) => steps.add("has its lease row updated", |world| {
                world.beat(id);
                // The update sees the latest version of the row, even if that is newer than the snapshot.
                let evicted_at = world.primary.evicted_at[id];
                let is_snapshot_stale = evicted_at > renewal.log.index && self.has(Rule::EvictionMarksLease);
                let is_banned = evicted_at > 0 && !self.has(Rule::EvictedNodeRenews);
                let is_granted = !is_snapshot_stale && !is_banned;
                world.node_mut(id).renewal = is_granted.then_some(Renewal { is_committed: true, ..renewal });
            }),
            None => steps.add("sends a renewal, which takes its snapshot", |world| {
                let log = world.primary.log;
                let renewal = Renewal { instance: world.instance, log, remaining: LEASE, is_committed: false };
                world.node_mut(id).renewal = Some(renewal);
            }),
        }
    }

    fn finish_renewal(&self, node: &mut Node, id: usize, Renewal { instance, log, remaining, .. }: Renewal) {
        let before = *node;
        node.renewal = None;
        if instance != node.instance {
            Self::load(node, instance, if self.has(Rule::ReloadOnNewInstance) { log } else { before.view });
        }
        if log.index > node.view.index {
            node.view = log;
        }
        // A node that has served without a break knows that no lost entry has given the module to anyone else.
        let continues = before.is_serving(id) && before.view == node.view;
        node.lease = if !node.is_settled() && !continues && self.has(Rule::ContinueOnlyIfServing) {
            0
        } else if self.has(Rule::RenewalFromSending) {
            remaining
        } else {
            LEASE
        };
    }

    fn log_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        if let Some(other) = world.nodes[1 - id]
            && other.view.index > node.view.index
            && (other.instance == node.instance || !self.has(Rule::PushInInstance))
        {
            steps.add("receives new entries from the other process", |world| world.node_mut(id).view = other.view);
        }
        let is_current = !world.is_down && node.instance == world.instance && node.view == world.primary.log;
        if is_current && node.is_settled() && node.view.owner == id && world.budget.moves > 0 {
            steps.add_fault("moves the module", |world| {
                world.budget.moves -= 1;
                world.primary.log = Placement { index: node.view.index + 1, owner: 1 - id, ..node.view };
                world.node_mut(id).view = world.primary.log;
            });
        }
    }

    fn watch_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        if world.is_down || node.instance != world.instance || node.view.owner == id {
            return;
        }
        steps.add("reads the other heartbeat", |world| {
            let remaining = match node.watch {
                _ if !self.has(Rule::WatchForALease) => 0,
                Some(watch) if watch.is_unchanged => watch.remaining,
                _ => LEASE,
            };
            world.node_mut(id).watch = Some(Watch { remaining, is_unchanged: true, is_fresh: self.has_outages });
        });
    }

    fn proposal_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        if world.appends[id].is_some() || (id != 0 && !self.has(Rule::AnyNodeDecides)) {
            return;
        }
        let send = |world: &mut World, entry| {
            world.appends[id] = Some(Append { entry, instance: node.instance, after: node.view.index });
        };
        if !node.is_settled() {
            if node.adoption_delay == 0 || !self.has(Rule::AdoptAfterALease) {
                steps.add("sends an adoption", |world| send(world, Entry::Adoption));
            }
        } else if let Some(Watch { remaining: 0, is_unchanged, .. }) = node.watch
            && node.view.owner != id
        {
            let eviction = Entry::Eviction { is_unchanged };
            if world.nodes[1 - id].is_none() {
                steps.add("sends an eviction", |world| send(world, eviction));
            } else if world.budget.suspicions > 0 {
                steps.add_fault("sends an eviction of a slow process", |world| {
                    world.budget.suspicions -= 1;
                    send(world, eviction);
                });
            }
        }
    }

    /// Appends a node's entry to the log, unless one of its conditions fails.
    fn append(&self, world: &mut World, id: usize, Append { entry, instance, after }: Append) {
        world.appends[id] = None;
        let log = &mut world.primary.log;
        if after != log.index || (instance != world.instance && self.has(Rule::AppendInInstance)) {
            return;
        }
        match entry {
            Entry::Adoption => *log = Placement { index: after + 1, adopted: world.instance, ..*log },
            Entry::Eviction { is_unchanged: false } if self.has(Rule::EvictIfUnchanged) => {}
            Entry::Eviction { .. } => {
                *log = Placement { index: after + 1, owner: id, ..*log };
                world.primary.evicted_at[1 - id] = after + 1;
                if self.has_outages && world.missed_ticks[1 - id] < LEASE {
                    world.broken = Some(Broken::EvictedDuringOutage);
                }
            }
        }
    }

    /// Forgets those parts of a node's state that can only lead to a failed append or to a renewal that is granted anyway.
    fn reduce(&self, world: &mut World, id: usize) {
        let checks_heartbeat = self.has(Rule::EvictIfUnchanged);
        if let Some(Append { entry, instance, after }) = world.appends[id] {
            let is_late =
                self.has(Rule::AppendInInstance) && (instance, after) != (world.instance, world.primary.log.index);
            if is_late || (checks_heartbeat && entry == Entry::Eviction { is_unchanged: false }) {
                world.appends[id] = None;
            }
        }
        let can_evict = world.budget.suspicions > 0 || world.budget.crashes > 0 || world.nodes[1 - id].is_none();
        let mut oldest_snapshot = u8::MAX;
        if let Some(node) = &mut world.nodes[id] {
            if node.is_settled() {
                node.adoption_delay = 0;
            }
            node.watch.take_if(|watch| !can_evict || (checks_heartbeat && !watch.is_unchanged));
            if let Some(Renewal { log, is_committed: false, .. }) = node.renewal {
                oldest_snapshot = log.index;
            }
        }
        if self.has(Rule::EvictedNodeRenews) {
            world.standby.evicted_at[id] = 0;
            if world.primary.evicted_at[id] <= oldest_snapshot {
                world.primary.evicted_at[id] = 0;
            }
        }
    }

    fn check(&self, world: &mut World) {
        match world.serving()[..] {
            [] => {}
            [(id, node)] => {
                let epoch = self.epoch(node.view);
                let (last_epoch, last_id) = world.last_served;
                match epoch.cmp(&last_epoch) {
                    Ordering::Less => world.broken = Some(Broken::EpochDecreases),
                    Ordering::Equal if id != last_id => world.broken = Some(Broken::TwoOwnersOfAnEpoch),
                    Ordering::Equal | Ordering::Greater => world.last_served = (epoch, id),
                }
            }
            _ => world.broken = Some(Broken::TwoServe),
        }
    }
}

impl Model for Coordination {
    type World = World;
    type Step = Step;

    fn initial(&self) -> World {
        World::new(self.budget)
    }

    fn steps(&self, world: &World) -> Vec<(Step, World)> {
        let mut steps = Steps::new(world);
        self.store_steps(world, &mut steps);
        for id in 0..2 {
            steps.process = Some(id);
            Self::lifecycle_steps(world, id, &mut steps);
            if let Some(node) = &world.nodes[id] {
                self.renewal_steps(world, id, node, &mut steps);
                self.log_steps(world, id, node, &mut steps);
                self.watch_steps(world, id, node, &mut steps);
                self.proposal_steps(world, id, node, &mut steps);
            }
            if let Some(append) = world.appends[id]
                && !world.is_down
            {
                steps.add("has its entry checked by the store", |world| self.append(world, id, append));
            }
        }
        for (_, world) in &mut steps.enabled {
            self.check(world);
        }
        steps.enabled
    }

    /// Clears the fields that can't affect any later step.
    fn canonical(&self, mut world: World) -> World {
        if world.budget.failovers == 0 {
            world.standby = Tables::default();
        }
        if !self.has_outages {
            world.missed_ticks = [0; 2];
        }
        for id in 0..2 {
            self.reduce(&mut world, id);
        }
        world
    }

    fn is_fault(step: &Step) -> bool {
        step.is_fault
    }

    fn broken(world: &World) -> Option<Broken> {
        world.broken
    }

    fn is_healthy(&self, world: &World) -> bool {
        let is_current = |node: &Node| node.instance == world.instance && node.view == world.primary.log;
        world.serving().iter().any(|(_, node)| is_current(node) && node.is_settled())
    }

    fn describe(world: &World) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, node) in world.nodes.iter().enumerate() {
            lines.push(match node {
                Some(node) => format!("process {id}: {node}"),
                None => format!("process {id}: down"),
            });
        }
        lines.push(format!("store: instance {} at {}", world.instance, world.primary.log));
        lines
    }
}
