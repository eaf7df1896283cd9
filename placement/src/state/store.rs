//! Tracks which store holds the cluster's durable state and which store each node is connected to, and rejects program
//! versions that would ignore stored state.

use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use serde::{Deserialize, Serialize};

use super::{ModuleDeclaration, Node, Rejection, State, event_draft::EventDraft};
use crate::{
    assignment::StateLocation,
    overrides::{Override, RolloutCheck},
};

/// The identity of a store that a node has connected to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStore {
    /// Random ID that was generated when the store's tables were created.
    pub id: String,
    /// Human-readable location of the store.
    pub place: String,
}

/// The store that a node is connected to, or the reason why it failed to connect.
pub type StoreReachability = Result<KnownStore, String>;

impl KnownStore {
    /// Returns `true` if the store is a SQLite database, which cannot be shared with nodes on other machines.
    pub fn is_sqlite(&self) -> bool {
        self.place.starts_with("sqlite:")
    }
}

impl State {
    /// Returns the reason why `node` cannot host modules that use the store, or `None` if it can.
    pub fn store_problem(&self, node: &Node) -> Option<String> {
        match (node.store.as_ref()?, &self.store) {
            (Err(problem), _) => Some(problem.clone()),
            (Ok(own), Some(recorded)) if own.id != recorded.id => Some(format!(
                "the node is connected to store {id} at {}, but the cluster's data is in store {} at {}; set the same \
                 `store.url` on all nodes, or run `outpost cluster adopt-store {id}` to switch to the data in this \
                 store",
                own.place,
                recorded.id,
                recorded.place,
                id = own.id,
            )),
            (Ok(_), _) => None,
        }
    }

    /// Checks that a registering node does not ignore stored state for any of its modules.
    ///
    /// A rollout that makes a module durable can still be rolled back while another node is running the previous
    /// version. Shards that have already moved into the store then wait for a durable version to return.
    ///
    /// Returns the modules that are allowed to start empty because of an override.
    pub(super) fn check_state_classes(&self, node: &NodeId, record: &Node) -> Result<Vec<ModuleName>, Rejection> {
        let others = || self.nodes.iter().filter(|(other, known)| *other != node && !known.left);
        let abandons_store = |module: &&ModuleName| {
            let theirs = || others().filter_map(|(_, known)| known.modules.get(*module));
            let mut shards = self.assignments.iter().filter(|(shard, _)| shard.module() == module.as_str());
            let is_stored = shards.any(|(_, shard)| shard.state_location == Some(StateLocation::Store))
                || theirs().any(|declared| declared.uses_store);
            is_stored && !theirs().any(ModuleDeclaration::ignores_store)
        };
        let outside = record.modules.iter().filter(|(_, declared)| declared.ignores_store());
        let mut leaving = Vec::new();
        for module in outside.map(|(module, _)| module).filter(abandons_store) {
            let allowed_by =
                Override::new(RolloutCheck::NotDurable, module, &[&record.version, &self.returns_to_store.to_string()]);
            if !self.leaving_store.contains(module) && !record.overrides.contains(&allowed_by) {
                return Err(Rejection::NotDurable { module: module.clone(), allowed_by });
            }
            leaving.push(module.clone());
        }
        Ok(leaving)
    }

    /// Records which modules are no longer durable in a new node's program, and clears the record for modules that are
    /// durable again.
    pub(super) fn update_leaving_store(&mut self, record: &Node, leaving: Vec<ModuleName>) {
        for (module, declared) in record.modules.iter() {
            if declared.uses_store && self.leaving_store.remove(module) {
                self.returns_to_store += 1;
            }
        }
        self.leaving_store.extend(leaving);
    }

    /// Adopts the store that `node` is connected to if the cluster does not have a store yet.
    pub(super) fn adopt_first_store(&mut self, node: &NodeId) {
        if self.store.is_none() {
            self.store = self.reached_by(node);
        }
    }

    pub(super) fn report_store(
        &mut self,
        reporter: &Incarnation,
        store: &StoreReachability,
    ) -> Result<EventDraft, Rejection> {
        let node = &reporter.node;
        let record = self.nodes.get_mut(node).filter(|record| record.generation == reporter.generation);
        record.ok_or_else(|| Rejection::UnknownNode(node.clone()))?.store = Some(store.clone());
        self.adopt_first_store(node);
        let text = match store {
            Ok(KnownStore { id, place }) => format!("{node} connected to store {id} at {place}"),
            Err(problem) => format!("{node}: {problem}"),
        };
        Ok(EventDraft::new("store-connected", text).on(node))
    }

    pub(super) fn adopt_store(&mut self, id: &str) -> Result<EventDraft, Rejection> {
        let mut reached = self.nodes.keys().filter_map(|node| self.reached_by(node));
        let store = reached.find(|store| store.id == id).ok_or_else(|| Rejection::UnknownStore(id.to_owned()))?;
        let text = format!("switched the cluster to store {id} at {}", store.place);
        self.store = Some(store);
        Ok(EventDraft::new("store-adopted", text))
    }

    fn reached_by(&self, node: &NodeId) -> Option<KnownStore> {
        let KnownStore { id, place } = self.nodes.get(node).filter(|record| !record.left)?.store.clone()?.ok()?;
        // Include the node name, because the same path can refer to different files on different machines.
        Some(KnownStore { id, place: format!("{place} (from {node})") })
    }
}
