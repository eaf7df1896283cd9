//! Finds the next change that brings each assignment closer to its target, and reports what stands against it.

use std::collections::BTreeSet;

use outpost_proto::id::{Incarnation, ModuleName, NodeId};

use super::{NodeFacts, Obstacle, Plan, Shortfall, Standing, survey::Survey, targets::Targets};
use crate::{
    assignment::{Assignment, AssignmentChange, Hosting, Move, MoveCause},
    spec::{Count, Kind, StateClass},
};

/// The number of nodes that are named if no node can host a module.
const NAMED: usize = 20;

pub(crate) fn steps(survey: &Survey<'_>, targets: &Targets<'_>) -> Plan {
    let mut plan = Plan::default();
    for (module, rules) in &survey.rules {
        let mut step = Step { survey, targets, module, plan: &mut plan };
        match rules.kind.replicas() {
            _ if step.has_returned() => step.change(AssignmentChange::MovedIn, ""),
            None => step.exclusive(),
            Some(count) => step.replicated(rules.kind, count),
        }
    }
    for (module, rules) in &survey.external {
        Step { survey, targets, module, plan: &mut plan }.external(rules.external.as_ref());
    }
    plan.misplaced.extend(
        survey
            .facts
            .reports
            .unreached
            .iter()
            .map(|(module, reasons)| Shortfall { module: module.clone(), reasons: reasons.clone() }),
    );
    for (module, _) in survey.sharded.keys().flat_map(|module| survey.facts.shards.of(module.as_str())) {
        Step { survey, targets, module, plan: &mut plan }.exclusive();
    }
    plan
}

/// The search for the next change of a module's assignment.
struct Step<'a, 's> {
    survey: &'s Survey<'a>,
    targets: &'s Targets<'a>,
    module: &'s ModuleName,
    plan: &'s mut Plan,
}

impl Step<'_, '_> {
    fn change(&mut self, change: AssignmentChange, reason: impl Into<String>) {
        self.plan.changes.push(self.survey.facts.step(self.module, change, reason.into()));
    }

    fn unplaced(&mut self, reasons: Vec<String>) {
        self.plan.unplaced.push(Shortfall { module: self.module.clone(), reasons });
    }

    fn misplaced(&mut self, reasons: Vec<String>) {
        self.plan.misplaced.push(Shortfall { module: self.module.clone(), reasons });
    }

    fn objection(&self, node: &NodeId) -> Option<String> {
        self.targets.objection(self.survey, self.module, node)
    }

    /// Returns, for each node where the module does not belong, the reason why.
    fn objections(&self) -> Vec<String> {
        let pin = self.survey.rules_of(self.module).and_then(|rules| rules.pin.as_ref());
        let counts = |(node, facts): &(&NodeId, &NodeFacts)| {
            let left = facts.standing == Standing::Left && pin.is_none_or(|pin| pin.node != **node);
            !left && !self.targets.has(self.module, node)
        };
        let others: Vec<&NodeId> = self.survey.facts.nodes.iter().filter(counts).map(|(node, _)| node).collect();
        if others.is_empty() {
            return vec!["there is no other node".to_owned()];
        }
        let because = |node: &&NodeId| {
            let because = self.objection(node);
            let because = because.as_deref().unwrap_or("the modules that must be there as well can't all be");
            format!("{node}: {because}")
        };
        let mut reasons: Vec<String> = others.iter().take(NAMED).map(because).collect();
        if others.len() > NAMED {
            reasons.push(format!("and {} other nodes", others.len() - NAMED));
        }
        reasons
    }

    /// Returns a problem, followed by the reasons why no other node helps.
    fn with_objections(&self, problem: String) -> Vec<String> {
        std::iter::once(problem).chain(self.objections()).collect()
    }

    /// Returns the node where an exclusive module belongs, if a node is right for it.
    fn target(&self) -> Option<Incarnation> {
        let node = self.targets.of(self.module).next().filter(|_| !self.targets.is_homeless(self.module))?;
        self.survey.facts.incarnation(node)
    }

