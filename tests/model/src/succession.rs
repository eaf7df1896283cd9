//! Models how a cluster without disks is replaced by a successor after it has lost its majority.
//!
//! ```text
//!  leader ── heartbeat, copy of its state ──▶ cluster record ◀── reads; waits a lease; swaps ── waiting node
//!     └──────────────────── gossip: "I have a majority" ───────────────────────────────────────────▶┘
//! ```
//!
//! The store holds one *cluster record*. Each successor has the next *era*, and starts from the copy in the record.
//!
//! A whole cluster is a single process in this model, because [`protocol`](crate::protocol) and
//! [`voters`](crate::voters) cover what happens inside one. There are two such processes. Each of them restarts as a
//! waiting node after it has stopped, so the number of eras is unbounded.
//!
//! Unlike the other models, this one has clocks: leases and waits are countdowns that a step decrements. Any request or
//! response can be delayed for any number of ticks, which also covers paused processes and outages of the store.
//!
//! # Invariants
//!
//! - INV-1: Two clusters never serve a module at the same time, unless a clock stops.
//! - INV-12: The store accepts no commit from a replaced cluster once the successor has raised the fence.
//! - A successor knows about every run of a job that has started.
//! - A state in which only the latest cluster is running and serving is reachable from every state.
//!
//! INV-1 has one more exception, which [`Succession::has_partitions`] describes.

use crate::{
    check::Model,
    described_step::{self, Step},
    rule::{Rule, Rules},
    world::Broken,
};

mod world;

pub use world::World;
use world::{Cluster, Epoch, Heartbeat, LEASE, Process, Record, Request, Watch};

type Steps<'a> = described_step::Steps<'a, World>;

/// The succession model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    /// The enabled rules.
    pub rules: Rules,
    /// The work that the clusters do.
    pub workload: Workload,
    /// Whether a cluster that has a majority can be cut off from the waiting nodes.
    ///
    /// If it can't reach the store either, it is replaced while it is still running. Both clusters then serve the
    /// modules that don't use the store. That is the price of serving those modules during an outage of the store.
    pub has_partitions: bool,
    /// Whether a cluster's clocks can stop, as they do in a suspended virtual machine.
    pub has_stopped_clocks: bool,
}

/// The work that a cluster does. Checking one kind at a time keeps the state space small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// An exclusive module that doesn't use the store.
    InMemory,
    /// A durable module, which can move once.
    Durable,
    /// A job that is due once.
    Job,
}

impl Succession {
    fn has(&self, rule: Rule) -> bool {
        self.rules.has(rule)
    }

    /// Returns `true` if the cluster admits calls to its module, or lets its job run.
    fn is_serving(&self, cluster: &Cluster) -> bool {
        let is_anchored = cluster.store_lease > 0 || !self.has(Rule::StoreNeedsHeartbeat);
        match self.workload {
            Workload::InMemory => cluster.lease > 0,
            Workload::Durable => cluster.lease > 0 && is_anchored && cluster.has_raised_fence,
            Workload::Job => cluster.lease > 0 && is_anchored,
        }
    }

    fn can_renew_lease(&self, cluster: &Cluster) -> bool {
        cluster.has_majority && (cluster.lease > 0 || cluster.store_lease > 0 || !self.has(Rule::ResumeAfterHeartbeat))
    }

    fn can_send_heartbeat(&self, cluster: &Cluster) -> bool {
        cluster.has_majority || !self.has(Rule::HeartbeatNeedsMajority)
    }

    /// Returns the number that the store compares with a fence.
    fn fencing_token(&self, epoch: Epoch) -> Epoch {
        if self.has(Rule::EpochHasEra) { epoch } else { Epoch { era: 0, ..epoch } }
    }

    fn clock_steps(&self, world: &World, steps: &mut Steps<'_>) {
        // Recovery must not depend on a cluster being too slow, so that counts as a fault.
        let is_overdue = world.clusters().any(|cluster| {
            let is_latest = cluster.epoch.era == world.record.era;
            let needs_heartbeat = is_latest && self.can_send_heartbeat(cluster) && cluster.store_lease < LEASE;
            needs_heartbeat || (self.can_renew_lease(cluster) && cluster.lease < LEASE)
        });
        let tick = |world: &mut World| {
            for process in &mut world.processes {
                process.tick();
            }
        };
        if is_overdue {
            steps.add_fault("time passes, although a renewal is overdue", tick);
        } else {
            steps.add("time passes", tick);
        }
    }

