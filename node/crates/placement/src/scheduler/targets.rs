//! Tracks the desired hosts of each module.

use std::collections::BTreeSet;

use indexmap::{IndexMap, IndexSet};
use outpost_proto::id::{ModuleName, NodeId};

use super::{context::SchedulingContext, exclusive, replicated, sharded};
use crate::spec::{HostingKind, ReplicaCount};

/// The desired hosts of each module.
///
/// While the search is in progress, modules that have not been decided yet are counted at their current location.
#[derive(Debug)]
pub(crate) struct Targets<'a> {
    at: IndexMap<&'a ModuleName, BTreeSet<&'a NodeId>>,
    decided: IndexSet<&'a ModuleName>,
    /// Exclusive modules that have no eligible node. Their target remains their current host, if any.
    unplaceable: IndexSet<&'a ModuleName>,
    /// Number of modules planned for each node.
    load: IndexMap<&'a NodeId, usize>,
    /// The only eligible node for each module that has anti-affinity rules and cannot run anywhere else.
    only: IndexMap<&'a ModuleName, &'a NodeId>,
}

impl<'a> Targets<'a> {
    pub(crate) fn find(context: &SchedulingContext<'a>) -> Self {
        let mut targets = Self {
            at: IndexMap::new(),
            decided: IndexSet::new(),
            unplaceable: IndexSet::new(),
            load: context.info.nodes.keys().map(|node| (node, 0)).collect(),
            only: IndexMap::new(),
        };
        for (module, rules) in &context.rules {
            let nodes = match rules.kind {
                // The module will end up on all of these nodes, so account for that when placing other modules.
                HostingKind::Replicated(ReplicaCount::Every) => context.candidates(module),
                _ => context.present(module),
            };
            targets.count(module, nodes);
            if context.has_anti_affinity(module) {
                let mut candidates = context.candidates(module).into_iter();
                if let (Some(only), None) = (candidates.next(), candidates.next()) {
                    targets.only.insert(module, only);
                }
            }
        }
        // The order matters, because each pass has to work around the decisions of the previous ones.
        exclusive::decide(context, &mut targets);
        replicated::decide(context, &mut targets);
        sharded::decide(context, &mut targets);
        targets
    }

    fn count(&mut self, module: &'a ModuleName, nodes: BTreeSet<&'a NodeId>) {
        // Shards are balanced separately and do not count toward a node's load.
        if module.is_shard() {
            self.at.insert(module, nodes);
            return;
        }
        for node in &nodes {
            *self.load.entry(*node).or_default() += 1;
        }
        for node in self.at.insert(module, nodes).into_iter().flatten() {
            if let Some(load) = self.load.get_mut(node) {
                *load = load.saturating_sub(1);
            }
        }
    }

    pub(crate) fn decide(&mut self, module: &'a ModuleName, nodes: BTreeSet<&'a NodeId>) {
        self.count(module, nodes);
        self.decided.insert(module);
    }

    /// Reverts the decision for a module, so that it is counted at its current location again.
    pub(crate) fn reconsider(&mut self, context: &SchedulingContext<'a>, module: &'a ModuleName) {
        self.count(module, context.present(module));
        self.decided.swap_remove(module);
    }

    /// Marks a module as unplaceable and leaves it at its current location.
    pub(crate) fn mark_unplaceable(&mut self, context: &SchedulingContext<'a>, module: &'a ModuleName) {
        self.decide(module, context.present(module));
        self.unplaceable.insert(module);
    }

    pub(crate) fn is_unplaceable(&self, module: &ModuleName) -> bool {
        self.unplaceable.contains(module)
    }

    pub(crate) fn of(&self, module: &ModuleName) -> impl Iterator<Item = &'a NodeId> + '_ {
        self.at.get(module).into_iter().flatten().copied()
    }

    pub(crate) fn has(&self, module: &ModuleName, node: &NodeId) -> bool {
        self.at.get(module).is_some_and(|nodes| nodes.contains(node))
    }

    pub(crate) fn load(&self, node: &NodeId) -> usize {
        self.load.get(node).copied().unwrap_or_default()
    }

    /// Returns the modules already placed on `node` that have an anti-affinity conflict with `module`.
    pub(crate) fn conflicts<'s>(
        &'s self,
        context: &'s SchedulingContext<'a>,
        module: &ModuleName,
        node: &'s NodeId,
    ) -> impl Iterator<Item = &'a ModuleName> + 's {
        context.apart(module).filter(move |other| self.decided.contains(other) && self.has(other, node))
    }

    fn can_only_be_on(&self, module: &ModuleName, node: &NodeId) -> bool {
        self.only.get(module).is_some_and(|only| *only == node)
    }

    /// Returns `true` if placing `module` on `node` would leave a conflicting module with no eligible node.
    pub(crate) fn would_strand(&self, context: &SchedulingContext<'a>, module: &ModuleName, node: &NodeId) -> bool {
        context.apart(module).any(|other| self.can_only_be_on(other, node))
    }

    /// Counts the undecided modules that would be displaced or become unplaceable if `module` were placed on `node`.
    pub(crate) fn disruption(&self, context: &SchedulingContext<'a>, module: &ModuleName, node: &NodeId) -> Disruption {
        let undecided = context.apart(module).filter(|other| !self.decided.contains(other));
        undecided.fold(Disruption::default(), |disruption, other| Disruption {
            strands: disruption.strands + usize::from(self.can_only_be_on(other, node)),
            moves: disruption.moves + usize::from(self.has(other, node)),
        })
    }

    /// Returns a human-readable reason why `module` cannot be placed on `node`, if any. Load is not considered.
    pub(crate) fn rejection(
        &self,
        context: &SchedulingContext<'a>,
        module: &ModuleName,
        node: &NodeId,
    ) -> Option<String> {
        if let Some(filter_reason) = context.current_filter_reason(module, node) {
            return Some(filter_reason.to_string());
        }
        if let Some(other) = self.conflicts(context, module, node).next() {
            return Some(format!("anti-affinity conflict with module `{other}`"));
        }
        let missing = context.colocated(module).find(|other| !self.has(other, node))?;
        let others: Vec<&str> = self.of(missing).map(NodeId::as_str).collect();
        let filter_reason = context.current_filter_reason(missing, node);
        Some(match (filter_reason, others.as_slice()) {
            (Some(filter_reason), []) => {
                format!("affinity requires module `{missing}`, which cannot run on the node: {filter_reason}")
            }
            (None, []) => format!("affinity requires module `{missing}`, which has no host"),
            (_, others) => format!("affinity requires module `{missing}`, which is placed on {}", others.join(", ")),
        })
    }
}

/// The impact of a placement decision on modules that have not been placed yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Disruption {
    /// Number of modules that would be left without an eligible node.
    pub(crate) strands: usize,
    /// Number of modules that would have to move.
    pub(crate) moves: usize,
}

/// Returns a deterministic tie-breaker for a module and node.
///
/// Including the module in the hash spreads modules across otherwise equivalent nodes. The hash is FNV-1a, followed by
/// a final mixing step.
pub(crate) fn tie_breaker(module: &ModuleName, node: &NodeId) -> u64 {
    // The zero byte separates the names, so that different pairs cannot produce the same input.
    let bytes = module.as_str().bytes().chain([0]).chain(node.as_str().bytes());
    let hash = bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    (hash ^ (hash >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}
