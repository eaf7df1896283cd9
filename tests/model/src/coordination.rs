//! Models the placement log and the leases, which are tables in the store.
//!
//! ```text
//!  node ── updates its row, then reads the log ──▶ lease rows, log ◀── watches a row; waits; evicts ── node
//!    │                                                   │                                              ▲
//!    │                                                   └─▶ standby, which can replace the primary     │
//!    └─────────────────────────────────── pushes new entries ───────────────────────────────────────────┘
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
//! - A node that has not released its lease is only evicted after the store has been reachable for a whole lease
//!   without a renewal.
//! - From every state, the running nodes can get the module served without the help of a node that is down.

mod world;

use std::cmp::Ordering;

use crate::{
    check::Model,
    described_step::{self, Step},
    rule::{Rule, Rules},
    world::Broken,
};

use world::{Append, Entry, Epoch, Instance, LEASE, LeaseRow, Node, Placement, Release, Renewal, Tables, Watch};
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
    /// Whether the second node still has to register, so that a failover can lose its registration.
    pub has_newcomer: bool,
}

impl Coordination {
    fn has(&self, rule: Rule) -> bool {
        self.rules.has(rule)
    }

    fn epoch(&self, placement: Placement) -> Epoch {
        let range = if self.has(Rule::EpochsPerInstance) { placement.instance } else { 0 };
        (range, placement.owner_changes)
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
                // The sequence numbers go back too. In the worst case, every pending write passes its check again.
                for release in world.releases.iter_mut().flatten() {
                    release.is_overtaken = false;
                }
                for append in world.appends.iter_mut().flatten() {
                    if let Entry::Eviction { is_unchanged } = &mut append.entry {
                        *is_unchanged = true;
                    }
                }
            });
        }
    }

    fn lifecycle_steps(world: &World, id: usize, steps: &mut Steps<'_>) {
        let start = |world: &mut World| {
            let mut node = Node { view: world.primary.log, ..Node::default() };
            Self::enter_instance(&mut node, world.instance);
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

    fn enter_instance(node: &mut Node, instance: Instance) {
        node.instance = instance;
        node.watch = None;
        node.recovery_delay = LEASE;
    }

    fn renewal_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        match node.renewal {
            Some(renewal) if renewal.is_committed => steps.add("receives the response to its renewal", |world| {
                self.finish_renewal(world.node_mut(id), renewal);
            }),
            _ if world.is_down => {}
            // A later read could only return more entries, so the worst case is to read right after the update.
            Some(renewal) => steps.add("has its lease row updated", |world| {
                world.write_row(id, LeaseRow { is_released: false, reported: renewal.report });
                if let Some(release) = &mut world.releases[id] {
                    release.is_overtaken = true;
                }
                let log = renewal.log.or(Some(world.primary.log));
                world.node_mut(id).renewal = Some(Renewal { log, report: 0, is_committed: true, ..renewal });
            }),
            None => steps.add("sends a renewal", |world| {
                let instance = world.instance;
                // Any other node may have missed the registration of a node that is still serving.
                let may_report = node.lease > 0 || !self.has(Rule::ReportNeedsLease);
                let report = if node.view.is_recovering && may_report { node.view.instance } else { 0 };
                // A single statement takes its snapshot before it waits for the lock on the lease row.
                let log = (!self.has(Rule::ReadAfterUpdate)).then_some(world.primary.log);
                world.node_mut(id).renewal =
                    Some(Renewal { instance, report, log, remaining: LEASE, is_committed: false });
            }),
        }
    }

    fn finish_renewal(&self, node: &mut Node, Renewal { instance, log, remaining, .. }: Renewal) {
        let log = log.expect("a committed renewal has read the log");
        node.renewal = None;
        let is_new_instance = instance != node.instance;
        // Within an instance, pushed entries can put a node ahead of the response.
        let has_lost_entries = !log.contains(&node.view) && (is_new_instance || !node.view.contains(&log));
        if is_new_instance {
            Self::enter_instance(node, instance);
        }
        if log.contains(&node.view) || (has_lost_entries && self.has(Rule::ReloadOnNewInstance)) {
            node.view = log;
        }
        // A node without a break in its lease has not been evicted, and it has applied every move that it took part in.
        let may_continue = (node.lease > 0 || !self.has(Rule::ContinueNeedsLease))
            && (!has_lost_entries || !self.has(Rule::ContinueNeedsHistory));
        node.lease = if node.is_banned || (!node.is_settled() && !may_continue) {
            0
        } else if self.has(Rule::RenewalFromSending) {
            remaining
        } else {
            LEASE
        };
    }

    fn release_steps(&self, world: &World, id: usize, steps: &mut Steps<'_>) {
        match world.releases[id] {
            Some(_) if world.is_down => {}
            Some(release) => steps.add("has its release checked by the store", |world| {
                world.releases[id] = None;
                if !release.is_overtaken || !self.has(Rule::LateWriteIgnored) {
                    world.write_row(id, LeaseRow { is_released: true, ..world.primary.rows[id] });
                }
            }),
            None if world.budget.releases > 0 && world.nodes[id].is_some() => {
                steps.add_fault("sends a release", |world| {
                    world.budget.releases -= 1;
                    world.releases[id] = Some(Release { is_overtaken: false });
                    let node = world.node_mut(id);
                    node.renewal = None;
                    if self.has(Rule::StopBeforeRelease) {
                        node.lease = 0;
                    }
                });
            }
            None => {}
        }
    }

    fn log_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        if let Some(other) = world.nodes[1 - id]
            && other.view != node.view
            && other.view.contains(&node.view)
            && (other.instance == node.instance || !self.has(Rule::PushInInstance))
        {
            steps.add("receives new entries from the other process", |world| world.node_mut(id).view = other.view);
        }
        if world.is_down || node.instance != world.instance || node.view != world.primary.log {
            return;
        }
        if !node.view.is_registered[id] && node.view.instance == node.instance {
            steps.add("registers", |world| {
                world.extend_log().is_registered[id] = true;
                world.node_mut(id).view = world.primary.log;
            });
        }
        if node.is_settled() && node.view.is_owner(id) && node.view.is_registered[1 - id] && world.budget.moves > 0 {
            steps.add_fault("moves the module", |world| {
                world.budget.moves -= 1;
                world.extend_log().assign(1 - id);
                world.node_mut(id).view = world.primary.log;
            });
        }
    }

    fn watch_steps(&self, world: &World, id: usize, node: &Node, steps: &mut Steps<'_>) {
        if world.is_down || node.instance != world.instance || node.view.is_owner(id) {
            return;
        }
        steps.add("reads the other lease row", |world| {
            let remaining = match node.watch {
                _ if world.primary.rows[1 - id].is_released || !self.has(Rule::WatchForALease) => 0,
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
            world.appends[id] = Some(Append { entry, instance: node.instance, after: node.view.lengths });
        };
        if node.view.instance != node.instance {
            return steps.add("sends `ChangeStore`", |world| send(world, Entry::ChangeStore));
        }
        if node.view.is_recovering && self.may_end_recovery(world, id, node) {
            steps.add("sends `RecoverStore`", |world| send(world, Entry::RecoverStore));
        }
        if let Some(Watch { remaining: 0, is_unchanged, .. }) = node.watch
            && !node.view.is_owner(id)
            && node.view.is_registered[id]
            && (!node.view.is_recovering || !self.has(Rule::RecoveryReassignsNothing))
        {
            let eviction = Entry::Eviction { is_unchanged };
            if world.nodes[1 - id].is_none() {
                steps.add("sends an eviction", |world| send(world, eviction));
            } else if world.budget.suspicions > 0 {
                steps.add_fault("sends an eviction of a running process", |world| {
                    world.budget.suspicions -= 1;
                    send(world, eviction);
                });
            }
        }
    }

    fn may_end_recovery(&self, world: &World, id: usize, node: &Node) -> bool {
        let has_waited = node.recovery_delay == 0 || !self.has(Rule::RecoverAfterALease);
        (has_waited && self.has(Rule::RecoveryTimesOut)) || self.has_all_reports(world, id, node)
    }

    fn has_all_reports(&self, world: &World, id: usize, node: &Node) -> bool {
        let has_reported = |of: usize| {
            let is_awaited = node.view.is_registered[of] && (of == id || self.has(Rule::EveryNodeReports));
            !is_awaited || world.primary.rows[of].reported == node.instance
        };
        !world.is_down && node.instance == world.instance && has_reported(0) && has_reported(1)
    }

    /// Appends a node's entry to the log, unless one of its conditions fails.
    fn append(&self, world: &mut World, id: usize, append: Append) {
        world.appends[id] = None;
        if append.after != world.primary.log.lengths
            || (append.instance != world.instance && self.has(Rule::AppendInInstance))
        {
            return;
        }
        match append.entry {
            Entry::ChangeStore => {
                let instance = world.instance;
                let log = world.extend_log();
                log.instance = instance;
                log.is_recovering = true;
            }
            Entry::RecoverStore => world.extend_log().is_recovering = false,
            Entry::Eviction { is_unchanged: false } if self.has(Rule::EvictIfUnchanged) => {}
            Entry::Eviction { .. } if !self.has(Rule::EvictionLocksLease) => {
                world.appends[id] = Some(Append { entry: Entry::CheckedEviction, ..append });
            }
            Entry::Eviction { .. } | Entry::CheckedEviction => {
                world.extend_log().assign(id);
                if let Some(evicted) = &mut world.nodes[1 - id] {
                    evicted.is_banned = !self.has(Rule::EvictedNodeRenews);
                }
                if self.has_outages && world.missed_ticks[1 - id] < LEASE && !world.primary.rows[1 - id].is_released {
                    world.broken = Some(Broken::EvictedDuringOutage);
                }
            }
        }
    }

    /// Forgets those parts of a node's state that can only lead to a failed write, or that are never read again.
    fn reduce(&self, world: &mut World, id: usize) {
        let checks_row = self.has(Rule::EvictIfUnchanged);
        if let Some(Append { entry, instance, after }) = world.appends[id]
            && self.has(Rule::AppendInInstance)
        {
            let is_late = (instance, after) != (world.instance, world.primary.log.lengths);
            if is_late || (checks_row && entry == Entry::Eviction { is_unchanged: false }) {
                world.appends[id] = None;
            }
        }
        if world.budget.failovers == 0 && self.has(Rule::LateWriteIgnored) {
            world.releases[id].take_if(|release| release.is_overtaken);
        }
        let can_evict = world.budget.suspicions > 0 || world.budget.crashes > 0 || world.nodes[1 - id].is_none();
        if let Some(node) = &mut world.nodes[id] {
            if node.is_settled() {
                node.recovery_delay = 0;
            }
            node.watch.take_if(|watch| !can_evict || (checks_row && !watch.is_unchanged));
        }
        if world.primary.log.instance == world.instance && !world.primary.log.is_recovering {
            world.primary.rows[id].reported = 0;
        }
        world.standby.rows[id].reported = 0;
    }

    fn check(&self, world: &mut World) {
        match world.serving()[..] {
            [] => {}
            [node] => {
                let epoch = self.epoch(node.view);
                let (last_epoch, last_owner) = world.last_served;
                match epoch.cmp(&last_epoch) {
                    Ordering::Less => world.broken = Some(Broken::EpochDecreases),
                    Ordering::Equal if node.view.owner != last_owner => world.broken = Some(Broken::TwoOwnersOfAnEpoch),
                    Ordering::Equal | Ordering::Greater => world.last_served = (epoch, node.view.owner),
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
        World::new(self.budget, self.has_newcomer)
    }

    fn steps(&self, world: &World) -> Vec<(Step, World)> {
        let mut steps = Steps::new(world);
        self.store_steps(world, &mut steps);
        for id in 0..2 {
            steps.process = Some(id);
            Self::lifecycle_steps(world, id, &mut steps);
            self.release_steps(world, id, &mut steps);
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
        world.serving().iter().any(|node| is_current(node) && node.is_settled())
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