    fn waiting_steps(&self, world: &World, id: usize, watch: Option<Watch>, steps: &mut Steps<'_>) {
        if watch.is_none_or(|watch| !watch.is_unchanged) {
            steps.add("reads the record and starts to wait", |world| {
                let can_skip = world.record.is_released || !self.has(Rule::WaitForHeartbeat);
                let remaining = if can_skip { 0 } else { LEASE };
                world.processes[id] = Process::Waiting(Some(Watch { remaining, is_unchanged: true }));
            });
        }
        if let Some(Watch { remaining: 0, is_unchanged }) = watch {
            steps.add("sends a swap", |world| world.processes[id] = Process::Swapping { is_unchanged });
        }
        if self.has_stopped_clocks && world.processes[1 - id].cluster().is_some() {
            steps.add_fault("is the only process whose clock advances", |world| world.processes[id].tick());
        }
    }

    fn swapping_steps(&self, id: usize, is_unchanged: bool, steps: &mut Steps<'_>) {
        if !is_unchanged && self.has(Rule::SwapIfUnchanged) {
            return steps.add("fails to swap", |world| world.processes[id] = Process::Waiting(None));
        }
        steps.add("swaps the record and founds a successor", |world| {
            let mut state = world.record.state;
            state.moves = if self.has(Rule::EpochHasEra) { 0 } else { state.moves + 1 };
            let era = world.record.era + 1;
            world.write(Record { era, state, is_released: false });
            world.processes[id] = Process::Running(Cluster::new(era, state));
        });
    }

    fn lease_steps(&self, id: usize, cluster: &Cluster, steps: &mut Steps<'_>) {
        if !self.can_renew_lease(cluster) {
            return;
        }
        steps.add("renews its lease and gossips that it has a majority", |world| {
            world.cluster_mut(id).lease = LEASE;
            if let Process::Waiting(watch) = &mut world.processes[1 - id]
                && self.has(Rule::WaitForMajority)
            {
                *watch = None;
            }
        });
        if self.has_partitions {
            steps.add_fault("renews its lease behind a partition", |world| world.cluster_mut(id).lease = LEASE);
        }
    }

    fn heartbeat_steps(&self, id: usize, cluster: &Cluster, steps: &mut Steps<'_>) {
        match cluster.request {
            None if self.can_send_heartbeat(cluster) => steps.add("sends a heartbeat", |world| {
                let request = Request { heartbeat: cluster.heartbeat(), remaining: LEASE, is_accepted: false };
                world.cluster_mut(id).request = Some(request);
            }),
            None => {}
            Some(request) if request.is_accepted => steps.add("receives the response to its heartbeat", |world| {
                let cluster = world.cluster_mut(id);
                cluster.store_lease = if self.has(Rule::StoreLeaseFromSending) { request.remaining } else { LEASE };
                cluster.is_run_copied = request.heartbeat.state.has_started_run;
                cluster.request = None;
            }),
            Some(request) => {
                steps.add("has its heartbeat checked by the store", |world| {
                    let is_accepted = self.apply(world, request.heartbeat);
                    world.cluster_mut(id).request = is_accepted.then_some(Request { is_accepted, ..request });
                });
                steps.add_fault("stops waiting for its heartbeat", |world| {
                    world.late_heartbeat = Some(request.heartbeat);
                    world.cluster_mut(id).request = None;
                });
            }
        }
    }

    /// Applies a heartbeat to the record. Returns `false` if the store rejects it.
    fn apply(&self, world: &mut World, heartbeat: Heartbeat) -> bool {
        let mut record = world.record;
        if self.has(Rule::HeartbeatInEra) && (heartbeat.era != record.era || record.is_released) {
            return false;
        }
        if heartbeat.state > record.state || !self.has(Rule::CopyOnlyAdvances) {
            record.state = heartbeat.state;
        }
        world.write(record);
        true
    }

    fn lifecycle_steps(&self, world: &World, id: usize, cluster: &Cluster, steps: &mut Steps<'_>) {
        steps.add_fault("crashes and restarts", |world| world.restart(id));
        if cluster.has_majority {
            steps.add_fault("loses its majority for good", |world| world.cluster_mut(id).has_majority = false);
        }
        if cluster.epoch.era == world.record.era {
            steps.add_fault("shuts down and releases the record", |world| {
                world.write(Record { is_released: true, ..world.record });
                if self.has(Rule::CloseBeforeRelease) {
                    world.restart(id);
                }
            });
        } else if self.has(Rule::ReplacedClusterStops) {
            steps.add("learns about its successor and stops", |world| world.restart(id));
        }
    }

    fn durable_steps(&self, world: &World, id: usize, cluster: &Cluster, steps: &mut Steps<'_>) {
        if cluster.has_majority && !world.has_moved {
            steps.add("moves the module", |world| {
                world.has_moved = true;
                let cluster = world.cluster_mut(id);
                cluster.epoch.moves += 1;
                cluster.has_raised_fence = false;
            });
        }
        if !cluster.has_raised_fence && self.fencing_token(cluster.epoch) >= self.fencing_token(world.fence) {
            steps.add("raises the fence", |world| {
                world.fence = cluster.epoch;
                world.cluster_mut(id).has_raised_fence = true;
            });
        }
        if self.is_serving(cluster) {
            steps.add("sends a commit", |world| world.commit = Some(cluster.epoch));
        }
    }

