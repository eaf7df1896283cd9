//! Computes the next change that moves each assignment toward its target, and reports anything that blocks progress.

use std::collections::BTreeSet;

use outpost_proto::id::{Incarnation, ModuleName, NodeId};

use super::{NodeCondition, NodeSchedulingInfo, PlacementProblem, Plan, context::SchedulingContext, targets::Targets};
use crate::{
    assignment::{Assignment, AssignmentChange, Hosting, Move, MoveCause},
    spec::{HostingKind, ReplicaCount, StateClass},
};

/// Maximum number of nodes to list when explaining why a module cannot be placed.
const MAX_LISTED_NODES: usize = 20;

pub(crate) fn steps(context: &SchedulingContext<'_>, targets: &Targets<'_>) -> Plan {
    let mut plan = Plan::default();
    for (module, rules) in &context.rules {
        let mut step = StepPlanner { context, targets, module, plan: &mut plan };
        match rules.kind.replicas() {
            _ if step.has_returned() => step.change(AssignmentChange::MovedIn, ""),
            None => step.exclusive(),
            Some(count) => step.replicated(rules.kind, count),
        }
    }
    for (module, rules) in &context.external {
        StepPlanner { context, targets, module, plan: &mut plan }.external(rules.external.as_ref());
    }
    plan.misplaced.extend(
        context
            .info
            .reports
            .unreached
            .iter()
            .map(|(module, reasons)| PlacementProblem { module: module.clone(), reasons: reasons.clone() }),
    );
    for (module, _) in context.sharded.keys().flat_map(|module| context.info.shards.of(module.as_str())) {
        StepPlanner { context, targets, module, plan: &mut plan }.exclusive();
    }
    plan
}

/// Plans the next change to a single module's assignment.
struct StepPlanner<'a, 's> {
    context: &'s SchedulingContext<'a>,
    targets: &'s Targets<'a>,
    module: &'s ModuleName,
    plan: &'s mut Plan,
}

impl StepPlanner<'_, '_> {
    fn change(&mut self, change: AssignmentChange, reason: impl Into<String>) {
        self.plan.changes.push(self.context.info.step(self.module, change, reason.into()));
    }

    fn unplaced(&mut self, reasons: Vec<String>) {
        self.plan.unplaced.push(PlacementProblem { module: self.module.clone(), reasons });
    }

    fn misplaced(&mut self, reasons: Vec<String>) {
        self.plan.misplaced.push(PlacementProblem { module: self.module.clone(), reasons });
    }

    fn rejection(&self, node: &NodeId) -> Option<String> {
        self.targets.rejection(self.context, self.module, node)
    }

    /// Returns messages explaining why nodes were not chosen to host the module.
    fn rejections(&self) -> Vec<String> {
        let pin = self.context.rules_of(self.module).and_then(|rules| rules.pin.as_ref());
        // Omit departed nodes, unless the module is pinned to one.
        let is_listed = |(node, info): &(&NodeId, &NodeSchedulingInfo)| {
            let left = info.condition == NodeCondition::Left && pin.is_none_or(|pin| pin.node != **node);
            !left && !self.targets.has(self.module, node)
        };
        let others: Vec<&NodeId> = self.context.info.nodes.iter().filter(is_listed).map(|(node, _)| node).collect();
        if others.is_empty() {
            return vec!["no other nodes are available".to_owned()];
        }
        let describe = |node: &&NodeId| {
            let rejection = self.rejection(node);
            let rejection =
                rejection.as_deref().unwrap_or("node cannot host all of the modules required by `affinity`");
            format!("{node}: {rejection}")
        };
        let mut reasons: Vec<String> = others.iter().take(MAX_LISTED_NODES).map(describe).collect();
        if others.len() > MAX_LISTED_NODES {
            reasons.push(format!("and {} other nodes", others.len() - MAX_LISTED_NODES));
        }
        reasons
    }

    /// Returns a list of messages that starts with `problem` and then explains why the other nodes were not chosen.
    fn with_rejections(&self, problem: String) -> Vec<String> {
        std::iter::once(problem).chain(self.rejections()).collect()
    }

