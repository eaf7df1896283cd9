//! Resolves the effective rules of each module and determines which nodes are eligible to host it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use indexmap::IndexMap;
use outpost_proto::{
    id::{Incarnation, ModuleName, NodeId},
    keys::labels,
};

use super::{NodeCondition, NodeSchedulingInfo, SchedulingInfo};
use crate::{
    assignment::{Assignment, Hosting, StateLocation},
    pool::PoolSize,
    spec::{EffectiveRules, HostingKind, Pin, ReplicaCount, StateClass, dedicated_to_other, unmet_requirement},
};

/// The scheduler input, along with derived data that does not depend on any placement decisions.
#[derive(Debug)]
pub(crate) struct SchedulingContext<'a> {
    pub(crate) info: &'a SchedulingInfo<'a>,
    /// Effective rules of each declared module that is neither sharded nor external.
    pub(crate) rules: BTreeMap<&'a ModuleName, EffectiveRules>,
    /// Effective rules of each sharded module, which apply to all of its shards.
    pub(crate) sharded: BTreeMap<&'a ModuleName, EffectiveRules>,
    /// Effective rules of the modules that need no host because they are external or ready to become external.
    pub(crate) external: BTreeMap<&'a ModuleName, EffectiveRules>,
    /// Anti-affinity relation between modules, stored in both directions.
    apart: IndexMap<&'a ModuleName, BTreeSet<&'a ModuleName>>,
    /// Modules that must be present on every host of the given module. Affinity between two exclusive modules is
    /// symmetric.
    colocated: IndexMap<&'a ModuleName, BTreeSet<&'a ModuleName>>,
    locations: IndexMap<&'a ModuleName, CurrentLocation<'a>>,
    /// Reverse affinity index, which maps each module to the modules that declare an affinity to it.
    wanted: IndexMap<&'a ModuleName, BTreeSet<&'a ModuleName>>,
}

