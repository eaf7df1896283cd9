//! Collects the rules that hold, and finds the obstacles that keep a module off a node.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use outpost_proto::{
    id::{Incarnation, ModuleName, NodeId},
    keys::labels,
};

use super::{Facts, NodeFacts, Standing};
use crate::{
    assignment::{Assignment, Hosting, Keeping},
    pool::PoolSize,
    spec::{Count, EffectiveRules, Kind, Pin, StateClass, least},
};

/// The facts, with everything that follows from them alone.
#[derive(Debug)]
pub(crate) struct Survey<'a> {
    pub(crate) facts: &'a Facts<'a>,
    /// The rules of each module that some program has, unless the module is sharded.
    pub(crate) rules: BTreeMap<&'a ModuleName, EffectiveRules>,
    /// The rules of each sharded module. They hold for each of its shards.
    pub(crate) sharded: BTreeMap<&'a ModuleName, EffectiveRules>,
    /// The rules of each module that is outside the program, or can leave now. It needs no node.
    pub(crate) external: BTreeMap<&'a ModuleName, EffectiveRules>,
    /// Modules that must not share a node, in both directions.
    apart: BTreeMap<&'a ModuleName, BTreeSet<&'a ModuleName>>,
    /// Modules that must be on each host of a module. Between two exclusive modules, this holds in both directions.
    companions: BTreeMap<&'a ModuleName, BTreeSet<&'a ModuleName>>,
    places: BTreeMap<&'a ModuleName, Place<'a>>,
    /// Modules that must have a module on each of their hosts, by the name of that module.
    wanted: BTreeMap<&'a ModuleName, BTreeSet<&'a ModuleName>>,
}