    /// Returns the target of an exclusive module, or `None` if no node is eligible.
    fn target(&self) -> Option<Incarnation> {
        if self.targets.is_unplaceable(self.module) {
            return None;
        }
        let node = self.targets.of(self.module).next()?;
        self.context.info.incarnation(node)
    }

    /// Routes a module's calls to its external address.
    ///
    /// If the address has changed, the previous one stays in use until every node can reach the new one.
    fn external(&mut self, wanted: Option<&String>) {
        let assignment = self.context.assignment(self.module);
        let is_current = assignment
            .is_some_and(|it| matches!(&it.hosting, Hosting::External { address, .. } if address.as_ref() == wanted));
        if !is_current && (assignment.is_none() || !self.context.info.reports.unreached.contains_key(self.module)) {
            let discards_state =
                self.context.state(self.module).is_some() && assignment.is_some_and(|it| it.served().is_some());
            let reason = if discards_state {
                "kind changed to external; state is discarded"
            } else {
                "kind changed to external"
            };
            self.change(AssignmentChange::MoveOut(wanted.cloned()), reason);
        }
    }

    /// Returns `true` if a previously external module is ready to handle calls in the cluster again.
    fn has_returned(&self) -> bool {
        let returning = self.context.assignment(self.module).filter(|assignment| assignment.returning_from.is_some());
        returning.is_some_and(|assignment| match &assignment.hosting {
            Hosting::Exclusive { .. } => assignment.is_settled(),
            // A pool that is scaled to zero has no hosts to wait for.
            Hosting::Pool { .. }
                if matches!(self.context.rules[self.module].kind, HostingKind::Pool { hosts: 0, .. }) =>
            {
                true
            }
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => self.all_serve(hosts),
            Hosting::External { .. } => false,
        })
    }

    fn exclusive(&mut self) {
        let Some(assignment) = self.context.assignment(self.module) else {
            match self.target() {
                Some(to) => self.change(AssignmentChange::Assign(to), "initial placement"),
                None => self.unplaced(self.rejections()),
            }
            return;
        };
        if self.plan_handover(assignment) {
            return;
        }
        match &assignment.hosting {
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => self.make_exclusive(assignment, hosts),
            Hosting::External { .. } => self.make_exclusive(assignment, &BTreeSet::new()),
            Hosting::Exclusive { owner, .. } if self.context.info.has_lost(self.module, owner) => self.fail_over(owner),
            Hosting::Exclusive { owner, moving, .. } if !self.context.info.runs(owner) => {
                self.wait_for(owner, moving.as_ref());
            }
            Hosting::Exclusive { moving: Some(moving), .. } => self.moving(moving),
            Hosting::Exclusive { owner, moving: None, .. } => self.plan_stable(owner, assignment.is_settled()),
        }
    }

    /// Handles a module that is in the middle of a handover.
    ///
    /// Returns `false` if normal scheduling should proceed, which is the case if there is no handover or both of its
    /// nodes are gone.
    fn plan_handover(&mut self, assignment: &Assignment) -> bool {
        let info = self.context.info;
        let Hosting::Exclusive { owner, from: Some(from), .. } = &assignment.hosting else { return false };
        if let Some(handover_survivor) = self.context.handover_survivor(self.module, assignment) {
            let lost = if handover_survivor == owner { &from.process } else { owner };
            let reason = format!(
                "{} was lost during the handover; continuing with the state on {}",
                lost.node, handover_survivor.node
            );
            self.change(AssignmentChange::Assign(handover_survivor.clone()), reason);
            return true;
        }
        let unresponsive: Vec<&Incarnation> =
            [owner, &from.process].into_iter().filter(|process| !info.runs(process)).collect();
        if let Some(awaited) = unresponsive.iter().find(|process| !info.has_stopped(self.module, process)) {
            self.unplaced(vec![self.lease_wait_reason(awaited)]);
            return true;
        }
        // If both nodes are gone, fall through to a regular failover.
        unresponsive.len() < 2
    }

