//! Rejects program versions that would ignore the state in the store.

use outpost_proto::id::{ModuleName, NodeId};

use super::{ModuleDeclaration, Node, Rejection, State};
use crate::{
    assignment::StateLocation,
    overrides::{Override, RolloutCheck},
};

impl State {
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
}