/// The place of an exclusive module, as far as decisions need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    /// Nobody hosts the module.
    Nowhere,
    /// The module is on this node, or on its way there, and can be moved.
    At(&'a NodeId),
    /// The module is on this node, or on its way there, and can't be moved now.
    Fixed(&'a NodeId),
    /// The module is still replicated, on these nodes.
    Among(&'a BTreeSet<NodeId>),
}

/// An obstacle that keeps a module off a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle<'a> {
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
    /// The node does not reach the cluster's store, or its version of the module does not look there.
    Store(&'a str),
    Silent,
    Draining,
    /// The module failed to start on the node, for this reason.
    Failed(&'a str),
    /// The module has failed or stalled on the node, and another node may host it.
    Avoided(&'a str),
    Cordoned,
    /// The node hosts only this module.
    Dedicated(&'a str),
}

impl fmt::Display for Obstacle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("it is not a node of this cluster"),
            Self::NoSuchModule => f.write_str("its program has no such module"),
            Self::Pinned(pin) => write!(f, "the module is pinned to {} ({})", pin.node, pin.reason),
            Self::Label { label, wanted, has: Some(has) } => write!(f, "its label {label} is {has}, not {wanted}"),
            Self::Label { label, wanted, has: None } => {
                write!(f, "it has no label {label}, and {label} = {wanted} is required")
            }
            Self::Left => f.write_str("it has left"),
            Self::Unfit(problem) | Self::Store(problem) | Self::Avoided(problem) => f.write_str(problem),
            Self::Silent => f.write_str("it does not answer"),
            Self::Draining => f.write_str("it is draining"),
            Self::Failed(error) => {
                let why = error.split_once(" did not start: ").map_or(*error, |(_, why)| why);
                write!(f, "the module failed to start there lately ({why})")
            }
            Self::Cordoned => f.write_str("it is cordoned"),
            Self::Dedicated(module) => write!(f, "it hosts only {module} (its label {})", labels::DEDICATED),
        }
    }
}

impl<'a> Survey<'a> {
    pub(crate) fn of(facts: &'a Facts<'a>) -> Self {
        let (sharded, rules): (BTreeMap<&ModuleName, EffectiveRules>, BTreeMap<_, _>) = facts
            .declared
            .iter()
            .map(|(module, declared)| {
                (module, rules_now(facts, module, facts.spec.effective(module, declared, facts.now)))
            })
            .partition(|(module, _)| facts.shards.is_split(module.as_str()));
        let (external, rules): (BTreeMap<_, _>, BTreeMap<_, _>) = rules.into_iter().partition(|(module, rules)| {
            rules.kind == Kind::External || (rules.external.is_some() && needs_no_node(facts, module))
        });
        let mut apart: BTreeMap<&ModuleName, BTreeSet<&ModuleName>> = BTreeMap::new();
        for (module, effective) in rules.iter().chain(&sharded) {
            for other in &effective.apart {
                // This takes the name that the facts own, and only if there is such a module.
                let Some((other, _)) = facts.declared.get_key_value(other) else { continue };
                apart.entry(module).or_default().insert(other);
                apart.entry(other).or_default().insert(module);
            }
        }
        let mut companions: BTreeMap<&ModuleName, BTreeSet<&ModuleName>> = BTreeMap::new();
        let mut wanted: BTreeMap<&ModuleName, BTreeSet<&ModuleName>> = BTreeMap::new();
        let exclusive = |module: &ModuleName| rules.get(module).is_some_and(|rules| rules.kind == Kind::Exclusive);
        for (module, effective) in rules.iter().chain(&sharded) {
            // No node has all of a sharded module, or any of an external one.
            for other in
                effective.with.iter().filter(|other| !sharded.contains_key(other) && !external.contains_key(other))
            {
                let Some((other, _)) = facts.declared.get_key_value(other) else { continue };
                companions.entry(module).or_default().insert(other);
                wanted.entry(other).or_default().insert(module);
                if exclusive(module) && exclusive(other) {
                    companions.entry(other).or_default().insert(module);
                }
            }
        }
        let mut survey = Self { facts, rules, sharded, external, apart, companions, wanted, places: BTreeMap::new() };
        survey.places = facts
            .assignments
            .iter()
            .map(|(module, assignment)| (module, survey.place_of(module, assignment)))
            .collect();
        survey
    }

    /// Returns the module of a shard. Any other name stands for itself.
    fn module_of<'m>(&'m self, name: &'m ModuleName) -> &'m ModuleName {
        if self.sharded.is_empty() {
            return name;
        }
        self.facts.declared.get_key_value(name.module()).map_or(name, |(module, _)| module)
    }

    /// Returns the rules of a module, or of one of its shards.
    pub(crate) fn rules_of(&self, name: &ModuleName) -> Option<&EffectiveRules> {
        self.rules.get(name).or_else(|| self.sharded.get(self.module_of(name))).or_else(|| self.external.get(name))
    }

    /// Returns the node that serves a module, if no move is under way and no operator has chosen the node.
    pub(crate) fn resting_on(&self, module: &ModuleName) -> Option<&'a NodeId> {
        match &self.assignment(module).filter(|assignment| !assignment.chosen)?.hosting {
            Hosting::Exclusive { owner, active: true, moving: None, from: None, .. } if self.facts.runs(owner) => {
                Some(&owner.node)
            }
            _ => None,
        }
    }

    pub(crate) fn exclusive(&self, module: &ModuleName) -> bool {
        module.is_shard() || self.rules.get(module).is_some_and(|rules| rules.kind == Kind::Exclusive)
    }

    pub(crate) fn state(&self, module: &ModuleName) -> StateClass {
        self.facts.declared.get(module.module()).map(|declared| declared.state).unwrap_or_default()
    }

    pub(crate) fn apart(&self, module: &ModuleName) -> impl Iterator<Item = &'a ModuleName> + '_ {
        self.apart.get(self.module_of(module)).into_iter().flatten().copied()
    }

    /// Returns whether a module must be kept apart from another one.
    pub(crate) fn keeps_apart(&self, module: &ModuleName) -> bool {
        self.apart.contains_key(module)
    }

    /// Returns the modules that must be on each host of a module.
    pub(crate) fn companions(&self, module: &ModuleName) -> impl Iterator<Item = &'a ModuleName> + '_ {
        self.companions.get(self.module_of(module)).into_iter().flatten().copied()
    }

    /// Returns the modules that must have this module on each of their hosts.
    pub(crate) fn wanted_by(&self, module: &ModuleName) -> impl Iterator<Item = &'a ModuleName> + '_ {
        self.wanted.get(module).into_iter().flatten().copied()
    }

    /// Returns whether the place of a module depends on the place of another one.
    pub(crate) fn is_tied(&self, module: &ModuleName) -> bool {
        self.companions.contains_key(module) || self.wanted.contains_key(module)
    }

    pub(crate) fn assignment(&self, module: &ModuleName) -> Option<&'a Assignment> {
        self.facts.assignments.get(module)
    }

    /// Returns the obstacle that keeps a module off a node, wherever other modules are. `present` says whether the node has
    /// the module already.
    pub(crate) fn obstacle(&self, module: &ModuleName, node: &NodeId, present: bool) -> Option<Obstacle<'_>> {
        self.firm_obstacle(module, node, present).or_else(|| {
            let reason = self.drawback(module, node)?;
            // A bad node is better than none. A module that must share its node needs a better one for all of them.
            let is_better = |other: &NodeId| {
                let suits = |it| self.drawback(it, other).is_none() && self.firm_obstacle(it, other, false).is_none();
                let is_on_it = |it| self.assignment(it).is_some_and(|assignment| assignment.names(other));
                suits(module) && self.companions(module).all(suits) && !self.apart(module).any(is_on_it)
            };
            self.facts.nodes.keys().any(is_better).then_some(Obstacle::Avoided(reason))
        })
    }

    /// Returns why a module should go to a node only if there is no better one.
    fn drawback(&self, module: &ModuleName, node: &NodeId) -> Option<&'a str> {
        let facts = self.facts.nodes.get(node)?;
        if facts.cannot_start.contains(module.module()) && self.depends_on_start(module, node) {
            return Some("the module's factory failed or hung the last time that it ran there");
        }
        facts.avoids(module)
    }

    /// Returns whether a failed start on a node would leave a module without an owner that serves. In any other case, the
    /// node may try again: a move that fails costs callers nothing.
    fn depends_on_start(&self, module: &ModuleName, node: &NodeId) -> bool {
        match self.assignment(module).map(|assignment| &assignment.hosting) {
            None => self.exclusive(module),
            Some(Hosting::Exclusive { owner, active, from: None, .. }) if owner.node != *node => {
                let stays = self.facts.runs(owner) && self.facts.nodes[&owner.node].standing == Standing::Ready;
                !(*active && stays)
            }
            Some(_) => false,
        }
    }

    /// Returns an obstacle that holds even if the module can be nowhere else.
    fn firm_obstacle(&self, module: &ModuleName, node: &NodeId, present: bool) -> Option<Obstacle<'_>> {
        let Some(facts) = self.facts.nodes.get(node) else { return Some(Obstacle::Unknown) };
        let failed = facts.failed.get(module).map(|error| Obstacle::Failed(error));
        let cordoned = (facts.cordoned && !present).then_some(Obstacle::Cordoned);
        let unfit = facts
            .unfit
            .get(module.module())
            .filter(|_| !(present && self.keeps(module, node)))
            .map(|problem| Obstacle::Unfit(problem));
        let is_in_store = self.assignment(module).is_some_and(|assignment| assignment.kept_in == Some(Keeping::Store));
        let store = facts.misses_store(module, is_in_store).map(Obstacle::Store);
        self.rule_against(module, node, facts).or(facts.standing.obstacle()).or(store).or(failed).or(unfit).or(cordoned)
    }

    /// Returns whether the node's present process is the one that has the module. A process that has replaced it starts
    /// anew.
    fn keeps(&self, module: &ModuleName, node: &NodeId) -> bool {
        match self.assignment(module).map(|assignment| &assignment.hosting) {
            Some(Hosting::Exclusive { owner, .. }) => owner.node == *node && self.facts.runs(owner),
            _ => true,
        }
    }

    /// Returns the obstacle that keeps a module off a node, given where the module is now.
    pub(crate) fn obstacle_now(&self, module: &ModuleName, node: &NodeId) -> Option<Obstacle<'_>> {
        self.obstacle(module, node, self.is_present(module, node))
    }

    /// Returns the obstacle that the module's own rules see in a node, whatever the node's condition.
    fn rule_against(&self, module: &ModuleName, node: &NodeId, facts: &'a NodeFacts) -> Option<Obstacle<'_>> {
        if !facts.has_code(module) {
            return Some(Obstacle::NoSuchModule);
        }
        if let Some(only) = facts.labels.get(labels::DEDICATED).filter(|only| *only != module.module()) {
            return Some(Obstacle::Dedicated(only));
        }
        let rules = self.rules_of(module)?;
        if let Some(pin) = rules.pin.as_ref().filter(|pin| pin.node != *node) {
            return Some(Obstacle::Pinned(pin));
        }
        missing_label(&rules.require, &facts.labels)
    }

    /// Returns whether a node does not run the version of the program that came last.
    pub(crate) fn is_outdated(&self, node: &NodeId) -> bool {
        self.facts.nodes.get(node).is_some_and(|facts| !facts.newest)
    }

    pub(crate) fn failed(&self, module: &ModuleName, node: &NodeId) -> bool {
        self.facts.nodes.get(node).is_some_and(|facts| facts.failed.contains_key(module))
    }

    /// Returns whether a node that does not answer may still serve a replicated module, and may continue once it answers.
    pub(crate) fn may_come_back(&self, module: &ModuleName, node: &NodeId) -> bool {
        let Some(facts) = self.facts.nodes.get(node) else { return false };
        let incarnation = Incarnation { node: node.clone(), generation: facts.generation };
        facts.standing == Standing::Silent
            && !self.facts.has_ended(&incarnation)
            && self.rule_against(module, node, facts).is_none()
    }

    /// Returns whether a move that is under way may continue.
    pub(crate) fn target_is_good(&self, module: &ModuleName, to: &Incarnation) -> bool {
        let in_force = self.facts.nodes.get(&to.node).is_some_and(|node| node.generation == to.generation);
        in_force && self.obstacle(module, &to.node, false).is_none()
    }

    pub(crate) fn place(&self, module: &ModuleName) -> Place<'a> {
        self.places.get(module).copied().unwrap_or(Place::Nowhere)
    }

    /// Returns the node that remains if the source or the target of a handover is gone. This node continues with the state
    /// that it has. Obstacles do not count, since the node has to give the state away before it leaves.
    pub(crate) fn heir(&self, assignment: &'a Assignment) -> Option<&'a Incarnation> {
        let Hosting::Exclusive { owner, from: Some(from), .. } = &assignment.hosting else { return None };
        match (self.facts.is_gone(&from.who), self.facts.is_gone(owner)) {
            (false, true) => self.facts.runs(&from.who).then_some(&from.who),
            (true, false) => self.facts.runs(owner).then_some(owner),
            _ => None,
        }
    }

    fn place_of(&self, module: &ModuleName, assignment: &'a Assignment) -> Place<'a> {
        let (owner, active, moving) = match &assignment.hosting {
            Hosting::Exclusive { owner, active, moving, .. } => (owner, *active, moving.as_ref()),
            Hosting::Replicated { hosts } | Hosting::Pool { hosts } => {
                let sole_host = assignment.sole_host.as_ref().filter(|_| self.exclusive(module));
                return sole_host.map_or(Place::Among(hosts), Place::At);
            }
            Hosting::External { returns_to, .. } => return returns_to.as_ref().map_or(Place::Nowhere, Place::At),
        };
        if let Some(heir) = self.heir(assignment) {
            return Place::At(&heir.node);
        }
        if let Some(source) = assignment.source()
            && !(self.facts.has_ended(owner) && self.facts.has_ended(&source.who))
        {
            // The two nodes settle this between themselves.
            return Place::Fixed(&owner.node);
        }
        let moving = moving.filter(|moving| self.target_is_good(module, &moving.to));
        if self.facts.runs(owner) {
            // A module that failed to start, and never served, has no state to lose.
            let lets_go = self.facts.nodes.get(&owner.node).is_some_and(|node| node.lets_go);
            let settled_state =
                self.state(module) == StateClass::Fixed && !lets_go && (active || !self.failed(module, &owner.node));
            return match (moving, settled_state) {
                (Some(moving), true) => Place::Fixed(&moving.to.node),
                (Some(moving), false) => Place::At(&moving.to.node),
                (None, true) => Place::Fixed(&owner.node),
                (None, false) => Place::At(&owner.node),
            };
        }
        if !self.facts.has_ended(owner) {
            return Place::Fixed(&owner.node);
        }
        let again = self.facts.nodes.get(&owner.node).is_some_and(|node| node.generation > owner.generation);
        if again { Place::At(&owner.node) } else { Place::Nowhere }
    }

    /// Returns the hosts of a module as they are now, or will be after the move that is under way.
    pub(crate) fn present(&self, module: &ModuleName) -> BTreeSet<&'a NodeId> {
        match self.place(module) {
            Place::Nowhere => BTreeSet::new(),
            Place::At(node) | Place::Fixed(node) => BTreeSet::from([node]),
            Place::Among(hosts) => hosts.iter().collect(),
        }
    }

    pub(crate) fn is_present(&self, module: &ModuleName, node: &NodeId) -> bool {
        match self.place(module) {
            Place::Nowhere => false,
            Place::At(at) | Place::Fixed(at) => at == node,
            Place::Among(hosts) => hosts.contains(node),
        }
    }

    /// Returns the nodes that may host a module, wherever other modules are.
    pub(crate) fn candidates(&self, module: &ModuleName) -> BTreeSet<&'a NodeId> {
        let may = |node: &&NodeId| self.obstacle_now(module, node).is_none();
        self.facts.nodes.keys().filter(may).collect()
    }
}