    /// Fails the module over to a new owner after the previous owner has stopped serving.
    fn fail_over(&mut self, owner: &Incarnation) {
        let Some(to) = self.target() else {
            let node = &owner.node;
            let mut reasons = self.with_rejections(format!("previous host {node} is no longer serving"));
            // An unplaceable module keeps its previous node as its target, so that node is missing from the list above.
            // Add it if it has restarted.
            let is_back = self.context.info.incarnation(node).is_some_and(|now| now != *owner);
            if is_back && self.targets.has(self.module, node) {
                reasons.extend(self.rejection(node).map(|rejection| format!("{node}: {rejection}")));
            }
            return self.unplaced(reasons);
        };
        let status = if to.node == owner.node { "restarted" } else { "is no longer serving" };
        self.change(AssignmentChange::Assign(to), format!("{} {status}", owner.node));
    }

    /// Waits for the lease of an unreachable owner to expire, since the owner might still be serving.
    fn wait_for(&mut self, owner: &Incarnation, moving: Option<&Move>) {
        if let Some(moving) = moving
            && !self.context.is_valid_target(self.module, &moving.to)
        {
            self.abort(moving);
        }
        self.unplaced(vec![self.lease_wait_reason(owner)]);
    }

    /// Returns a message explaining that failover is waiting for the lease of `host` to expire.
    ///
    /// The message omits the module name, so that `outpost status` can show it once for all of the host's modules.
    fn lease_wait_reason(&self, host: &Incarnation) -> String {
        if self.context.info.incarnation(&host.node).as_ref() == Some(host) {
            format!("{} is not responding; check the node (it is replaced when its lease expires)", host.node)
        } else {
            format!("{} restarted; waiting for the lease of its previous incarnation ({host}) to expire", host.node)
        }
    }

    /// Aborts a move and records the reason.
    fn abort(&mut self, moving: &Move) {
        let to = &moving.to;
        let has_restarted = self.context.info.incarnation(&to.node).as_ref() != Some(to);
        let reason = match (self.rejection(&to.node), self.targets.of(self.module).next()) {
            _ if has_restarted => format!("target {} restarted", to.node),
            (Some(rejection), _) => format!("target {} is not eligible: {rejection}", to.node),
            (None, Some(node)) => format!("preferred node changed to {node}"),
            (None, None) => format!("target {} is no longer selected", to.node),
        };
        self.change(AssignmentChange::AbortMove, reason);
    }

    /// Revalidates a move that is in progress while the owner is still running.
    fn moving(&mut self, moving: &Move) {
        let is_valid = self.context.is_valid_target(self.module, &moving.to);
        if !is_valid || !self.targets.has(self.module, &moving.to.node) {
            return self.abort(moving);
        }
        if let Some(rejection) = self.rejection(&moving.to.node) {
            self.misplaced(vec![format!("moving to {} despite a constraint violation: {rejection}", moving.to.node)]);
        }
    }

    /// Checks whether a module that is serving or starting needs to move to a different node.
    fn plan_stable(&mut self, owner: &Incarnation, settled: bool) {
        let rejection = self.rejection(&owner.node);
        let Some(to) = self.target() else {
            let rejection = rejection.unwrap_or_else(|| "placement rules are not satisfied".to_owned());
            return self.misplaced(self.with_rejections(format!("misplaced on {}: {rejection}", owner.node)));
        };
        let failed = self.context.failed(self.module, &owner.node);
        let rejection = match rejection {
            Some(rejection) => rejection,
            None if to.node == owner.node => return,
            None => format!("scheduler prefers {}", to.node),
        };
        if to.node != owner.node {
            match (settled, failed) {
                (true, _) => self.change(
                    AssignmentChange::StartMove { to, cause: MoveCause::Rules },
                    format!("{}: {rejection}", owner.node),
                ),
                // The module never started on its owner, so it can be reassigned without a handover.
                (false, true) => self.change(AssignmentChange::Assign(to), format!("{}: {rejection}", owner.node)),
                (false, false) => self.misplaced(vec![format!(
                    "will move to {} once it has started on {}: {rejection}",
                    to.node, owner.node
                )]),
            }
            return;
        }
        self.misplaced(if self.context.state(self.module) == StateClass::Fixed {
            vec![format!(
                "cannot move the module off {} ({rejection}) because its state is not transferable; run `outpost move \
                 MODULE --to NODE --discard-state`, or register the module with `.stateless()` if it has no state",
                owner.node
            )]
        } else {
            vec![format!("misplaced on {}: {rejection}", owner.node)]
        });
    }