    /// Sends a module's calls to its address. An earlier address keeps them until each node reaches the new one.
    fn external(&mut self, wanted: Option<&String>) {
        let assignment = self.survey.assignment(self.module);
        let is_there = assignment
            .is_some_and(|it| matches!(&it.hosting, Hosting::External { address, .. } if address.as_ref() == wanted));
        if !is_there && (assignment.is_none() || !self.survey.facts.reports.unreached.contains_key(self.module)) {
            let loses = self.survey.state(self.module).is_some() && assignment.is_some_and(|it| it.served().is_some());
            let reason = if loses { "it is external now, and its state is lost" } else { "it is external now" };
            self.change(AssignmentChange::MoveOut(wanted.cloned()), reason);
        }
    }

    /// Returns whether nodes are ready for the calls of a module that was external.
    fn has_returned(&self) -> bool {
        let returning = self.survey.assignment(self.module).filter(|assignment| assignment.returning_from.is_some());
        returning.is_some_and(|assignment| match &assignment.hosting {
            Hosting::Exclusive { .. } => assignment.is_settled(),
            Hosting::Pool { .. } if matches!(self.survey.rules[self.module].kind, Kind::Pool { hosts: 0, .. }) => true,
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => self.all_serve(hosts),
            Hosting::External { .. } => false,
        })
    }

    fn exclusive(&mut self) {
        let Some(assignment) = self.survey.assignment(self.module) else {
            match self.target() {
                Some(to) => self.change(AssignmentChange::Assign(to), "nobody hosts it yet"),
                None => self.unplaced(self.objections()),
            }
            return;
        };
        if self.is_passed_on(assignment) {
            return;
        }
        match &assignment.hosting {
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => self.narrow(assignment, hosts),
            Hosting::External { .. } => self.narrow(assignment, &BTreeSet::new()),
            Hosting::Exclusive { owner, .. } if self.survey.facts.is_gone(owner) => self.take_over(owner),
            Hosting::Exclusive { owner, moving, .. } if !self.survey.facts.runs(owner) => {
                self.wait_for(owner, moving.as_ref());
            }
            Hosting::Exclusive { moving: Some(moving), .. } => self.moving(moving),
            Hosting::Exclusive { owner, moving: None, .. } => self.at_rest(owner, assignment.is_settled()),
        }
    }

    /// Handles a module that is being handed over. Returns `false` if there is no handover, or if both of its nodes are
    /// gone.
    fn is_passed_on(&mut self, assignment: &Assignment) -> bool {
        let facts = self.survey.facts;
        let Hosting::Exclusive { owner, from: Some(from), .. } = &assignment.hosting else { return false };
        if let Some(heir) = self.survey.heir(assignment) {
            let lost = if heir == owner { &from.who } else { owner };
            let reason = format!("{} serves no more, and {} has what there is of it", lost.node, heir.node);
            self.change(AssignmentChange::Assign(heir.clone()), reason);
            return true;
        }
        let silent: Vec<&Incarnation> = [owner, &from.who].into_iter().filter(|who| !facts.runs(who)).collect();
        if let Some(awaited) = silent.iter().find(|who| !facts.has_ended(who)) {
            self.unplaced(vec![self.awaited_lease(awaited)]);
            return true;
        }
        // If both nodes are gone, the module is taken over, as from any owner.
        silent.len() < 2
    }

    /// Assigns a new owner, since the old one no longer serves.
    fn take_over(&mut self, owner: &Incarnation) {
        if let Some(reason) = self.awaited_keeper() {
            return self.unplaced(vec![reason]);
        }
        // If the module belongs on another node, it moves there afterwards, with its state.
        let may_host = |keeper: &Incarnation| {
            let obstacle = self.survey.obstacle(self.module, &keeper.node, true);
            self.survey.facts.runs(keeper) && matches!(obstacle, None | Some(Obstacle::Draining | Obstacle::Avoided(_)))
        };
        let Some(to) = self.keeper().filter(may_host).or_else(|| self.target()) else {
            let node = &owner.node;
            let mut reasons = self.with_objections(format!("{node} had it, and serves no more"));
            // A module without a home keeps its node as its target, so the list leaves that node out.
            let is_back = self.survey.facts.incarnation(node).is_some_and(|now| now != *owner);
            if is_back && self.targets.has(self.module, node) {
                reasons.extend(self.objection(node).map(|because| format!("{node}: {because}")));
            }
            return self.unplaced(reasons);
        };
        let why = if to.node == owner.node { "has started again" } else { "serves no more" };
        self.change(AssignmentChange::Assign(to), format!("{} {why}", owner.node));
    }

