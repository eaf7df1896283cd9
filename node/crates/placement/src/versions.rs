//! Compatibility checks between the module versions running on different nodes, based on the interfaces in the log.
//!
//! A call can come from any node, and each caller was compiled against the interfaces of its own version. A node can
//! therefore host a module only if its interface is compatible with all earlier interfaces on nodes that make calls. In
//! a conflict, the earlier interface wins, and the node with the newer interface has to wait until the other nodes are
//! gone.

mod renames;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
};

use outpost_proto::{
    compat,
    id::{ModuleName, NodeId},
};

use super::{
    interface::{DescriptorError, Interface},
    overrides::{Incompatibility, Override, RolloutCheck},
    spec::StateClass,
    state::{KnownInterface, ModuleDeclaration, Node, State},
};
use renames::renamed_stateful_services;
pub use renames::{StoredModules, renames_in_store};

/// The modules that each node cannot host because of an incompatible interface, with a human-readable reason for each.
pub type IncompatibleModules = BTreeMap<NodeId, BTreeMap<ModuleName, String>>;

/// Checks interfaces for compatibility and caches the results.
///
/// Results are cached because a comparison takes milliseconds and is needed every time the placement is evaluated.
#[derive(Debug, Default)]
pub struct CompatChecker(Mutex<HashMap<(String, String), Option<String>>>);

/// An incompatibility between a node's interface for a module and an earlier interface.
struct InterfaceConflict<'a> {
    node: &'a NodeId,
    module: &'a ModuleName,
    problem: String,
    /// Digests of the node's interface and the earlier interface, in that order.
    digests: [&'a str; 2],
}

impl CompatChecker {
    /// Returns the modules that each node cannot host because they are incompatible with an earlier interface.
    ///
    /// A node's interfaces only count as earlier interfaces if `calls` returns `true` for that node.
    pub fn unfit(&self, state: &State, calls: impl Fn(&NodeId) -> bool) -> IncompatibleModules {
        let mut unfit = IncompatibleModules::new();
        for InterfaceConflict { node, module, problem, .. } in self.conflicts(state, calls) {
            unfit.entry(node.clone()).or_default().entry(module.clone()).or_insert(problem);
        }
        unfit
    }

    /// Returns all incompatibilities between a node that is about to register and the other nodes, including
    /// unresponsive ones.
    ///
    /// The results are deduplicated by override token.
    pub fn incompatibilities(
        &self,
        state: &State,
        node: &NodeId,
        record: &Node,
        new_interfaces: &BTreeMap<String, Interface>,
        is_debug_build: bool,
    ) -> Vec<Incompatibility> {
        let mut found = one_way_changes(state, node, record, is_debug_build);
        found.extend(one_way_collection_changes(state, node, record, is_debug_build));
        found.extend(states_entering_store(state, node, record, is_debug_build));
        for (other, theirs) in state.nodes.iter().filter(|(other, theirs)| *other != node && !theirs.left) {
            found.extend(renamed_stateful_services(record, other, theirs));
        }
        // Check for conflicts in a copy of the state that includes the node, treating its new interfaces as the most
        // recent.
        let mut joined = state.clone();
        joined.nodes.insert(node.clone(), record.clone());
        for (digest, interface) in new_interfaces {
            joined.interfaces.entry(digest.clone()).or_insert_with(|| KnownInterface {
                since: u64::MAX,
                interface: interface.clone(),
                replaced: BTreeSet::new(),
            });
        }
        for conflict in self.conflicts(&joined, |_| true).into_iter().filter(|conflict| conflict.node == node) {
            found.push(Incompatibility {
                problem: format!("{}: {}", conflict.module, conflict.problem),
                allowed_by: Override::new(RolloutCheck::Api, conflict.module, &conflict.digests),
            });
        }
        found.sort_by(|a, b| a.allowed_by.cmp(&b.allowed_by));
        found.dedup_by(|a, b| a.allowed_by == b.allowed_by);
        found
    }

