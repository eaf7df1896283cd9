//! Decides which nodes' versions of a module are compatible. Their interfaces are in the log: state in, verdicts out.
//!
//! A caller may be on any node, and was compiled with the interfaces of that node's version. So a node may host a module
//! only if its interface fits the earlier ones, on each node that calls. The earlier interface wins: a node with an
//! incompatible newer one has to wait until the other nodes are gone.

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

/// Modules that each node must not get although its program has them, with the reason for people.
pub type Misfits = BTreeMap<NodeId, BTreeMap<ModuleName, String>>;

/// The results of comparing older interfaces with newer ones. They are kept, since a comparison takes milliseconds, and
/// each look at the placement needs them.
#[derive(Debug, Default)]
pub struct Versions(Mutex<HashMap<(String, String), Option<String>>>);

/// A node's interface of a module that does not fit with an earlier one.
struct Conflict<'a> {
    node: &'a NodeId,
    module: &'a ModuleName,
    problem: String,
    /// The digests of the node's interface and of the earlier one.
    digests: [&'a str; 2],
}

impl Versions {
    /// Returns the modules that each node must not get, as they do not fit earlier ones on nodes that `calls` accepts.
    pub fn unfit(&self, state: &State, calls: impl Fn(&NodeId) -> bool) -> Misfits {
        let mut unfit = Misfits::new();
        for Conflict { node, module, problem, .. } in self.conflicts(state, calls) {
            unfit.entry(node.clone()).or_default().entry(module.clone()).or_insert(problem);
        }
        unfit
    }

    /// Returns all reasons why a node that is about to register does not fit with the other nodes, including silent ones.
    /// No two have the same override.
    pub fn incompatibilities(
        &self,
        state: &State,
        node: &NodeId,
        record: &Node,
        brings: &BTreeMap<String, Interface>,
        is_debug_build: bool,
    ) -> Vec<Incompatibility> {
        let mut found = one_way_changes(state, node, record, is_debug_build);
        found.extend(states_entering_store(state, node, record, is_debug_build));
        for (other, theirs) in state.nodes.iter().filter(|(other, theirs)| *other != node && !theirs.left) {
            found.extend(second_states(record, other, theirs));
        }
        let mut with = state.clone();
        with.nodes.insert(node.clone(), record.clone());
        for (digest, interface) in brings {
            with.interfaces.entry(digest.clone()).or_insert_with(|| KnownInterface {
                since: u64::MAX,
                interface: interface.clone(),
                replaced: BTreeSet::new(),
            });
        }
        for conflict in self.conflicts(&with, |_| true).into_iter().filter(|conflict| conflict.node == node) {
            found.push(Incompatibility {
                problem: format!("{}: {}", conflict.module, conflict.problem),
                allowed_by: Override::new(RolloutCheck::Api, conflict.module, &conflict.digests),
            });
        }
        found.sort_by(|a, b| a.allowed_by.cmp(&b.allowed_by));
        found.dedup_by(|a, b| a.allowed_by == b.allowed_by);
        found
    }