    /// Returns the node whose disk alone has the module's newest checkpoint, as its process in force.
    fn keeper(&self) -> Option<Incarnation> {
        let assignment = self.survey.assignment(self.module)?;
        let last = assignment.last_owner().filter(|_| self.survey.state(self.module) == StateClass::Checkpointed)?.who;
        let since = self.survey.facts.nodes.get(&last.node)?.checkpoints_since?;
        self.survey.facts.incarnation(&last.node).filter(|_| last.generation >= since)
    }

    /// Returns why the module waits, if the node with its newest checkpoint is away, and was not seen to crash.
    fn awaited_keeper(&self) -> Option<String> {
        let node = self.keeper()?.node;
        let facts = self.survey.facts.nodes.get(&node)?;
        let is_expected = match facts.standing {
            Standing::Left => true,
            Standing::Silent => !facts.is_known,
            Standing::Ready | Standing::Draining => false,
        };
        is_expected.then(|| {
            format!(
                "it waits for {node}, whose disk alone has its newest checkpoint; start that node, or give the state up with \
                 `outpost node drain {node} --discard-state`"
            )
        })
    }

    /// Waits for the lease of an owner that may still serve, and can't be asked.
    fn wait_for(&mut self, owner: &Incarnation, moving: Option<&Move>) {
        if let Some(moving) = moving
            && !self.survey.target_is_good(self.module, &moving.to)
        {
            self.abort(moving);
        }
        let mut reasons = vec![self.awaited_lease(owner)];
        // Only the leader sees a lease end, and an operator may ask any node.
        reasons.extend(self.awaited_keeper());
        self.unplaced(reasons);
    }

    /// Describes a host that may still serve. The text is the same for all of its modules, so `status` shows it once.
    fn awaited_lease(&self, host: &Incarnation) -> String {
        if self.survey.facts.incarnation(&host.node).as_ref() == Some(host) {
            format!("{} does not respond, and failover waits until its lease expires; check that node", host.node)
        } else {
            format!("{} has started again; nobody else gets it before the lease of {host} has ended", host.node)
        }
    }

    /// Gives a move up, and says why.
    fn abort(&mut self, moving: &Move) {
        let to = &moving.to;
        let has_restarted = self.survey.facts.incarnation(&to.node).as_ref() != Some(to);
        let reason = match (self.objection(&to.node), self.targets.of(self.module).next()) {
            _ if has_restarted => format!("{} has started again", to.node),
            (Some(objection), _) => format!("not to {}: {objection}", to.node),
            (None, Some(node)) => format!("it belongs on {node} now"),
            (None, None) => format!("not to {}", to.node),
        };
        self.change(AssignmentChange::AbortMove, reason);
    }

    /// Checks a move that is under way, while the owner serves.
    fn moving(&mut self, moving: &Move) {
        let good = self.survey.target_is_good(self.module, &moving.to);
        if !good || !self.targets.has(self.module, &moving.to.node) {
            return self.abort(moving);
        }
        if let Some(objection) = self.objection(&moving.to.node) {
            self.misplaced(vec![format!("it is on its way to {}, but {objection}", moving.to.node)]);
        }
    }

