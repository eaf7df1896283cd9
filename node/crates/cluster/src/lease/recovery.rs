//! Handles a new instance of the store: ends the recovery, tells a failover from a clone, and reports lost placement.
//!
//! Leases from the previous instance may still be running, and may cover assignments that have been lost. The recovery
//! therefore lasts for a lease, unless every node has applied the entry that began it without losing its lease. No
//! lost entry can then have given anything to another node. A mere restart loses no entries, so the leases don't matter.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use outpost_placement::{Command, Notice, State, StateLocation, StoreLineage, StoreRecovery};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use tokio::{sync::watch, time::Instant};

use crate::{Lifecycle, Log, Member, Members, view};

/// Returns a running node that has a better claim to the valid data than the node `me`, which uses `own`, and the reason.
pub fn rival<'a>(me: &NodeId, own: &StoreLineage, members: &'a Members) -> Option<(&'a NodeId, &'static str)> {
    let reason = |member: &Member| {
        // A node only starts to report the health of its lease once it has joined.
        let has_lease = member.lifecycle != Lifecycle::Joining && member.lease.is_held();
        if member.store.replaced.contains(&own.instance) {
            Some("it is a former primary, and the database has failed over")
        } else if has_lease && own.is_copy_of(&member.store.instance) {
            Some("it is a copy of a database that is still in use")
        } else {
            None
        }
    };
    // This node's own entry lags behind the log.
    let mut others = members.iter().filter(|(node, member)| *node != me && member.alive);
    others.find_map(|(node, member)| Some((node, reason(member)?)))
}

/// The task that follows the cluster's store through restarts, failovers and restores.
pub struct StoreWatcher {
    log: Log,
    members: watch::Receiver<Arc<Members>>,
    /// Whether the store was abandoned as of the previous step.
    was_abandoned: bool,
    /// The splits that this node has applied, but that the log may have lost, and their numbers of shards.
    splits: BTreeMap<ModuleName, u16>,
    /// The processes that this node has seen register, but that the log may have lost.
    processes: BTreeSet<Incarnation>,
    /// Time at which this node learned of the latest change of the store.
    changed_at: Instant,
    /// The last instance on which this node was part of a working cluster.
    used: Option<String>,
    rival_since: Option<Instant>,
    /// The change of the store after which this node last recorded the store's owner.
    claimed: Option<u64>,
}

impl StoreWatcher {
    pub fn new(log: Log, members: watch::Receiver<Arc<Members>>) -> Self {
        Self {
            was_abandoned: log.current_state().store.abandoned.is_some(),
            log,
            members,
            splits: BTreeMap::new(),
            processes: BTreeSet::new(),
            changed_at: Instant::now(),
            used: None,
            rival_since: None,
            claimed: None,
        }
    }

    /// Takes a step after every renewal. A proposal that fails is made again in the next step.
    pub async fn run(mut self) {
        let mut heads = self.log.head();
        while heads.changed().await.is_ok() {
            // Read the state first, so that `changed_at` covers every change in it. Otherwise, a recovery could end early.
            let state = self.log.current_state();
            for previous in self.log.take_states_before_changes() {
                let state = self.log.current_state();
                tracing::warn!(instance = state.store.lineage.instance, "the database has restarted or failed over");
                self.changed_at = Instant::now();
                self.rival_since = None;
                self.splits.extend(previous.shards.splits().map(|(module, count)| (module.clone(), count)));
                self.report_lost_moves(&previous, &state).await;
                if previous.index > state.store.kept_until {
                    for (node, record) in &*previous.nodes {
                        self.processes.insert(Incarnation { node: node.clone(), generation: record.generation });
                    }
                }
            }
            let was_abandoned = std::mem::replace(&mut self.was_abandoned, state.store.abandoned.is_some());
            if !was_abandoned && let Some(reason) = &state.store.abandoned {
                tracing::error!("stopped using the database, because {reason}");
            }
            self.repeat_lost_splits().await;
            self.report_lost_nodes().await;
            if let Some(command) = self.next_command(&state) {
                let _ = self.log.propose_own(command).await;
            }
            // A restore can bring back the ID of a secret that has been rotated since.
            if self.log.0.leadership.borrow().is_me
                && self.claimed != Some(state.store.changed_at)
                && self.log.0.tables.claim(&self.log.0.owner).await.is_ok()
            {
                self.claimed = Some(state.store.changed_at);
            }
        }
    }

    async fn repeat_lost_splits(&mut self) {
        let state = self.log.current_state();
        self.splits.retain(|module, _| !state.shards.is_split(module.as_str()));
        for (module, &count) in &self.splits {
            let _ = self.log.propose_own(Command::RepeatSplit { module: module.clone(), count }).await;
        }
    }