    /// Compares each node's interfaces with each earlier one on the nodes that `calls` accepts.
    fn conflicts<'a>(&self, state: &'a State, calls: impl Fn(&NodeId) -> bool) -> Vec<Conflict<'a>> {
        let mut conflicts = Vec::new();
        let known = |interface: &str| state.interfaces.contains_key(interface);
        self.verdicts().retain(|(old, new), _| known(old) && known(new));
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
                    if before.since >= own.since || !calls(other) || reported.contains(&theirs) {
                        continue;
                    }
                    let this = &state.nodes[node].version;
                    let that = &state.nodes[other].version;
                    let verdict = match is_older(this, that) {
                        true => self.verdict(interface, own, theirs, before),
                        false => self.verdict(theirs, before, interface, own),
                    };
                    let Some(problem) = verdict else { continue };
                    // If the numbers do not say which is newer, a return to a replaced interface is judged as its upgrade was.
                    let may_be_rollback = !is_older(that, this) && before.replaced.contains(interface);
                    if may_be_rollback && self.verdict(interface, own, theirs, before).is_none() {
                        continue;
                    }
                    let problem = format!("its version {this} does not fit with version {that} on {other}: {problem}");
                    conflicts.push(Conflict { node, module, problem, digests: [interface, theirs] });
                    reported.push(theirs);
                }
            }
        }
        conflicts
    }

    /// Returns why two interfaces do not fit. The comparison runs without the lock, so two callers at once may both
    /// compare.
    fn verdict(&self, old: &str, before: &KnownInterface, new: &str, after: &KnownInterface) -> Option<String> {
        let key = (old.to_owned(), new.to_owned());
        if let Some(verdict) = self.verdicts().get(&key) {
            return verdict.clone();
        }
        let verdict = compare(&before.interface, &after.interface).unwrap_or_else(|error| {
            // Each node reads its own descriptors at its start, so these come from a version that packs them differently.
            tracing::warn!(%error, "descriptors of another version can't be compared: they are taken to fit");
            None
        });
        self.verdicts().insert(key, verdict.clone());
        verdict
    }

    fn verdicts(&self) -> MutexGuard<'_, HashMap<(String, String), Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node's version of a module that a joining node would replace.
struct Predecessor<'a> {
    node: &'a NodeId,
    version: &'a str,
    declared: &'a ModuleDeclaration,
    is_running: bool,
}

impl Predecessor<'_> {
    /// Returns whether a developer has rebuilt this program and starts it again. That needs no way back, but does need the
    /// data. Many teams never change their version number, so that alone does not tell a rebuild from a release.
    fn is_rebuilt_as(&self, record: &Node, is_debug_build: bool) -> bool {
        is_debug_build && !self.is_running && self.version == record.version
    }
}

/// Returns the versions of a module that a joining node would replace: those of the other nodes, or else that of the last node
/// that had the module. Returns none if the rollout has begun: `is_same` accepts the module of a node that has not left.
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

/// Returns the modules whose state a joining node would change so that the earlier version could not go on with it (INV-18).
fn one_way_changes(state: &State, node: &NodeId, record: &Node, is_debug_build: bool) -> Vec<Incompatibility> {
    let mut found = Vec::new();
    for (module, declared) in record.modules.iter() {
        let Some(own) = &declared.schema else { continue };
        for before in predecessors(state, node, module, |it| it.schema == declared.schema) {
            let Some(theirs) = &before.declared.schema else { continue };
            let is_rebuild = before.is_rebuilt_as(record, is_debug_build);
            // A rollback is judged as the upgrade that it undoes, so it passes if that one did.
            let is_rollback = is_older(&record.version, before.version);
            let (old, new) = if is_rollback { (own, theirs) } else { (theirs, own) };
            let changes = if is_rebuild { old.renames(new) } else { old.one_way_changes(new) };
            let is_state_gone = !before.is_running && before.declared.state == StateClass::Ephemeral;
            if changes.is_empty() || is_state_gone {
                continue;
            }
            let relation = if is_rollback {
                "is older, and may be unable to use the state of"
            } else {
                "could not be rolled back to"
            };
            found.push(Incompatibility {
                problem: format!(
                    "{module}: its version {} {relation} version {} on {}: {} (with the override, an entity that one version \
                     changes may be unavailable in the other)",
                    record.version,
                    before.version,
                    before.node,
                    changes.join(", and ")
                ),
                allowed_by: Override::new(RolloutCheck::Schema, module, &[&format!("{own:?}"), &format!("{theirs:?}")]),
            });
        }
    }
    found
}

/// Returns the modules whose state a joining node would take into the store. The log refuses the way back (INV-18).
fn states_entering_store(state: &State, node: &NodeId, record: &Node, is_debug_build: bool) -> Vec<Incompatibility> {
    let mut found = Vec::new();
    for (module, _) in record.modules.iter().filter(|(_, declared)| declared.uses_store) {
        for before in predecessors(state, node, module, |it| it.uses_store) {
            if !before.declared.ignores_store() || before.is_rebuilt_as(record, is_debug_build) {
                continue;
            }
            // A return to the store overwrites stored entities, so the override of the first rollout must not cover it.
            let history = format!("{} {}", state.leaving_store.contains(module), state.returns_to_store);
            found.push(Incompatibility {
                problem: format!(
                    "{module}: its version {} moves the state into the store, and could not be rolled back to version {} on \
                     {}, which does not look there (with the override, the state moves into the store for good)",
                    record.version, before.version, before.node
                ),
                allowed_by: Override::new(RolloutCheck::Durable, module, &[before.version, &record.version, &history]),
            });
        }
    }
    found
}