    /// Checks the place of a module whose owner serves, or is about to.
    fn at_rest(&mut self, owner: &Incarnation, settled: bool) {
        let objection = self.objection(&owner.node);
        let Some(to) = self.target() else {
            let objection = objection.unwrap_or_else(|| "its rules are not met".to_owned());
            return self.misplaced(self.with_objections(format!("it is on {}, but {objection}", owner.node)));
        };
        let failed = self.survey.failed(self.module, &owner.node);
        let objection = match objection {
            Some(objection) => objection,
            None if to.node == owner.node => return,
            None => format!("it belongs on {}", to.node),
        };
        if to.node != owner.node {
            match (settled, failed) {
                (true, _) => self.change(
                    AssignmentChange::BeginMove { to, cause: MoveCause::Rules },
                    format!("{}: {objection}", owner.node),
                ),
                // The owner serves nothing, so there is nothing to hand over.
                (false, true) => self.change(AssignmentChange::Assign(to), format!("{}: {objection}", owner.node)),
                (false, false) => self.misplaced(vec![format!(
                    "it goes to {} as soon as {} has begun to serve it: {objection}",
                    to.node, owner.node
                )]),
            }
            return;
        }
        self.misplaced(if self.survey.state(self.module) == StateClass::Fixed {
            vec![format!(
                "it would have to leave {} ({objection}), but its state can't travel; move it by hand with `outpost move \
                 --discard-state`, or register it with `.stateless()` if it has none",
                owner.node
            )]
        } else {
            vec![format!("it is on {}, but {objection}", owner.node)]
        });
    }

    /// Makes a module of another kind exclusive. It first gets a single host, and an owner once every node knows that host.
    fn narrow(&mut self, assignment: &Assignment, hosts: &BTreeSet<NodeId>) {
        let Some(to) = self.target() else {
            let problem = "it should be exclusive, and no node is right for it".to_owned();
            return self.misplaced(self.with_objections(problem));
        };
        let facts = self.survey.facts;
        if hosts.is_empty() {
            // The last owner must know that the module has left, or have no lease (INV-1).
            if facts.applied_by_all.max(facts.reports.applied_by_leased) >= assignment.version {
                self.change(AssignmentChange::Assign(to), "it returns to a node");
            }
        } else if hosts.len() != 1 || !hosts.contains(&to.node) {
            let reason = "it is exclusive now; the other hosts end first";
            self.change(AssignmentChange::Replicate([to.node].into()), reason);
        } else if facts.applied_by_all >= assignment.version {
            self.change(AssignmentChange::Assign(to), "it is exclusive now");
        } else {
            self.misplaced(vec!["it becomes exclusive as soon as every node knows its only host".to_owned()]);
        }
    }

    /// Takes the next step of a replicated module, or of a pool.
    fn replicated(&mut self, kind: Kind, count: Count) {
        let wanted: BTreeSet<NodeId> = self.targets.of(self.module).cloned().collect();
        let facts = self.survey.facts;
        let assignment = self.survey.assignment(self.module);
        if assignment.is_some_and(|assignment| self.is_passed_on(assignment)) {
            return;
        }
        match assignment.map(|assignment| &assignment.hosting) {
            None => self.set_hosts(kind, wanted.clone(), "nobody hosts it yet"),
            Some(Hosting::Exclusive { owner, moving: Some(moving), .. }) if facts.runs(owner) => {
                // A move that may continue ends first.
                if !self.survey.target_is_good(self.module, &moving.to) {
                    self.abort(moving);
                }
            }
            Some(Hosting::Exclusive { owner, .. }) => {
                let mut hosts = wanted.clone();
                if !facts.is_gone(owner) {
                    hosts.insert(owner.node.clone());
                }
                self.set_hosts(kind, hosts, new_kind(kind));
            }
            Some(Hosting::Replicated { hosts }) if matches!(kind, Kind::Replicated(_)) => {
                // Hosts that are not right for the module are better than none.
                if !wanted.is_empty() {
                    self.rehost(kind, hosts, &wanted);
                }
            }
            Some(Hosting::Pool { hosts }) if matches!(kind, Kind::Pool { .. }) => self.rehost(kind, hosts, &wanted),
            Some(Hosting::Replicated { hosts } | Hosting::Pool { hosts }) => {
                let there = hosts.iter().filter(|host| !self.is_gone(host));
                self.set_hosts(kind, there.chain(&wanted).cloned().collect(), new_kind(kind));
            }
            Some(Hosting::External { .. }) => self.set_hosts(kind, wanted.clone(), "it returns to nodes"),
        }
        self.tell_shortage(count, &wanted);
    }

    fn set_hosts(&mut self, kind: Kind, hosts: BTreeSet<NodeId>, reason: impl Into<String>) {
        match kind {
            Kind::Pool { .. } => self.change(AssignmentChange::Pool(hosts), reason),
            // Only a pool may have no host.
            _ if hosts.is_empty() => {}
            _ => self.change(AssignmentChange::Replicate(hosts), reason),
        }
    }