    fn next_command(&mut self, state: &State) -> Option<Command> {
        let lineage = &state.store.lineage;
        // A node that was starting has reached the new instance first, and could not know that it is a failover.
        if self.used.as_ref().is_some_and(|used| state.is_paused_as_copy_of(used)) {
            return Some(Command::resume_all("a running node has witnessed the failover"));
        }
        if let Some(from) = self.used.clone().filter(|used| lineage.is_copy_of(used)) {
            return Some(Command::FollowStore { from });
        }
        if state.store.abandoned.is_some() {
            self.used = None;
            return None;
        }
        let members = Arc::clone(&self.members.borrow());
        let lease = self.log.0.lease_duration;
        if let Some((node, reason)) = rival(&self.log.me().node, lineage, &members) {
            // Give this node time to find a new primary, and the other one time to lose its lease if its own is gone.
            self.log.0.tables.0.engine.search_for_primary();
            let is_certain = self.rival_since.get_or_insert_with(Instant::now).elapsed() >= lease;
            let reason = format!("{reason} (by {node})");
            return is_certain.then(|| Command::AbandonStore { lineage: lineage.clone(), reason });
        }
        self.rival_since = None;
        if members.values().any(|member| member.alive && member.store.is_copy_of(&lineage.instance)) {
            self.log.0.tables.0.engine.search_for_primary();
        }
        let Some(recovery) = &state.store.recovery else {
            self.used = Some(lineage.instance.clone());
            return None;
        };
        let is_leader = self.log.0.leadership.borrow().is_me;
        if is_leader { self.end_of_recovery(state, recovery) } else { None }
    }

    /// Returns the command that ends the recovery, once no lease from the previous instance can be in use.
    fn end_of_recovery(&self, state: &State, recovery: &StoreRecovery) -> Option<Command> {
        let changed_at = state.store.changed_at;
        let leases = self.log.0.leases.lock();
        let has_left = |process: &Incarnation| {
            state.nodes.get(&process.node).is_some_and(|record| record.left && record.generation == process.generation)
        };
        let mut missing = Vec::new();
        let mut may_be_serving = recovery.may_have_lost_entries && recovery.processes.is_empty();
        for process in &recovery.processes {
            let report = leases.row(process).filter(|row| row.applied >= changed_at);
            if report.is_none() && !has_left(process) {
                missing.push(process.node.clone());
            }
            may_be_serving |= match recovery.may_have_lost_entries {
                true => !report.is_some_and(|row| row.is_serving),
                false => report.is_none() && !view::has_gone(state, process),
            };
        }
        let longest = state
            .nodes
            .values()
            .map(|record| Duration::from_millis(record.lease_ms))
            .fold(self.log.0.lease_duration, Ord::max);
        (!may_be_serving || self.changed_at.elapsed() >= longest)
            .then_some(Command::RecoverStore { changed_at, missing })
    }

    /// Reports a possible loss if the log has forgotten processes that don't register again within a lease (INV-11).
    async fn report_lost_nodes(&mut self) {
        let state = self.log.current_state();
        self.processes.retain(|it| state.nodes.get(&it.node).is_none_or(|record| record.generation != it.generation));
        if self.processes.is_empty() || self.changed_at.elapsed() < self.log.0.lease_duration {
            return;
        }
        let text = format!(
            "the commits of {} may have been lost, because the database went back to a time before they started",
            self.processes.iter().map(|process| process.node.as_str()).collect::<Vec<_>>().join(", ")
        );
        let command = Command::ReportStoreLoss { reporter: self.log.me().node.clone(), text };
        if self.log.propose_own(command).await.is_ok() {
            self.processes.clear();
        }
    }

    /// Reports the in-memory modules whose state is lost because the log has forgotten that they moved (INV-11).
    async fn report_lost_moves(&self, previous: &State, state: &State) {
        let me = &self.log.me().node;
        let mut lost = BTreeMap::new();
        for (name, before) in &previous.assignments {
            let now = state.assignments.get(name).map(|assignment| assignment.hosts()).unwrap_or_default();
            let is_involved = before.hosts().contains(&me) || now.contains(&me);
            if before.version > state.store.kept_until
                && before.state_location == Some(StateLocation::Memory)
                && is_involved
                && before.hosts() != now
            {
                lost.insert(name.module(), name);
            }
        }
        for module in lost.into_values() {
            let text = format!("in-memory state of {module} was lost, because the database has lost its last move");
            tracing::warn!(%module, "{text}");
            let notice = Notice { module: module.clone(), kind: Notice::STATE_LOST.to_owned(), text };
            let _ = self.log.propose_own(Command::Notice(notice)).await;
        }
    }
}