    /// Compares each node's interfaces with all earlier interfaces on the nodes for which `calls` returns `true`.
    fn conflicts<'a>(&self, state: &'a State, calls: impl Fn(&NodeId) -> bool) -> Vec<InterfaceConflict<'a>> {
        let mut conflicts = Vec::new();
        // Evict cached results for interfaces that are no longer in use.
        let known = |interface: &str| state.interfaces.contains_key(interface);
        self.verdicts().retain(|(old, new), _| known(old) && known(new));
        // There is nothing to compare if all nodes run the same program.
        if state.programs().nth(1).is_none() {
            return conflicts;
        }
        for (module, nodes) in by_module(state) {
            if nodes.iter().all(|(_, interface)| *interface == nodes[0].1) {
                continue;
            }
            for &(node, interface) in &nodes {
                let Some(own) = state.interfaces.get(interface) else { continue };
                let mut reported = Vec::new();
                for &(other, theirs) in &nodes {
                    let Some(before) = state.interfaces.get(theirs) else { continue };
                    // Only the node with the later interface is at fault, and each earlier interface is reported once.
                    if before.since >= own.since || !calls(other) || reported.contains(&theirs) {
                        continue;
                    }
                    let this = &state.nodes[node].version;
                    let that = &state.nodes[other].version;
                    // The comparison is not symmetric, so order the interfaces by version number, even during a
                    // rollback.
                    let verdict = match is_older(this, that) {
                        true => self.verdict(interface, own, theirs, before),
                        false => self.verdict(theirs, before, interface, own),
                    };
                    let Some(problem) = verdict else { continue };
                    // If the version numbers don't tell us which is newer, going back to a replaced interface may be a
                    // rollback. Allow it if the corresponding upgrade was compatible.
                    let may_be_rollback = !is_older(that, this) && before.replaced.contains(interface);
                    if may_be_rollback && self.verdict(interface, own, theirs, before).is_none() {
                        continue;
                    }
                    let problem = format!("version {this} is incompatible with version {that} on {other}: {problem}");
                    conflicts.push(InterfaceConflict { node, module, problem, digests: [interface, theirs] });
                    reported.push(theirs);
                }
            }
        }
        conflicts
    }

    /// Returns the reason why two interfaces are incompatible, or `None` if they are compatible.
    ///
    /// The lock is not held during the comparison, so concurrent callers may compute the same result twice.
    fn verdict(&self, old: &str, before: &KnownInterface, new: &str, after: &KnownInterface) -> Option<String> {
        let key = (old.to_owned(), new.to_owned());
        if let Some(verdict) = self.verdicts().get(&key) {
            return verdict.clone();
        }
        let verdict = compare(&before.interface, &after.interface).unwrap_or_else(|error| {
            // Nodes validate their own descriptors on startup, so these must come from a version that packs them
            // differently.
            tracing::warn!(%error, "failed to read service descriptors from another version; assuming they are compatible");
            None
        });
        self.verdicts().insert(key, verdict.clone());
        verdict
    }

    fn verdicts(&self) -> MutexGuard<'_, HashMap<(String, String), Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A version of a module that a joining node would replace.
struct Predecessor<'a> {
    node: &'a NodeId,
    version: &'a str,
    declared: &'a ModuleDeclaration,
    is_running: bool,
}

impl Predecessor<'_> {
    /// Returns `true` if `record` is a local development rebuild of this program.
    ///
    /// A rebuild does not need to support rollback, but it must still be able to read existing data. Many teams never
    /// bump their version number, so an equal version is not enough to distinguish a rebuild from a release.
    fn is_rebuilt_as(&self, record: &Node, is_debug_build: bool) -> bool {
        is_debug_build && !self.is_running && self.version == record.version
    }

    /// Describes the conflict between `record` and this version, given that their schemas are incompatible.
    fn schema_conflict(&self, record: &Node) -> String {
        let relation = if is_older(&record.version, self.version) {
            "may be unable to read state written by the newer"
        } else {
            "cannot be rolled back to"
        };
        format!("version {} {relation} version {} on {}", record.version, self.version, self.node)
    }
}

/// Returns the versions of a module that a joining node would replace.
///
/// These are the versions on the other running nodes or, if there are none, the version on the last node that had the
/// module. The result is empty if the rollout has already started, meaning that `is_same` matches the module on a node
/// that has not left.
fn predecessors<'a>(
    state: &'a State,
    node: &NodeId,
    module: &ModuleName,
    is_same: impl Fn(&ModuleDeclaration) -> bool,
) -> Vec<Predecessor<'a>> {
    let mut running = Vec::new();
    let mut stopped = Vec::new();
    for (other, theirs) in &*state.nodes {
        let Some(declared) = theirs.modules.get(module) else { continue };
        if !theirs.left && is_same(declared) {
            return Vec::new();
        }
        let is_running = other != node && !theirs.left;
        let predecessor = Predecessor { node: other, version: &theirs.version, declared, is_running };
        if is_running {
            running.push(predecessor);
        } else {
            stopped.push(((!theirs.left, theirs.left_at), predecessor));
        }
    }
    if !running.is_empty() {
        return running;
    }
    let last = stopped.into_iter().max_by_key(|(stopped_at, _)| *stopped_at).map(|(_, last)| last);
    last.into_iter().collect()
}

