//! Detects renamed modules and collections (INV-11). State is stored under their names, so they would start empty.
//!
//! A release that only removes a module, as a rollback may, leaves its entities in the store and serves nothing in their
//! place. One that adds a module at the same time cannot be told from a rename, and needs an override.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::id::{ModuleName, NodeId};

use super::{is_older, predecessors};
use crate::{
    overrides::{Incompatibility, Override, RolloutCheck},
    state::{Node, State},
};

/// The modules that have left something in the store.
#[derive(Debug, Default)]
pub struct StoredModules {
    pub with_entities: BTreeSet<String>,
    /// The modules that have been served at some time.
    pub with_fences: BTreeSet<String>,
}

/// Returns an incompatibility for each module or collection of a joining node that would start empty, while the store
/// has what looks like its data under another name.
pub fn renames_in_store(state: &State, node: &NodeId, record: &Node, stored: &StoredModules) -> Vec<Incompatibility> {
    let mut found = renamed_modules(state, record, stored);
    found.extend(renamed_collections(state, node, record, stored));
    found
}

fn renamed_modules(state: &State, record: &Node, stored: &StoredModules) -> Vec<Incompatibility> {
    let latest = latest_nodes(state);
    let durable = || record.modules.iter().filter(|(_, declared)| declared.uses_store);
    let was_declared = |module: &str| match &latest[..] {
        [] => stored.with_fences.contains(module),
        nodes => nodes.iter().any(|known| stores(known, module)),
    };
    let mut names = durable().map(|(module, _)| module);
    let added = names.find(|module| !stored.with_entities.contains(module.as_str()) && !was_declared(module.as_str()));
    let mut found = Vec::new();
    for old in &stored.with_entities {
        let user = latest.iter().find(|known| stores(known, old));
        // An earlier release has removed the module. If the log knows of no release, it may have been this one.
        if user.is_none() && !latest.is_empty() {
            continue;
        }
        let services = user.map_or(&[][..], |known| &known.modules[old.as_str()].services);
        let old_version = user.map_or("", |known| &known.version);
        let mut successor = durable()
            .find(|(module, declared)| {
                module.as_str() != old && declared.services.iter().any(|it| services.contains(it))
            })
            .map(|(module, _)| module);
        // The modules that a rollback brings back are older than those that it removes.
        if !stores(record, old) && !is_older(&record.version, old_version) {
            successor = successor.or(added);
        }
        let Some(module) = successor else { continue };
        found.push(Incompatibility {
            problem: format!(
                "{module}: the store has entities of module `{old}`, which this version seems to rename to `{module}`, \
                 and renaming a module does not migrate its state. Keep the name `{old}`, or override this check if \
                 you mean to leave those entities behind"
            ),
            allowed_by: Override::new(RolloutCheck::Rename, module, &[old, &record.version, old_version]),
        });
    }
    found
}

/// Returns the nodes that have not left or, after a shutdown of all nodes, the last one that did.
fn latest_nodes(state: &State) -> Vec<&Node> {
    let mut latest: Vec<&Node> = state.nodes.values().filter(|known| !known.left).collect();
    if latest.is_empty() {
        latest.extend(state.nodes.values().max_by_key(|known| known.left_at));
    }
    latest
}

fn stores(node: &Node, module: &str) -> bool {
    node.modules.get(module).is_some_and(|declared| declared.uses_store)
}

/// Finds the collections that take the place of one with the same types.
fn renamed_collections(state: &State, node: &NodeId, record: &Node, stored: &StoredModules) -> Vec<Incompatibility> {
    let mut found = Vec::new();
    for (module, declared) in record.modules.iter().filter(|(module, _)| stored.with_entities.contains(module.as_str()))
    {
        let own = &declared.collections;
        for before in predecessors(state, node, module, |it| it.collections.keys().eq(own.keys())) {
            // A rollback returns to the rows that it has left.
            if is_older(&record.version, before.version) {
                continue;
            }
            let theirs = &before.declared.collections;
            for (old, schema) in theirs.iter().filter(|(name, _)| !own.contains_key(*name)) {
                let Some((new, _)) = own.iter().find(|(name, it)| !theirs.contains_key(*name) && *it == schema) else {
                    continue;
                };
                found.push(Incompatibility {
                    problem: format!(
                        "{module}: this version removes collection `{old}` and adds `{new}` with the same types, and \
                         renaming a collection does not migrate its rows. Keep the name `{old}`, or override this \
                         check if you mean to leave those rows behind"
                    ),
                    allowed_by: Override::new(
                        RolloutCheck::Rename,
                        module,
                        &[old, new, &record.version, before.version],
                    ),
                });
            }
        }
    }
    found
}

/// Returns an incompatibility for each stateful service that belongs to a different module on the other node.
///
/// State is keyed by module name, so a renamed module would start empty and serve alongside the old one.
pub(super) fn renamed_stateful_services(own: &Node, other: &NodeId, theirs: &Node) -> Vec<Incompatibility> {
    let their_owners = owners_of_state(theirs);
    let mut found = Vec::new();
    for (service, module) in owners_of_state(own) {
        let Some(old) = their_owners.get(service).filter(|old| **old != module) else { continue };
        found.push(Incompatibility {
            problem: format!(
                "{module}: the state of {service} belongs to module {old} on {other}, and renaming a module does not \
                 migrate its state"
            ),
            allowed_by: Override::new(RolloutCheck::Rename, module, &[old.as_str(), &own.version, &theirs.version]),
        });
    }
    found
}

/// Maps each service to its module, including only services whose state survives a rollout.
fn owners_of_state(node: &Node) -> BTreeMap<&String, &ModuleName> {
    let modules = node.modules.iter().filter(|(_, declared)| declared.state.travels());
    modules.flat_map(|(module, declared)| declared.services.iter().map(move |service| (service, module))).collect()
}