    fn job_steps(&self, id: usize, cluster: &Cluster, steps: &mut Steps<'_>) {
        if !self.is_serving(cluster) {
            return;
        }
        if cluster.has_majority && !cluster.has_started_run {
            steps.add("logs the start of the job", |world| {
                let cluster = world.cluster_mut(id);
                cluster.has_started_run = true;
                cluster.is_runner = true;
            });
        }
        if cluster.is_runner && (cluster.is_run_copied || !self.has(Rule::CopyBeforeJob)) {
            steps.add("runs the job", |world| {
                if world.has_job_run {
                    world.broken = Some(Broken::JobTwice);
                }
                world.has_job_run = true;
                world.cluster_mut(id).is_runner = false;
            });
        }
    }

    fn store_steps(&self, world: &World, steps: &mut Steps<'_>) {
        if let Some(heartbeat) = world.late_heartbeat {
            steps.add("a late heartbeat reaches the store", |world| {
                world.late_heartbeat = None;
                self.apply(world, heartbeat);
            });
        }
        if let Some(epoch) = world.commit {
            steps.add("a commit reaches the store", |world| {
                world.commit = None;
                let is_accepted = self.fencing_token(epoch) >= self.fencing_token(world.fence);
                if is_accepted && epoch.era != world.fence.era {
                    world.broken = Some(Broken::WriteOfReplacedCluster);
                }
            });
        }
    }
}

impl Model for Succession {
    type World = World;
    type Step = Step;

    fn initial(&self) -> World {
        World::new()
    }

    fn steps(&self, world: &World) -> Vec<(Step, World)> {
        let mut steps = Steps::new(world);
        self.clock_steps(world, &mut steps);
        self.store_steps(world, &mut steps);
        for (id, process) in world.processes.iter().enumerate() {
            steps.process = Some(id);
            match process {
                Process::Waiting(watch) => self.waiting_steps(world, id, *watch, &mut steps),
                Process::Swapping { is_unchanged } => self.swapping_steps(id, *is_unchanged, &mut steps),
                Process::Running(cluster) => {
                    self.lease_steps(id, cluster, &mut steps);
                    self.heartbeat_steps(id, cluster, &mut steps);
                    self.lifecycle_steps(world, id, cluster, &mut steps);
                    match self.workload {
                        Workload::InMemory => {}
                        Workload::Durable => self.durable_steps(world, id, cluster, &mut steps),
                        Workload::Job => self.job_steps(id, cluster, &mut steps),
                    }
                }
            }
        }
        for (_, world) in &mut steps.enabled {
            let serving = world.clusters().filter(|cluster| self.is_serving(cluster)).count();
            if serving > 1 && !self.has_stopped_clocks {
                world.broken = Some(Broken::TwoServe);
            }
        }
        steps.enabled
    }

    fn canonical(&self, mut world: World) -> World {
        // Late heartbeats would multiply the number of states. They only affect waits and the copy, which the other
        // workloads cover, so they are lost instead.
        if self.workload == Workload::Durable {
            world.late_heartbeat = None;
        }
        world.canonical()
    }

    fn is_fault(step: &Step) -> bool {
        step.is_fault
    }

    fn broken(world: &World) -> Option<Broken> {
        world.broken
    }

    fn is_healthy(&self, world: &World) -> bool {
        let is_latest = |cluster: &Cluster| cluster.epoch.era == world.record.era && cluster.has_majority;
        world.clusters().count() == 1 && world.clusters().all(|cluster| is_latest(cluster) && self.is_serving(cluster))
    }

    fn describe(world: &World) -> Vec<String> {
        let World { processes: [first, second], record, fence, late_heartbeat, commit, .. } = world;
        vec![
            format!("process 0: {first}"),
            format!("process 1: {second}"),
            format!("store: {record:?}, fence {fence:?}"),
            format!("in flight: heartbeat {late_heartbeat:?}, commit {commit:?}"),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{SearchFailure, explore};

    /// Pins down the documented exception to INV-1, so that the docs are updated if it ever goes away.
    #[test]
    fn in_memory_module_only_has_two_owners_in_a_partition() {
        let workload = Workload::InMemory;
        let connected = Succession { rules: Rules::ALL, workload, has_partitions: false, has_stopped_clocks: false };
        assert_eq!(explore(&connected, 100_000).wrong, None);

        let partitioned = Succession { has_partitions: true, ..connected };
        assert_eq!(explore(&partitioned, 100_000).wrong, Some(SearchFailure::Broken(Broken::TwoServe)));
    }
}