/// Returns the state schema changes in a joining node that would prevent a rollback to the previous version (INV-18).
fn one_way_changes(state: &State, node: &NodeId, record: &Node, is_debug_build: bool) -> Vec<Incompatibility> {
    let mut found = Vec::new();
    for (module, declared) in record.modules.iter() {
        let Some(own) = &declared.schema else { continue };
        for before in predecessors(state, node, module, |it| it.schema == declared.schema) {
            let Some(theirs) = &before.declared.schema else { continue };
            let is_rebuild = before.is_rebuilt_as(record, is_debug_build);
            // Evaluate a rollback as the upgrade that it reverts, so that it passes whenever that upgrade did.
            let is_rollback = is_older(&record.version, before.version);
            let (old, new) = if is_rollback { (own, theirs) } else { (theirs, own) };
            let changes = if is_rebuild { old.renames(new) } else { old.one_way_changes(new) };
            // Ephemeral state does not outlive its process, so a stopped predecessor leaves nothing to read.
            let is_state_gone = !before.is_running && before.declared.state == StateClass::Ephemeral;
            if changes.is_empty() || is_state_gone {
                continue;
            }
            found.push(Incompatibility {
                problem: format!(
                    "{module}: {}: {}. Overriding this check may make entities modified by one version unavailable in \
                     the other",
                    before.schema_conflict(record),
                    changes.join(", and ")
                ),
                allowed_by: Override::new(RolloutCheck::Schema, module, &[&format!("{own:?}"), &format!("{theirs:?}")]),
            });
        }
    }
    found
}

/// Returns the changes to a joining node's collections that would prevent a rollback to the previous version (INV-18).
///
/// Adding or removing a collection is always allowed, because a version never reads rows that it doesn't declare.
fn one_way_collection_changes(
    state: &State,
    node: &NodeId,
    record: &Node,
    is_debug_build: bool,
) -> Vec<Incompatibility> {
    let mut found = Vec::new();
    for (module, declared) in record.modules.iter() {
        for (name, own) in &declared.collections {
            for before in predecessors(state, node, module, |it| it.collections.get(name) == Some(own)) {
                let Some(theirs) = before.declared.collections.get(name) else { continue };
                // A rollback is evaluated as the upgrade that it reverts.
                let changes = if before.is_rebuilt_as(record, is_debug_build) {
                    theirs.silent_changes(own)
                } else if is_older(&record.version, before.version) {
                    own.one_way_changes(theirs)
                } else {
                    theirs.one_way_changes(own)
                };
                if changes.is_empty() {
                    continue;
                }
                let schemas = format!("{name} {own:?} {theirs:?}");
                found.push(Incompatibility {
                    problem: format!(
                        "{module}: {}: in collection `{name}`, {}. Overriding this check may make rows written by one \
                         version unreadable in the other",
                        before.schema_conflict(record),
                        changes.join(", and ")
                    ),
                    allowed_by: Override::new(RolloutCheck::Schema, module, &[&schemas]),
                });
            }
        }
    }
    found
}

/// Returns an incompatibility for each module whose state would be moved into the store by a joining node. Such a
/// change cannot be rolled back (INV-18).
fn states_entering_store(state: &State, node: &NodeId, record: &Node, is_debug_build: bool) -> Vec<Incompatibility> {
    let mut found = Vec::new();
    for (module, _) in record.modules.iter().filter(|(_, declared)| declared.uses_store) {
        for before in predecessors(state, node, module, |it| it.uses_store) {
            if !before.declared.ignores_store() || before.is_rebuilt_as(record, is_debug_build) {
                continue;
            }
            // Moving back into the store overwrites stored entities, so the override from the first rollout must not
            // apply to it.
            let history = format!("{} {}", state.leaving_store.contains(module), state.returns_to_store);
            found.push(Incompatibility {
                problem: format!(
                    "{module}: version {} moves the state into the store and cannot be rolled back to version {} on \
                     {}. Overriding this check moves the state permanently",
                    record.version, before.version, before.node
                ),
                allowed_by: Override::new(RolloutCheck::Durable, module, &[before.version, &record.version, &history]),
            });
        }
    }
    found
}

/// A retired method, subscriber or entire service that a joining node has removed, and that may still have pending
/// deliveries.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovedMethod {
    pub module: ModuleName,
    /// Path of the method. For an entire service, the path ends with a slash, as in `/shop.v1.Cart/`.
    pub path: String,
    /// Whether running nodes are still publishing events to the method, in which case an empty backlog does not make
    /// removal safe.
    pub is_in_use: bool,
    /// Override that allows the removal and abandons the pending deliveries.
    pub allowed_by: Override,
}