    fn is_gone(&self, node: &NodeId) -> bool {
        self.survey.facts.incarnation(node).is_none_or(|host| self.survey.facts.is_gone(&host))
    }

    /// Changes the hosts of a module that keeps its kind. New hosts are added first. Others are removed once the new ones
    /// serve.
    fn rehost(&mut self, kind: Kind, hosts: &BTreeSet<NodeId>, wanted: &BTreeSet<NodeId>) {
        let facts = self.survey.facts;
        let there: BTreeSet<NodeId> = hosts.iter().filter(|node| !self.is_gone(node)).cloned().collect();
        let names = |nodes: Vec<&NodeId>| nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(", ");
        let lost: Vec<&NodeId> = hosts.difference(&there).collect();
        let more: Vec<&NodeId> = wanted.difference(hosts).collect();
        // A pool that shrinks waits for the calls of a host, however long they take.
        let works = |node: &NodeId| facts.reports.is_busy(self.module, node) && self.objection(node).is_none();
        let (stay, fewer): (Vec<&NodeId>, Vec<&NodeId>) =
            there.iter().partition(|node| wanted.contains(*node) || works(node));
        if !lost.is_empty() || !more.is_empty() {
            let reason = match (lost.is_empty(), more.is_empty()) {
                (true, _) => format!("it gets {}", names(more)),
                (false, true) => format!("it has lost {}", names(lost)),
                (false, false) => format!("{} in place of {}", names(more), names(lost)),
            };
            self.set_hosts(kind, there.union(wanted).cloned().collect(), reason);
        } else if !fewer.is_empty() && (wanted.is_empty() || self.all_serve(wanted)) {
            let objection = fewer.first().and_then(|node| self.objection(node));
            let reason = match objection {
                Some(objection) => format!("without {}: {objection}", names(fewer)),
                None => format!("without {}", names(fewer)),
            };
            self.set_hosts(kind, stay.into_iter().cloned().collect(), reason);
        }
    }

    /// Returns whether all hosts that can serve the module do so.
    fn all_serve(&self, hosts: &BTreeSet<NodeId>) -> bool {
        let mut nodes = hosts.iter().filter_map(|node| self.survey.facts.nodes.get(node));
        let serves = |node: &NodeFacts| node.serves.contains(self.module);
        let can_serve = |node: &NodeFacts| node.standing == Standing::Ready && !node.failed.contains_key(self.module);
        nodes.clone().any(serves) && nodes.all(|node| serves(node) || !can_serve(node))
    }

    fn tell_shortage(&mut self, count: Count, wanted: &BTreeSet<NodeId>) {
        let mut silent = wanted.iter().filter(|node| self.survey.may_come_back(self.module, node));
        // Whatever else is missing shows once this host has returned, or has been replaced.
        if let Some(host) = silent.next().and_then(|node| self.survey.facts.incarnation(node)) {
            let reasons = vec![self.awaited_lease(&host)];
            let has_other_host = wanted.iter().any(|node| self.objection(node).is_none());
            return if count == Count::Every && has_other_host {
                self.misplaced(reasons)
            } else {
                self.unplaced(reasons)
            };
        }
        let unwell: Vec<String> = wanted
            .iter()
            .filter_map(|node| self.objection(node).map(|objection| format!("{node}: {objection}")))
            .collect();
        let well = wanted.len() - unwell.len();
        let shortage = match count {
            Count::Every => (well == 0).then(|| "no node can host it".to_owned()),
            Count::Exactly(count) => (well < usize::from(count)).then(|| format!("{well} of {count} hosts")),
        };
        if let Some(shortage) = shortage {
            self.unplaced([vec![shortage], unwell, self.objections()].concat());
        } else if !unwell.is_empty() {
            self.misplaced(unwell);
        }
    }
}

/// Returns the reason for a change to a kind with several hosts.
fn new_kind(kind: Kind) -> &'static str {
    if matches!(kind, Kind::Pool { .. }) { "it is a pool now" } else { "it is replicated now" }
}