impl NodeFacts {
    /// Returns whether the node's program has code for a module, or for the module of a shard.
    pub(crate) fn has_code(&self, module: &ModuleName) -> bool {
        self.modules.get(module.module()).is_some_and(|declared| declared.kind != Kind::External)
    }

    /// Returns why a module or a shard belongs on another node.
    fn avoids(&self, name: &ModuleName) -> Option<&str> {
        let reported = self.avoids.get(name).or_else(|| self.avoids.get(name.module()));
        let is_untried = self.is_on_trial && self.modules.get(name.module()).is_some_and(|it| it.state.travels());
        reported.map(String::as_str).or(is_untried.then_some("its version has yet to try the state"))
    }

    /// Returns why a module or a shard would not find its state in the store, if it ran on this node.
    fn misses_store(&self, name: &ModuleName, is_in_store: bool) -> Option<&str> {
        let declared = self.modules.get(name.module())?;
        if declared.uses_store {
            return self.store_problem.as_deref();
        }
        let begins_empty = is_in_store && declared.ignores_store() && !self.leaving_store.contains(name.module());
        begins_empty.then_some(
            "the module is not durable in its version, and would not see its state in the store; start a durable version",
        )
    }
}

/// Gives a pool the number of hosts that it wants. A module that waits for its move out keeps the hosts that it has.
fn rules_now(facts: &Facts<'_>, module: &ModuleName, mut rules: EffectiveRules) -> EffectiveRules {
    if let Kind::Pool { size, hosts } = &mut rules.kind {
        *hosts = size.clamp(facts.reports.wanted.get(module).copied().unwrap_or_default());
    }
    let waits = rules.external.is_some() && rules.kind != Kind::External;
    let count = |hosts: &BTreeSet<NodeId>| hosts.len().max(1) as u16;
    rules.kind = match facts.assignments.get(module).filter(|_| waits).map(|assignment| &assignment.hosting) {
        Some(Hosting::Exclusive { .. }) => Kind::Exclusive,
        Some(Hosting::Replicated { hosts }) => Kind::Replicated(Count::Exactly(count(hosts))),
        Some(Hosting::Pool { hosts }) => Kind::Pool { size: PoolSize::default(), hosts: count(hosts) },
        Some(Hosting::External { .. }) | None => rules.kind,
    };
    rules
}

