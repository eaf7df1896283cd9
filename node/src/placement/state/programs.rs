//! Looks up the modules that the nodes' programs declare.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use outpost_proto::id::ModuleName;

use super::{Declarations, Declared, Node, State, StateClass};

impl State {
    /// Returns the declaration of a module, or of a shard's module, as in [`State::declared`].
    pub(crate) fn declaration(&self, module: &ModuleName) -> Option<&Declared> {
        let nodes = self.nodes.values().filter(|node| !node.left);
        let all = nodes.filter_map(|node| Some((node.generation, node.modules.get(module.module())?)));
        all.max_by_key(|(generation, _)| *generation).map(|(_, declared)| declared)
    }

    /// Returns the state class of a module or a shard.
    pub(crate) fn class(&self, module: &ModuleName) -> StateClass {
        self.declaration(module).map(|declared| declared.state).unwrap_or_default()
    }

    /// Returns the modules as the nodes declare them. Where versions of the program differ, the node with the newest
    /// generation counts.
    pub(crate) fn declared(&self) -> BTreeMap<&ModuleName, &Declared> {
        let mut nodes: Vec<&Node> = self.nodes.values().filter(|node| !node.left).collect();
        nodes.sort_by_key(|node| node.generation);
        nodes.dedup_by(|a, b| Arc::ptr_eq(&a.modules, &b.modules));
        nodes.iter().flat_map(|node| &*node.modules).collect()
    }

    /// Returns the programs of the nodes that have not left. A shared program comes once.
    pub(crate) fn programs(&self) -> impl Iterator<Item = &Declarations> {
        let mut seen = BTreeSet::new();
        let all = self.nodes.values().filter(|node| !node.left).map(|node| &node.modules);
        all.filter(move |program| seen.insert(Arc::as_ptr(program)))
    }

    /// Lets nodes with equal programs share one map.
    pub(super) fn share_programs(&mut self) {
        let mut distinct: Vec<Declarations> = Vec::new();
        for node in self.nodes.values_mut() {
            match distinct.iter().find(|known| **known == node.modules) {
                Some(known) => node.modules = Arc::clone(known),
                None => distinct.push(Arc::clone(&node.modules)),
            }
        }
    }
}