    /// Converts a module of another kind to an exclusive module.
    ///
    /// The module is first reduced to a single host. That host becomes the owner once every node has applied the
    /// change.
    fn make_exclusive(&mut self, assignment: &Assignment, hosts: &BTreeSet<NodeId>) {
        let Some(to) = self.target() else {
            let problem = "cannot make the module exclusive because no node is eligible".to_owned();
            return self.misplaced(self.with_rejections(problem));
        };
        let info = self.context.info;
        if hosts.is_empty() {
            // The previous owner must have either applied the move or lost its lease before we assign a new one
            // (INV-1).
            if info.applied_by_all.max(info.reports.applied_by_leased) >= assignment.version {
                self.change(AssignmentChange::Assign(to), "moving back into the cluster");
            }
        } else if hosts.len() != 1 || !hosts.contains(&to.node) {
            let reason = "kind changed to exclusive; stopping the other replicas first";
            self.change(AssignmentChange::Replicate([to.node].into()), reason);
        } else if info.applied_by_all >= assignment.version {
            // Every node has applied the scale-down, so the other replicas no longer receive calls.
            self.change(AssignmentChange::Assign(to), "kind changed to exclusive");
        } else {
            self.misplaced(vec![
                "waiting for all nodes to apply the scale-down before making the module exclusive".to_owned(),
            ]);
        }
    }

    /// Plans the next change for a replicated module or a pool.
    fn replicated(&mut self, kind: HostingKind, count: ReplicaCount) {
        let wanted: BTreeSet<NodeId> = self.targets.of(self.module).cloned().collect();
        let info = self.context.info;
        let assignment = self.context.assignment(self.module);
        if assignment.is_some_and(|assignment| self.plan_handover(assignment)) {
            return;
        }
        match assignment.map(|assignment| &assignment.hosting) {
            None => self.set_hosts(kind, wanted.clone(), "initial placement"),
            Some(Hosting::Exclusive { owner, moving: Some(moving), .. }) if info.runs(owner) => {
                // Let a valid move complete before changing the kind.
                if !self.context.is_valid_target(self.module, &moving.to) {
                    self.abort(moving);
                }
            }
            Some(Hosting::Exclusive { owner, .. }) => {
                let mut hosts = wanted.clone();
                // Keep the current owner as a replica, so that it can serve while the new hosts start.
                if !info.is_gone(owner) {
                    hosts.insert(owner.node.clone());
                }
                self.set_hosts(kind, hosts, new_kind(kind));
            }
            Some(Hosting::Replicated { hosts }) if matches!(kind, HostingKind::Replicated(_)) => {
                // If no node is eligible, keep the current hosts rather than making the module unavailable.
                if !wanted.is_empty() {
                    self.rehost(kind, hosts, &wanted);
                }
            }
            Some(Hosting::Pool { hosts }) if matches!(kind, HostingKind::Pool { .. }) => {
                self.rehost(kind, hosts, &wanted)
            }
            Some(Hosting::Replicated { hosts } | Hosting::Pool { hosts }) => {
                let remaining = hosts.iter().filter(|host| !self.is_gone(host));
                self.set_hosts(kind, remaining.chain(&wanted).cloned().collect(), new_kind(kind));
            }
            Some(Hosting::External { .. }) => self.set_hosts(kind, wanted.clone(), "moving back into the cluster"),
        }
        // A node that has been cut off is reported once, rather than for each of its replicas.
        let reachable =
            wanted.into_iter().filter(|node| !self.context.serves_without_lease(self.module, node)).collect();
        self.report_shortage(count, &reachable);
    }

    fn set_hosts(&mut self, kind: HostingKind, hosts: BTreeSet<NodeId>, reason: impl Into<String>) {
        match kind {
            HostingKind::Pool { .. } => self.change(AssignmentChange::Pool(hosts), reason),
            // Only pools can scale to zero.
            _ if hosts.is_empty() => {}
            _ => self.change(AssignmentChange::Replicate(hosts), reason),
        }
    }

    fn is_gone(&self, node: &NodeId) -> bool {
        self.context.info.incarnation(node).is_none_or(|host| self.context.info.is_gone(&host))
    }