impl RemovedMethod {
    /// Returns the entry in `removed` that matches `method`, falling back to the entry for its service.
    pub fn for_call<'a>(removed: &'a BTreeSet<Self>, method: &str) -> Option<&'a Self> {
        let service = &method[..=method.rfind('/')?];
        removed.iter().find(|it| it.path == method).or_else(|| removed.iter().find(|it| it.path == service))
    }
}

/// Returns the retired methods, subscribers and services that exist in the versions being replaced but not in the
/// joining node.
///
/// `interfaces` are the interfaces of the joining node.
pub fn removed_methods(
    state: &State,
    node: &NodeId,
    record: &Node,
    interfaces: &BTreeMap<String, Interface>,
) -> BTreeSet<RemovedMethod> {
    let mut removed = BTreeSet::new();
    // The first node in this rollout has already done the check.
    if state.programs().any(|program| *program == record.modules) {
        return removed;
    }
    let services: BTreeSet<&String> = record.modules.values().flat_map(|declared| &declared.services).collect();
    let declared = state.nodes.values().flat_map(|known| known.modules.iter());
    let modules: BTreeSet<_> = declared
        .filter(|(_, it)| {
            !it.retired_methods.is_empty()
                || !it.subscribers.is_empty()
                || it.services.iter().any(|service| !services.contains(service))
        })
        .map(|(name, _)| name)
        .collect();
    if modules.is_empty() {
        return removed;
    }
    let mut own = BTreeSet::new();
    for service in interfaces.values().flat_map(|interface| interface.services().unwrap_or_default()) {
        own.extend(service.methods().map(|method| format!("/{}/{}", service.full_name(), method.name())));
    }
    for module in modules {
        for before in predecessors(state, node, module, |_| false) {
            let mut paths: Vec<(String, bool)> =
                before.declared.retired_methods.iter().map(|it| (it.clone(), false)).collect();
            // Don't reject a rollback just because the newer version added a subscriber. If both versions are running
            // and have the module, the interface comparison already reports the removed subscriber.
            let is_compared = before.is_running && record.modules.contains_key(module);
            if !is_older(&record.version, before.version) && !is_compared {
                // With equal version numbers this could also be a rollback, so only an actual backlog blocks it.
                let is_in_use = before.is_running && is_older(before.version, &record.version);
                paths.extend(before.declared.subscribers.iter().map(|it| (it.clone(), is_in_use)));
                let gone = before.declared.services.iter().filter(|service| !services.contains(service));
                paths.extend(gone.map(|service| (format!("/{service}/"), false)));
            }
            for (path, is_in_use) in paths {
                if !own.contains(&path) {
                    let allowed_by =
                        Override::new(RolloutCheck::Backlog, module, &[&path, before.version, &record.version]);
                    removed.insert(RemovedMethod { module: module.clone(), path, is_in_use, allowed_by });
                }
            }
        }
    }
    removed
}

/// Returns `true` if a joining node starts a rollout, as opposed to continuing one, restarting or rolling back.
pub fn is_new_release(state: &State, record: &Node) -> bool {
    let is_rollback = state.nodes.values().any(|known| is_older(&record.version, &known.version));
    // While an older version is running, a node that has left stands for a rollout that was aborted.
    let is_upgrade = state.nodes.values().any(|known| !known.left && is_older(&known.version, &record.version));
    let has_started =
        state.nodes.values().any(|known| known.has_same_program_as(record) && !(known.left && is_upgrade));
    !is_rollback && !has_started
}

fn compare(old: &Interface, new: &Interface) -> Result<Option<String>, DescriptorError> {
    let found = compat::compare(&old.services()?, &new.services()?);
    let more = found.len().saturating_sub(1);
    Ok(found.first().map(|first| match more {
        0 => format!("{}: {}", first.what, first.problem),
        _ => format!(
            "{}: {} (and {more} more; run `outpost cluster check-compat` to list them)",
            first.what, first.problem
        ),
    }))
}

/// Returns, for each module, the current nodes that declare it and the interface digest on each node.
fn by_module(state: &State) -> BTreeMap<&ModuleName, Vec<(&NodeId, &str)>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, record) in state.nodes.iter().filter(|(_, record)| !record.left) {
        for (module, declared) in record.modules.iter() {
            if let Some(interface) = &declared.interface {
                all.entry(module).or_default().push((node, interface.as_str()));
            }
        }
    }
    all
}

/// Returns `true` if `version` precedes `than` in semver order.
///
/// Returns `false` if either is not valid semver, in which case callers treat the version that registered later as
/// newer.
fn is_older(version: &str, than: &str) -> bool {
    let number = |text: &str| semver::Version::parse(text.strip_prefix('v').unwrap_or(text)).ok();
    number(version).zip(number(than)).is_some_and(|(version, than)| version < than)
}

#[cfg(test)]
mod tests;