/// The current location of a module, as seen by the scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CurrentLocation<'a> {
    /// The module has no host.
    Unplaced,
    /// The module is on or moving to the given node, and can be moved elsewhere.
    Movable(&'a NodeId),
    /// The module is on or moving to the given node, and cannot currently be moved elsewhere.
    Fixed(&'a NodeId),
    /// The module is currently replicated on the given nodes.
    Replicas(&'a BTreeSet<NodeId>),
}

/// The reason a node is not eligible to host a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilterReason<'a> {
    Unknown,
    NoSuchModule,
    Pinned(&'a Pin),
    Label {
        label: &'a str,
        wanted: &'a str,
        has: Option<&'a str>,
    },
    Left,
    Unfit(&'a str),
    /// The node's version of the module does not use the store.
    Store(&'a str),
    Unresponsive,
    Draining,
    /// The module failed to start on the node with the given error.
    Failed(&'a str),
    /// The module failed or stalled on the node, and a better node is available.
    Avoided(&'a str),
    Cordoned,
    /// The node is dedicated to the given module.
    Dedicated(&'a str),
}

impl fmt::Display for FilterReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("node is not a member of the cluster"),
            Self::NoSuchModule => f.write_str("module is not included in the node's program"),
            Self::Pinned(pin) => write!(f, "module is pinned to {} ({})", pin.node, pin.reason),
            Self::Label { label, wanted, has: Some(has) } => {
                write!(f, "node label `{label}` is `{has}`, but `{wanted}` is required")
            }
            Self::Label { label, wanted, has: None } => {
                write!(f, "node is missing label `{label}` (required value: `{wanted}`)")
            }
            Self::Left => f.write_str("node has left the cluster"),
            Self::Unfit(problem) | Self::Store(problem) | Self::Avoided(problem) => f.write_str(problem),
            Self::Unresponsive => f.write_str("node is not responding"),
            Self::Draining => f.write_str("node is draining"),
            Self::Failed(error) => {
                // Strip the prefix of the start error, which would repeat what this message already says.
                let reason = error.split_once(" did not start: ").map_or(*error, |(_, reason)| reason);
                write!(f, "module recently failed to start on the node ({reason})")
            }
            Self::Cordoned => f.write_str("node is cordoned"),
            Self::Dedicated(module) => {
                write!(f, "node is dedicated to module `{module}` (label `{}`)", labels::DEDICATED)
            }
        }
    }
}

impl<'a> SchedulingContext<'a> {
    pub(crate) fn of(info: &'a SchedulingInfo<'a>) -> Self {
        let (sharded, rules): (BTreeMap<&ModuleName, EffectiveRules>, BTreeMap<_, _>) = info
            .declared
            .iter()
            .map(|(module, declared)| {
                (module, adjust_rules(info, module, info.spec.effective(module, declared, info.now)))
            })
            .partition(|(module, _)| info.shards.is_split(module.as_str()));
        let (external, rules): (BTreeMap<_, _>, BTreeMap<_, _>) = rules.into_iter().partition(|(module, rules)| {
            rules.kind == HostingKind::External || (rules.external.is_some() && needs_no_node(info, module))
        });
        let mut apart: IndexMap<&ModuleName, BTreeSet<&ModuleName>> = IndexMap::new();
        for (module, effective) in rules.iter().chain(&sharded) {
            for other in &effective.apart {
                // Look up the declared name to get a reference with lifetime `'a`. This also skips unknown modules.
                let Some((other, _)) = info.declared.get_key_value(other) else { continue };
                apart.entry(module).or_default().insert(other);
                apart.entry(other).or_default().insert(module);
            }
        }
        let mut colocated: IndexMap<&ModuleName, BTreeSet<&ModuleName>> = IndexMap::new();
        let mut wanted: IndexMap<&ModuleName, BTreeSet<&ModuleName>> = IndexMap::new();
        let exclusive =
            |module: &ModuleName| rules.get(module).is_some_and(|rules| rules.kind == HostingKind::Exclusive);
        for (module, effective) in rules.iter().chain(&sharded) {
            // Ignore affinity to sharded and external modules, since no single node hosts them.
            for other in
                effective.with.iter().filter(|other| !sharded.contains_key(other) && !external.contains_key(other))
            {
                let Some((other, _)) = info.declared.get_key_value(other) else { continue };
                colocated.entry(module).or_default().insert(other);
                wanted.entry(other).or_default().insert(module);
                if exclusive(module) && exclusive(other) {
                    colocated.entry(other).or_default().insert(module);
                }
            }
        }
        let mut context = Self { info, rules, sharded, external, apart, colocated, wanted, locations: IndexMap::new() };
        // Locations are computed last because `locate` needs the rest of the context.
        context.locations =
            info.assignments.iter().map(|(module, assignment)| (module, context.locate(module, assignment))).collect();
        context
    }

    /// Returns the module that a shard belongs to, or `name` itself if it is not a shard.
    fn module_of<'m>(&'m self, name: &'m ModuleName) -> &'m ModuleName {
        if self.sharded.is_empty() {
            return name;
        }
        self.info.declared.get_key_value(name.module()).map_or(name, |(module, _)| module)
    }

    /// Returns the effective rules for a module or shard.
    pub(crate) fn rules_of(&self, name: &ModuleName) -> Option<&EffectiveRules> {
        self.rules.get(name).or_else(|| self.sharded.get(self.module_of(name))).or_else(|| self.external.get(name))
    }

    /// Returns the node that is serving a module, unless a move is in progress or an operator selected the node
    /// manually.
    pub(crate) fn stable_owner(&self, module: &ModuleName) -> Option<&'a NodeId> {
        match &self.assignment(module).filter(|assignment| !assignment.chosen)?.hosting {
            Hosting::Exclusive { owner, active: true, moving: None, from: None, .. } if self.info.runs(owner) => {
                Some(&owner.node)
            }
            _ => None,
        }
    }

    pub(crate) fn exclusive(&self, module: &ModuleName) -> bool {
        module.is_shard() || self.rules.get(module).is_some_and(|rules| rules.kind == HostingKind::Exclusive)
    }

    pub(crate) fn state(&self, module: &ModuleName) -> StateClass {
        self.info.declared.get(module.module()).map(|declared| declared.state).unwrap_or_default()
    }

    pub(crate) fn apart(&self, module: &ModuleName) -> impl Iterator<Item = &'a ModuleName> + '_ {
        self.apart.get(self.module_of(module)).into_iter().flatten().copied()
    }

    /// Returns `true` if the module is subject to an anti-affinity rule.
    pub(crate) fn has_anti_affinity(&self, module: &ModuleName) -> bool {
        self.apart.contains_key(module)
    }

    /// Returns the modules that must be present on every host of `module`.
    pub(crate) fn colocated(&self, module: &ModuleName) -> impl Iterator<Item = &'a ModuleName> + '_ {
        self.colocated.get(self.module_of(module)).into_iter().flatten().copied()
    }

    /// Returns the modules that declare an affinity to `module`.
    pub(crate) fn affinity_dependents(&self, module: &ModuleName) -> impl Iterator<Item = &'a ModuleName> + '_ {
        self.wanted.get(module).into_iter().flatten().copied()
    }

    /// Returns `true` if the module is on either side of an affinity rule.
    pub(crate) fn has_affinity(&self, module: &ModuleName) -> bool {
        self.colocated.contains_key(module) || self.wanted.contains_key(module)
    }

    pub(crate) fn assignment(&self, module: &ModuleName) -> Option<&'a Assignment> {
        self.info.assignments.get(module)
    }

    /// Returns the reason `node` is not eligible to host `module`, or `None` if it is eligible.
    ///
    /// Conflicts with other modules on the node are not considered. `present` indicates whether the node already hosts
    /// the module.
    pub(crate) fn filter_reason(&self, module: &ModuleName, node: &NodeId, present: bool) -> Option<FilterReason<'_>> {
        self.hard_filter_reason(module, node, present).or_else(|| {
            let reason = self.soft_filter_reason(module, node)?;
            // A soft constraint only excludes the node if a better one exists. That node must also suit every module
            // that has to be colocated with this one.
            let is_better = |other: &NodeId| {
                let suits = |it| {
                    self.soft_filter_reason(it, other).is_none() && self.hard_filter_reason(it, other, false).is_none()
                };
                let is_on_it = |it| self.assignment(it).is_some_and(|assignment| assignment.names(other));
                suits(module) && self.colocated(module).all(suits) && !self.apart(module).any(is_on_it)
            };
            self.info.nodes.keys().any(is_better).then_some(FilterReason::Avoided(reason))
        })
    }

    /// Returns the reason a node should only be used as a last resort for a module, if any.
    fn soft_filter_reason(&self, module: &ModuleName, node: &NodeId) -> Option<&'a str> {
        let info = self.info.nodes.get(node)?;
        if info.cannot_start.contains(module.module()) && self.depends_on_start(module, node) {
            return Some("module factory failed or hung during its last run on the node");
        }
        info.avoids(module)
    }

    /// Returns `true` if a failed start on `node` would leave the module without a serving owner.
    ///
    /// Otherwise it is safe to retry on that node, because a failed move does not affect callers.
    fn depends_on_start(&self, module: &ModuleName, node: &NodeId) -> bool {
        match self.assignment(module).map(|assignment| &assignment.hosting) {
            None => self.exclusive(module),
            Some(Hosting::Exclusive { owner, active, from: None, .. }) if owner.node != *node => {
                let stays = self.info.runs(owner) && self.info.nodes[&owner.node].condition == NodeCondition::Ready;
                !(*active && stays)
            }
            Some(_) => false,
        }
    }

    /// Checks the hard constraints, which exclude a node even if the module cannot be placed anywhere else.
    fn hard_filter_reason(&self, module: &ModuleName, node: &NodeId, present: bool) -> Option<FilterReason<'_>> {
        let Some(info) = self.info.nodes.get(node) else { return Some(FilterReason::Unknown) };
        let failed = info.failed.get(module).map(|error| FilterReason::Failed(error));
        // A cordon only blocks new modules, so it does not apply to a module that the node already hosts.
        let cordoned = (info.cordoned && !present).then_some(FilterReason::Cordoned);
        let is_hosted = present && self.keeps(module, node);
        let unfit = if is_hosted { None } else { info.unfit.get(module.module()) };
        let unfit = unfit.map(|problem| FilterReason::Unfit(problem));
        let is_in_store =
            self.assignment(module).is_some_and(|assignment| assignment.state_location == Some(StateLocation::Store));
        let store = info.store_unavailable_reason(module, is_in_store).map(FilterReason::Store);
        self.violated_rule(module, node, info)
            .or(info.condition.filter_reason())
            .or(store)
            .or(failed)
            .or(unfit)
            .or(cordoned)
    }

    /// Returns `true` if the module is held by the node's current incarnation.
    ///
    /// A restarted node has to start the module from scratch, so it is not treated as an existing host.
    fn keeps(&self, module: &ModuleName, node: &NodeId) -> bool {
        match self.assignment(module).map(|assignment| &assignment.hosting) {
            Some(Hosting::Exclusive { owner, .. }) => owner.node == *node && self.info.runs(owner),
            _ => true,
        }
    }

    /// Returns the reason `node` is not eligible to host `module`, taking the module's current location into account.
    pub(crate) fn current_filter_reason(&self, module: &ModuleName, node: &NodeId) -> Option<FilterReason<'_>> {
        self.filter_reason(module, node, self.is_present(module, node))
    }

    /// Checks a node against the module's own placement rules, ignoring the node's condition.
    fn violated_rule(
        &self,
        module: &ModuleName,
        node: &NodeId,
        info: &'a NodeSchedulingInfo,
    ) -> Option<FilterReason<'_>> {
        if !info.has_code(module) {
            return Some(FilterReason::NoSuchModule);
        }
        if let Some(only) = dedicated_to_other(module, &info.labels) {
            return Some(FilterReason::Dedicated(only));
        }
        let rules = self.rules_of(module)?;
        if let Some(pin) = rules.pin.as_ref().filter(|pin| pin.node != *node) {
            return Some(FilterReason::Pinned(pin));
        }
        missing_label(&rules.require, &info.labels)
    }

    /// Returns `true` if the node is not running the most recently deployed version of the program.
    pub(crate) fn is_outdated(&self, node: &NodeId) -> bool {
        self.info.nodes.get(node).is_some_and(|info| !info.newest)
    }

    pub(crate) fn failed(&self, module: &ModuleName, node: &NodeId) -> bool {
        self.info.nodes.get(node).is_some_and(|info| info.failed.contains_key(module))
    }

    /// Returns `true` if an unresponsive node might still be serving a replicated module, and would remain eligible to
    /// host it after recovering.
    pub(crate) fn may_recover(&self, module: &ModuleName, node: &NodeId) -> bool {
        let Some(info) = self.info.nodes.get(node) else { return false };
        let incarnation = Incarnation { node: node.clone(), generation: info.generation };
        info.condition == NodeCondition::Unresponsive
            && (self.serves_without_lease(module, node) || !self.info.has_ended(&incarnation))
            && self.violated_rule(module, node, info).is_none()
    }

    /// Returns `true` if a node that has been cut off can keep serving its own clients with a replica (INV-33).
    pub(crate) fn serves_without_lease(&self, module: &ModuleName, node: &NodeId) -> bool {
        let is_replicated =
            self.rules.get(module).is_some_and(|rules| matches!(rules.kind, HostingKind::Replicated(_)));
        is_replicated && self.info.reports.running_without_lease.contains(node)
    }

    /// Returns `true` if the target of an in-progress move is still valid.
    pub(crate) fn is_valid_target(&self, module: &ModuleName, to: &Incarnation) -> bool {
        let is_current = self.info.nodes.get(&to.node).is_some_and(|node| node.generation == to.generation);
        is_current && self.filter_reason(module, &to.node, false).is_none()
    }

    pub(crate) fn location(&self, module: &ModuleName) -> CurrentLocation<'a> {
        self.locations.get(module).copied().unwrap_or(CurrentLocation::Unplaced)
    }

    /// Returns the surviving node if either the source or the target of a handover is gone, but not both.
    ///
    /// The survivor continues with whatever state it has. Its eligibility is not checked, because it must take
    /// ownership before it can transfer that state to another node.
    pub(crate) fn handover_survivor(&self, module: &ModuleName, assignment: &'a Assignment) -> Option<&'a Incarnation> {
        let Hosting::Exclusive { owner, from: Some(from), .. } = &assignment.hosting else { return None };
        match (self.info.has_lost(module, &from.process), self.info.has_lost(module, owner)) {
            (false, true) => self.info.runs(&from.process).then_some(&from.process),
            (true, false) => self.info.runs(owner).then_some(owner),
            _ => None,
        }
    }

    fn locate(&self, module: &ModuleName, assignment: &'a Assignment) -> CurrentLocation<'a> {
        let (owner, active, moving) = match &assignment.hosting {
            Hosting::Exclusive { owner, active, moving, .. } => (owner, *active, moving.as_ref()),
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => {
                return match &assignment.sole_host {
                    Some(sole_host) if self.exclusive(module) => CurrentLocation::Movable(sole_host),
                    _ => CurrentLocation::Replicas(hosts),
                };
            }
            Hosting::External { returns_to, .. } => {
                return returns_to.as_ref().map_or(CurrentLocation::Unplaced, CurrentLocation::Movable);
            }
        };
        if let Some(handover_survivor) = self.handover_survivor(module, assignment) {
            return CurrentLocation::Movable(&handover_survivor.node);
        }
        if let Some(source) = assignment.source()
            && !(self.info.has_stopped(module, owner) && self.info.has_stopped(module, &source.process))
        {
            // The source and target complete the handover on their own, so the scheduler must not interfere.
            return CurrentLocation::Fixed(&owner.node);
        }
        // A move to an invalid target is going to be aborted, so the module is considered to be on its owner.
        let moving = moving.filter(|moving| self.is_valid_target(module, &moving.to));
        if self.info.runs(owner) {
            // Non-transferable state ties a module to its node, unless the module failed to start and has no state yet.
            let may_discard_state = self.info.nodes.get(&owner.node).is_some_and(|node| node.may_discard_state);
            let is_tied_to_node = self.state(module) == StateClass::Fixed
                && !may_discard_state
                && (active || !self.failed(module, &owner.node));
            return match (moving, is_tied_to_node) {
                (Some(moving), true) => CurrentLocation::Fixed(&moving.to.node),
                (Some(moving), false) => CurrentLocation::Movable(&moving.to.node),
                (None, true) => CurrentLocation::Fixed(&owner.node),
                (None, false) => CurrentLocation::Movable(&owner.node),
            };
        }
        // The owner is unreachable, but it might keep serving until its lease expires.
        if !self.info.has_stopped(module, owner) {
            return CurrentLocation::Fixed(&owner.node);
        }
        // If the node has restarted, prefer placing the module on it again.
        let has_restarted = self.info.nodes.get(&owner.node).is_some_and(|node| node.generation > owner.generation);
        if has_restarted { CurrentLocation::Movable(&owner.node) } else { CurrentLocation::Unplaced }
    }

    /// Returns the current hosts of a module, treating any move in progress as completed.
    pub(crate) fn present(&self, module: &ModuleName) -> BTreeSet<&'a NodeId> {
        match self.location(module) {
            CurrentLocation::Unplaced => BTreeSet::new(),
            CurrentLocation::Movable(node) | CurrentLocation::Fixed(node) => BTreeSet::from([node]),
            CurrentLocation::Replicas(hosts) => hosts.iter().collect(),
        }
    }

    pub(crate) fn is_present(&self, module: &ModuleName, node: &NodeId) -> bool {
        match self.location(module) {
            CurrentLocation::Unplaced => false,
            CurrentLocation::Movable(at) | CurrentLocation::Fixed(at) => at == node,
            CurrentLocation::Replicas(hosts) => hosts.contains(node),
        }
    }

    /// Returns the nodes that are eligible to host a module, ignoring conflicts with other modules.
    pub(crate) fn candidates(&self, module: &ModuleName) -> BTreeSet<&'a NodeId> {
        let is_eligible = |node: &&NodeId| self.current_filter_reason(module, node).is_none();
        self.info.nodes.keys().filter(is_eligible).collect()
    }
}