    /// Updates the hosts of a module whose kind is unchanged.
    ///
    /// New hosts are added first, and surplus hosts are only removed once the new ones are serving.
    fn rehost(&mut self, kind: HostingKind, hosts: &BTreeSet<NodeId>, wanted: &BTreeSet<NodeId>) {
        let info = self.context.info;
        let remaining: BTreeSet<NodeId> =
            hosts.iter().filter(|node| wanted.contains(*node) || !self.is_gone(node)).cloned().collect();
        let names = |nodes: Vec<&NodeId>| nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(", ");
        let lost: Vec<&NodeId> = hosts.difference(&remaining).collect();
        let added: Vec<&NodeId> = wanted.difference(hosts).collect();
        // When a pool scales down, a busy host is retained until its calls complete, no matter how long that takes.
        let is_busy = |node: &NodeId| info.reports.is_busy(self.module, node) && self.rejection(node).is_none();
        let (retained, surplus): (Vec<&NodeId>, Vec<&NodeId>) =
            remaining.iter().partition(|node| wanted.contains(*node) || is_busy(node));
        if !lost.is_empty() || !added.is_empty() {
            let reason = match (lost.is_empty(), added.is_empty()) {
                (true, _) => format!("adding {}", names(added)),
                (false, true) => format!("removing lost hosts: {}", names(lost)),
                (false, false) => format!("replacing {} with {}", names(lost), names(added)),
            };
            self.set_hosts(kind, remaining.union(wanted).cloned().collect(), reason);
        } else if !surplus.is_empty() && (wanted.is_empty() || self.all_serve(wanted)) {
            let rejection = surplus.first().and_then(|node| self.rejection(node));
            let reason = match rejection {
                Some(rejection) => format!("removing {}: {rejection}", names(surplus)),
                None => format!("removing {}", names(surplus)),
            };
            self.set_hosts(kind, retained.into_iter().cloned().collect(), reason);
        }
    }

    /// Returns `true` if at least one host is serving the module and no healthy host is still starting it.
    fn all_serve(&self, hosts: &BTreeSet<NodeId>) -> bool {
        let mut nodes = hosts.iter().filter_map(|node| self.context.info.nodes.get(node));
        let serves = |node: &NodeSchedulingInfo| node.serves.contains(self.module);
        let can_serve = |node: &NodeSchedulingInfo| {
            node.condition == NodeCondition::Ready && !node.failed.contains_key(self.module)
        };
        nodes.clone().any(serves) && nodes.all(|node| serves(node) || !can_serve(node))
    }

    fn report_shortage(&mut self, count: ReplicaCount, wanted: &BTreeSet<NodeId>) {
        let mut unresponsive = wanted.iter().filter(|node| self.context.may_recover(self.module, node));
        // Report only the unresponsive host for now. Any other shortage is reported once it recovers or is replaced.
        if let Some(host) = unresponsive.next().and_then(|node| self.context.info.incarnation(node)) {
            let reasons = vec![self.lease_wait_reason(&host)];
            let has_other_host = wanted.iter().any(|node| self.rejection(node).is_none());
            return if count == ReplicaCount::Every && has_other_host {
                self.misplaced(reasons)
            } else {
                self.unplaced(reasons)
            };
        }
        let unhealthy: Vec<String> = wanted
            .iter()
            .filter_map(|node| self.rejection(node).map(|rejection| format!("{node}: {rejection}")))
            .collect();
        let healthy = wanted.len() - unhealthy.len();
        let shortage = match count {
            ReplicaCount::Every => (healthy == 0).then(|| "no eligible nodes".to_owned()),
            ReplicaCount::Exactly(count) => {
                (healthy < usize::from(count)).then(|| format!("{healthy} of {count} hosts available"))
            }
        };
        if let Some(shortage) = shortage {
            self.unplaced([vec![shortage], unhealthy, self.rejections()].concat());
        } else if !unhealthy.is_empty() {
            self.misplaced(unhealthy);
        }
    }
}

/// Returns the reason to log when a module is converted to a replicated module or a pool.
fn new_kind(kind: HostingKind) -> &'static str {
    if matches!(kind, HostingKind::Pool { .. }) { "kind changed to pool" } else { "kind changed to replicated" }
}
