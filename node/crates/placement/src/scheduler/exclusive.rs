//! Selects target nodes for exclusive modules. Modules that are linked by affinity rules are placed as a group.

use std::{cmp::Reverse, collections::BTreeSet};

use indexmap::{IndexMap, IndexSet};
use outpost_proto::id::{ModuleName, NodeId};

use super::{
    context::{CurrentLocation, SchedulingContext},
    targets::{Disruption, Targets, tie_breaker},
};

/// Maximum recursion depth when displacing groups, since a displaced group may in turn displace another.
const MAX_DISPLACEMENT_DEPTH: usize = 3;
/// Maximum number of displacement attempts per plan. Satisfying anti-affinity rules is NP-hard in general, so the
/// search is a bounded heuristic.
const MAX_DISPLACEMENT_ATTEMPTS: usize = 2000;

/// A group of modules that must be placed on the same node.
struct AffinityGroup<'a> {
    members: Vec<&'a ModuleName>,
    /// Nodes that are eligible for every member, ignoring the placement of other modules.
    candidates: BTreeSet<&'a NodeId>,
    /// Node that the group is tied to because one of its members cannot be moved.
    fixed: Option<&'a NodeId>,
}

/// Sort key for candidate nodes, with the most significant criterion first. Lower is better.
type NodeRank<'a> = (usize, Reverse<usize>, Reverse<usize>, (bool, usize), usize, u64, &'a NodeId);

pub(crate) fn decide<'a>(context: &SchedulingContext<'a>, targets: &mut Targets<'a>) {
    let groups = groups(context);
    let mut order: Vec<usize> = (0..groups.len()).collect();
    // Place immovable groups first, then those that can stay where they are, and then the rest, starting with the most
    // constrained.
    order.sort_by_cached_key(|index| {
        let group = &groups[*index];
        let settled = context.present(group.members[0]).into_iter().any(|node| {
            group.candidates.contains(node)
                && group.members.iter().all(|member| context.is_present(member, node))
                && targets.disruption(context, group.members[0], node) == Disruption::default()
        });
        (group.fixed.is_none(), !settled, group.candidates.len(), group.members[0])
    });
    let of = |(index, group): (usize, &AffinityGroup<'a>)| {
        group.members.iter().map(|member| (*member, index)).collect::<Vec<_>>()
    };
    let group_of = groups.iter().enumerate().flat_map(of).collect();
    let homes = vec![None; groups.len()];
    let mut search = GroupSearch { context, homes, groups, group_of, targets, attempts: MAX_DISPLACEMENT_ATTEMPTS };
    for group in order {
        if let Some(node) = search.groups[group].fixed {
            search.gather(group, node);
        } else if !search.settle(group, MAX_DISPLACEMENT_DEPTH) {
            search.mark_unplaceable(group);
        }
    }
}

/// Returns `true` if a module stays on its current node regardless of where other modules are placed.
///
/// This is the common case, and it avoids a search over all nodes.
fn stays(context: &SchedulingContext<'_>, module: &ModuleName) -> bool {
    let may_stay = match context.location(module) {
        CurrentLocation::Movable(node) => context.current_filter_reason(module, node).is_none(),
        CurrentLocation::Fixed(_) => true,
        CurrentLocation::Unplaced | CurrentLocation::Replicas(_) => false,
    };
    may_stay && !context.has_affinity(module) && !context.has_anti_affinity(module)
}

fn groups<'a>(context: &SchedulingContext<'a>) -> Vec<AffinityGroup<'a>> {
    let mut groups = Vec::new();
    let mut seen = IndexSet::new();
    for module in context.rules.keys().filter(|module| context.exclusive(module) && !stays(context, module)) {
        // Collect every exclusive module that is transitively linked to this one by affinity.
        let mut members = Vec::new();
        let mut next = vec![*module];
        while let Some(member) = next.pop() {
            if seen.insert(member) {
                members.push(member);
                next.extend(context.colocated(member).filter(|other| context.exclusive(other)));
            }
        }
        // The list is empty if the module already belongs to an earlier group.
        if !members.is_empty() {
            members.sort_unstable();
            groups.push(group(context, members));
        }
    }
    groups
}

fn group<'a>(context: &SchedulingContext<'a>, members: Vec<&'a ModuleName>) -> AffinityGroup<'a> {
    let fixed = members.iter().find_map(|member| match context.location(member) {
        CurrentLocation::Fixed(node) => Some(node),
        CurrentLocation::Unplaced | CurrentLocation::Movable(_) | CurrentLocation::Replicas(_) => None,
    });
    let mut needed: BTreeSet<&ModuleName> = members.iter().copied().collect();
    needed.extend(members.iter().flat_map(|member| context.colocated(member)));
    let is_eligible =
        |node: &&NodeId| needed.iter().all(|module| context.current_filter_reason(module, node).is_none());
    let candidates = context.info.nodes.keys().filter(is_eligible).collect();
    AffinityGroup { members, candidates, fixed }
}