impl NodeSchedulingInfo {
    /// Returns `true` if the node's program implements the given module, or the module that a shard belongs to.
    pub(crate) fn has_code(&self, module: &ModuleName) -> bool {
        self.modules.get(module.module()).is_some_and(|declared| declared.kind != HostingKind::External)
    }

    /// Returns the reason a module or shard should preferably be placed on another node, if any.
    fn avoids(&self, name: &ModuleName) -> Option<&str> {
        let reported = self.avoids.get(name).or_else(|| self.avoids.get(name.module()));
        let is_unchecked =
            self.needs_state_check && self.modules.get(name.module()).is_some_and(|it| it.state.travels());
        reported
            .map(String::as_str)
            .or(is_unchecked.then_some("node has not yet verified that it can read the module's state"))
    }

    /// Returns the reason a module or shard would be unable to load its stored state on this node, if any.
    fn store_unavailable_reason(&self, name: &ModuleName, is_in_store: bool) -> Option<&str> {
        let declared = self.modules.get(name.module())?;
        let starts_empty = is_in_store && declared.ignores_store() && !self.leaving_store.contains(name.module());
        starts_empty.then_some(
            "the node's version of the module is not durable and would ignore the state in the store; deploy a \
             durable version",
        )
    }
}

/// Adjusts a module's effective rules to the current state of the cluster.
///
/// A pool's host count is set to its desired size. A module that is waiting to become external keeps its current kind
/// and host count.
fn adjust_rules(info: &SchedulingInfo<'_>, module: &ModuleName, mut rules: EffectiveRules) -> EffectiveRules {
    if let HostingKind::Pool { size, hosts } = &mut rules.kind {
        *hosts = size.clamp(info.reports.wanted.get(module).copied().unwrap_or_default());
    }
    let waits = rules.external.is_some() && rules.kind != HostingKind::External;
    if !waits {
        return rules;
    }
    let count = |hosts: &BTreeSet<NodeId>| hosts.len().max(1) as u16;
    rules.kind = match info.assignments.get(module).map(|assignment| &assignment.hosting) {
        Some(Hosting::Exclusive { .. }) => HostingKind::Exclusive,
        Some(Hosting::Replicated { hosts }) => HostingKind::Replicated(ReplicaCount::Exactly(count(hosts))),
        Some(Hosting::Pool { hosts }) => HostingKind::Pool { size: PoolSize::default(), hosts: count(hosts) },
        Some(Hosting::External { .. }) | None => rules.kind,
    };
    rules
}

/// Returns `true` if a module that is configured as external no longer needs a host.
///
/// This is the case if the module is already external, or if every node can reach its address and no other change is in
/// progress.
fn needs_no_node(info: &SchedulingInfo<'_>, module: &ModuleName) -> bool {
    let Some(assignment) = info.assignments.get(module).filter(|assignment| assignment.address().is_none()) else {
        return true;
    };
    let is_stable = match &assignment.hosting {
        Hosting::Exclusive { owner, .. } => {
            assignment.movement().is_none() && (info.runs(owner) || info.has_ended(owner))
        }
        _ => true,
    };
    is_stable && !info.reports.unreached.contains_key(module)
}

/// Returns the first requirement that is not satisfied by a node's labels.
pub(crate) fn missing_label<'l>(
    require: &'l BTreeMap<String, String>,
    labels: &'l BTreeMap<String, String>,
) -> Option<FilterReason<'l>> {
    let (label, wanted) = unmet_requirement(require, labels)?;
    Some(FilterReason::Label { label, wanted, has: labels.get(label).map(String::as_str) })
}