/// A retired method, a subscriber or a whole service that a joining node no longer has. Saved calls may still wait for it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovedMethod {
    pub module: ModuleName,
    /// The path of the method. That of a whole service ends after the slash: `/shop.v1.Cart/`.
    pub path: String,
    /// Whether running nodes still save events for the method, so that an empty backlog proves nothing.
    pub is_in_use: bool,
    /// The override that gives those calls up.
    pub allowed_by: Override,
}

impl RemovedMethod {
    /// Returns the one of `removed` that a saved call of this method waits for: the method itself, or else its service.
    pub fn of_call<'a>(removed: &'a BTreeSet<Self>, method: &str) -> Option<&'a Self> {
        let service = &method[..=method.rfind('/')?];
        removed.iter().find(|it| it.path == method).or_else(|| removed.iter().find(|it| it.path == service))
    }
}

/// Returns the retired methods, the subscribers and the services that a joining node lacks, of the versions that it would
/// replace. `interfaces` are the node's own.
pub fn removed_methods(
    state: &State,
    node: &NodeId,
    record: &Node,
    interfaces: &BTreeMap<String, Interface>,
) -> BTreeSet<RemovedMethod> {
    let mut removed = BTreeSet::new();
    // The first node of the rollout has checked.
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
            // A rollback must not be refused for the subscriber that the newer version has added. And if both versions run and
            // have the module, the comparison of its interfaces reports the subscriber.
            let is_compared = before.is_running && record.modules.contains_key(module);
            if !is_older(&record.version, before.version) && !is_compared {
                // With equal version numbers this may be a rollback too, so only a real backlog stops it.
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

/// Returns the services that would have two states. A state belongs to the name of its module, so a renamed module would
/// begin empty, and serve beside the old one.
fn second_states(own: &Node, other: &NodeId, theirs: &Node) -> Vec<Incompatibility> {
    let their_owners = owners_of_state(theirs);
    let mut found = Vec::new();
    for (service, module) in owners_of_state(own) {
        let Some(old) = their_owners.get(service).filter(|old| **old != module) else { continue };
        found.push(Incompatibility {
            problem: format!(
                "{module}: on {other}, {service} has its state in the module {old}, and a state does not follow a new name"
            ),
            allowed_by: Override::new(RolloutCheck::Rename, module, &[old.as_str(), &own.version, &theirs.version]),
        });
    }
    found
}

/// Returns the module of each service whose state outlasts a rollout.
fn owners_of_state(node: &Node) -> BTreeMap<&String, &ModuleName> {
    let modules = node.modules.iter().filter(|(_, declared)| declared.state.travels());
    modules.flat_map(|(module, declared)| declared.services.iter().map(move |service| (service, module))).collect()
}

fn compare(old: &Interface, new: &Interface) -> Result<Option<String>, DescriptorError> {
    let found = compat::compare(&old.services()?, &new.services()?);
    let more = found.len().saturating_sub(1);
    Ok(found.first().map(|first| match more {
        0 => format!("{}: {}", first.what, first.problem),
        _ => format!("{}: {} (and {more} more; `outpost cluster check-compat` lists them)", first.what, first.problem),
    }))
}

/// Returns the nodes of each module that have not left, with the digest of the module's interface there.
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

/// Returns whether `version` has a lower number than `than`. Without numbers it returns `false`, and the later version
/// counts as the newer one.
fn is_older(version: &str, than: &str) -> bool {
    let number = |text: &str| semver::Version::parse(text.strip_prefix('v').unwrap_or(text)).ok();
    number(version).zip(number(than)).is_some_and(|(version, than)| version < than)
}

#[cfg(test)]
mod tests;