/// Returns whether a module that should be external is so, or can leave now: each node reaches it, and no other change is
/// under way.
fn needs_no_node(facts: &Facts<'_>, module: &ModuleName) -> bool {
    let Some(assignment) = facts.assignments.get(module).filter(|assignment| assignment.address().is_none()) else {
        return true;
    };
    let rests = match &assignment.hosting {
        Hosting::Exclusive { owner, .. } => {
            assignment.movement().is_none() && (facts.runs(owner) || facts.has_ended(owner))
        }
        _ => true,
    };
    rests && !facts.reports.unreached.contains_key(module)
}

/// Returns whether the value of a label is the wanted one. `">=16"` asks for a number.
pub(crate) fn satisfies(has: &str, wanted: &str) -> bool {
    has == wanted || least(wanted).zip(has.parse::<f64>().ok()).is_some_and(|(least, has)| has >= least)
}

/// Returns the first required label that a node lacks.
pub fn missing_label<'l>(
    require: &'l BTreeMap<String, String>,
    labels: &'l BTreeMap<String, String>,
) -> Option<Obstacle<'l>> {
    let missing = require.iter().find(|(label, wanted)| !labels.get(*label).is_some_and(|has| satisfies(has, wanted)));
    missing.map(|(label, wanted)| Obstacle::Label { label, wanted, has: labels.get(label).map(String::as_str) })
}
