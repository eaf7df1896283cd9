//! Records which store has the cluster's durable state, and which store each node reaches. Refuses a program
//! that would not look there.

use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use serde::{Deserialize, Serialize};

use super::{ModuleDeclaration, Node, Rejection, State, event_draft::EventDraft};
use crate::{
    assignment::Keeping,
    overrides::{Override, RolloutCheck},
};

/// A store that a node has reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStore {
    /// The random id that the store got with its tables.
    pub id: String,
    /// The place of the store, for people.
    pub place: String,
}

/// The store that a node reaches, or the reason why it reaches none.
pub type StoreReach = Result<KnownStore, String>;

impl KnownStore {
    /// Returns whether the store is a SQLite database, which nodes on other machines can't reach.
    pub fn is_sqlite(&self) -> bool {
        self.place.starts_with("sqlite:")
    }
}

impl State {
    /// Returns why a node may host no module whose state is in the store.
    pub fn store_problem(&self, node: &Node) -> Option<String> {
        match (node.store.as_ref()?, &self.store) {
            (Err(problem), _) => Some(problem.clone()),
            (Ok(own), Some(recorded)) if own.id != recorded.id => Some(format!(
                "it reaches store {id} at {}, and the cluster's data is in store {} at {}; give all nodes the same \
                 `store.url`, or go on with the data of this store: `outpost cluster adopt-store {id}`",
                own.place,
                recorded.id,
                recorded.place,
                id = own.id,
            )),
            (Ok(_), _) => None,
        }
    }

    /// Checks that no module of a node that registers would lose sight of its state in the store.
    ///
    /// A rollout that makes a module durable may be undone while another node has the earlier version. The shards that have
    /// reached the store then wait for a durable one.
    ///
    /// Returns the modules that the node's overrides let begin empty.
    pub(super) fn admit_classes(&self, node: &NodeId, record: &Node) -> Result<Vec<ModuleName>, Rejection> {
        let others = || self.nodes.iter().filter(|(other, known)| *other != node && !known.left);
        let gives_up = |module: &&ModuleName| {
            let theirs = || others().filter_map(|(_, known)| known.modules.get(*module));
            let mut shards = self.assignments.iter().filter(|(shard, _)| shard.module() == module.as_str());
            let is_stored = shards.any(|(_, shard)| shard.kept_in == Some(Keeping::Store))
                || theirs().any(|declared| declared.uses_store);
            is_stored && !theirs().any(ModuleDeclaration::ignores_store)
        };
        let outside = record.modules.iter().filter(|(_, declared)| declared.ignores_store());
        let mut leaving = Vec::new();
        for module in outside.map(|(module, _)| module).filter(gives_up) {
            let allowed_by =
                Override::new(RolloutCheck::NotDurable, module, &[&record.version, &self.returns_to_store.to_string()]);
            if !self.leaving_store.contains(module) && !record.overrides.contains(&allowed_by) {
                return Err(Rejection::NotDurable { module: module.clone(), allowed_by });
            }
            leaving.push(module.clone());
        }
        Ok(leaving)
    }

    /// Records the modules that a new node takes out of the store, and forgets those that are durable in its version.
    pub(super) fn note_leaving_store(&mut self, record: &Node, leaving: Vec<ModuleName>) {
        for (module, declared) in record.modules.iter() {
            if declared.uses_store && self.leaving_store.remove(module) {
                self.returns_to_store += 1;
            }
        }
        self.leaving_store.extend(leaving);
    }

    /// Makes the first store that any node reaches the cluster's.
    pub(super) fn learn_store(&mut self, node: &NodeId) {
        if self.store.is_none() {
            self.store = self.reached_by(node);
        }
    }

    pub(super) fn reach_store(&mut self, by: &Incarnation, store: &StoreReach) -> Result<EventDraft, Rejection> {
        let node = &by.node;
        let record = self.nodes.get_mut(node).filter(|record| record.generation == by.generation);
        record.ok_or_else(|| Rejection::NoNode(node.clone()))?.store = Some(store.clone());
        self.learn_store(node);
        let text = match store {
            Ok(KnownStore { id, place }) => format!("{node} reaches store {id} at {place}"),
            Err(problem) => format!("{node}: {problem}"),
        };
        Ok(EventDraft::new("store-connected", text).on(node))
    }

    pub(super) fn adopt_store(&mut self, id: &str) -> Result<EventDraft, Rejection> {
        let mut reached = self.nodes.keys().filter_map(|node| self.reached_by(node));
        let store = reached.find(|store| store.id == id).ok_or_else(|| Rejection::NoStore(id.to_owned()))?;
        let text = format!("the cluster goes on with the data of store {id} at {}", store.place);
        self.store = Some(store);
        Ok(EventDraft::new("store-adopted", text))
    }

    fn reached_by(&self, node: &NodeId) -> Option<KnownStore> {
        let KnownStore { id, place } = self.nodes.get(node).filter(|record| !record.left)?.store.clone()?.ok()?;
        // Two machines may have different files of the same name.
        Some(KnownStore { id, place: format!("{place} (from {node})") })
    }
}