struct GroupSearch<'a, 's> {
    context: &'s SchedulingContext<'a>,
    groups: Vec<AffinityGroup<'a>>,
    group_of: IndexMap<&'a ModuleName, usize>,
    homes: Vec<Option<&'a NodeId>>,
    targets: &'s mut Targets<'a>,
    attempts: usize,
}

impl<'a> GroupSearch<'a, '_> {
    /// Places a group on the best available node, displacing other groups if necessary. Returns `true` on success.
    fn settle(&mut self, group: usize, depth: usize) -> bool {
        let mut nodes: Vec<&'a NodeId> = self.groups[group].candidates.iter().copied().collect();
        nodes.sort_by_cached_key(|node| self.rank(group, node));
        let free = nodes.iter().find(|node| self.conflicts(group, node).is_empty());
        if let Some(node) = free {
            self.put(group, Some(node));
            return true;
        }
        if depth == 0 {
            return false;
        }
        nodes.into_iter().any(|node| self.displace(group, node, depth))
    }

    /// Places a group on `node` and relocates any groups that conflict with it.
    ///
    /// If a displaced group cannot be placed, all changes are rolled back and `false` is returned.
    fn displace(&mut self, group: usize, node: &'a NodeId, depth: usize) -> bool {
        let others = self.conflicts(group, node);
        let immovable = |other: &usize| self.groups[*other].fixed.is_some() || self.homes[*other].is_none();
        if self.attempts == 0 || others.iter().any(immovable) {
            return false;
        }
        self.attempts -= 1;
        let before = self.homes.clone();
        for other in &others {
            self.put(*other, None);
        }
        self.put(group, Some(node));
        if others.iter().all(|other| self.settle(*other, depth - 1)) {
            return true;
        }
        // The recursive calls may have moved any group, so restore all of them.
        for (index, home) in before.into_iter().enumerate() {
            if self.homes[index] != home {
                self.put(index, home);
            }
        }
        false
    }

    fn put(&mut self, group: usize, home: Option<&'a NodeId>) {
        self.homes[group] = home;
        for member in &self.groups[group].members {
            match home {
                Some(node) => self.targets.decide(member, BTreeSet::from([node])),
                None => self.targets.reconsider(self.context, member),
            }
        }
    }

    /// Returns the groups already placed on `node` that have an anti-affinity conflict with this group.
    fn conflicts(&self, group: usize, node: &NodeId) -> BTreeSet<usize> {
        let members = self.groups[group].members.iter();
        members
            .flat_map(|member| self.targets.conflicts(self.context, member, node))
            .filter_map(|module| self.group_of.get(module).copied())
            .filter(|other| *other != group)
            .collect()
    }

    fn rank(&self, group: usize, node: &'a NodeId) -> NodeRank<'a> {
        let context = self.context;
        let group = &self.groups[group];
        let mut disruption = Disruption::default();
        let mut kept = 0;
        let mut helpers = BTreeSet::new();
        for member in &group.members {
            let more = self.targets.disruption(context, member, node);
            disruption.strands += more.strands;
            disruption.moves += more.moves;
            if context.is_present(member, node) {
                // Give a manually moved member more weight than all others combined, so that the group follows it.
                let chosen = context.assignment(member).is_some_and(|assignment| assignment.is_chosen());
                kept += if chosen { 1 + group.members.len() } else { 1 };
            }
            let replicated = context.colocated(member).filter(|other| !context.exclusive(other));
            helpers.extend(replicated.filter(|other| context.is_present(other, node)));
        }
        let tie_breaker = tie_breaker(group.members[0], node);
        // Prefer up-to-date nodes, so that the module does not have to move again later in a rollout.
        let moves = (context.is_outdated(node), disruption.moves);
        let load = self.targets.load(node);
        (disruption.strands, Reverse(kept), Reverse(helpers.len()), moves, load, tie_breaker, node)
    }

    /// Places a group on the node that hosts its immovable member. Members that cannot run on that node stay where they
    /// are.
    fn gather(&mut self, group: usize, node: &'a NodeId) {
        for member in &self.groups[group].members {
            let can_join = self.context.current_filter_reason(member, node).is_none()
                && self.targets.conflicts(self.context, member, node).next().is_none();
            match self.context.location(member) {
                CurrentLocation::Fixed(current) => self.targets.decide(member, BTreeSet::from([current])),
                _ if can_join => self.targets.decide(member, BTreeSet::from([node])),
                _ => self.targets.mark_unplaceable(self.context, member),
            }
        }
        self.homes[group] = Some(node);
    }

    fn mark_unplaceable(&mut self, group: usize) {
        for member in &self.groups[group].members {
            self.targets.mark_unplaceable(self.context, member);
        }
    }
}
