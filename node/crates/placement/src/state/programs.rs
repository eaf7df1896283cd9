//! Lookup and deduplication of the module declarations in each node's program.

use std::{collections::BTreeMap, sync::Arc};

use indexmap::{IndexMap, IndexSet};
use outpost_proto::id::{ModuleName, NodeId};
use serde::{Deserialize, Serialize};

use super::{Declarations, ModuleDeclaration, Node, State};
use crate::spec::{HostingKind, StateClass};

/// A compact form of [`State`] that serializes each distinct program only once.
///
/// Without this, the serialized size would be proportional to the number of nodes times the number of modules.
#[derive(Debug, Serialize, Deserialize)]
pub struct PackedState {
    state: State,
    /// For each node whose module list was omitted, the name of another node with an identical list.
    same_as: BTreeMap<NodeId, NodeId>,
}

impl From<State> for PackedState {
    fn from(mut state: State) -> Self {
        state.share_programs();
        let mut first = IndexMap::new();
        let mut same_as = BTreeMap::new();
        for (name, node) in &mut *state.nodes {
            let first = first.entry(Arc::as_ptr(&node.modules)).or_insert(name);
            if *first != name {
                same_as.insert(name.clone(), (*first).clone());
                node.modules = Declarations::default();
            }
        }
        Self { state, same_as }
    }
}

impl PackedState {
    /// Restores the full state, or returns `None` if the packed state refers to an unknown node.
    pub fn unpack(mut self) -> Option<State> {
        for (name, other) in &self.same_as {
            self.state.nodes.get_mut(name)?.modules = Arc::clone(&self.state.nodes.get(other)?.modules);
        }
        Some(self.state)
    }
}

impl State {
    /// Returns a module's declaration. A shard name resolves to its module, and version differences are handled as in
    /// [`State::declared`].
    pub fn declaration(&self, module: &ModuleName) -> Option<&ModuleDeclaration> {
        let nodes = self.nodes.values().filter(|node| !node.left);
        let all = nodes.filter_map(|node| Some((node.generation, node.modules.get(module.module())?)));
        all.max_by_key(|(generation, declared)| (declared.kind != HostingKind::External, *generation))
            .map(|(_, declared)| declared)
    }

    /// Returns the state class of a module or shard.
    pub fn class(&self, module: &ModuleName) -> StateClass {
        self.declaration(module).map(|declared| declared.state).unwrap_or_default()
    }

    /// Returns the declarations of all modules in the cluster.
    ///
    /// If nodes run different versions, the declaration from the node with the newest generation wins. However, a
    /// module is not considered external as long as any node still implements it.
    pub fn declared(&self) -> BTreeMap<&ModuleName, &ModuleDeclaration> {
        let mut nodes: Vec<&Node> = self.nodes.values().filter(|node| !node.left).collect();
        nodes.sort_by_key(|node| node.generation);
        nodes.dedup_by(|a, b| Arc::ptr_eq(&a.modules, &b.modules));
        let all = nodes.iter().flat_map(|node| &*node.modules);
        // Later entries overwrite earlier ones in the map, so put the external declarations first.
        let without_code = all.clone().filter(|(_, declared)| declared.kind == HostingKind::External);
        without_code.chain(all.filter(|(_, declared)| declared.kind != HostingKind::External)).collect()
    }

    /// Returns the distinct programs run by the cluster's current nodes.
    pub fn programs(&self) -> impl Iterator<Item = &Declarations> {
        let mut seen = IndexSet::new();
        let all = self.nodes.values().filter(|node| !node.left).map(|node| &node.modules);
        all.filter(move |program| seen.insert(Arc::as_ptr(program)))
    }

    /// Deduplicates module declarations so that nodes running the same program share one allocation.
    pub fn share_programs(&mut self) {
        let mut distinct: Vec<Declarations> = Vec::new();
        for node in self.nodes.values_mut() {
            match distinct.iter().find(|known| **known == node.modules) {
                Some(known) => node.modules = Arc::clone(known),
                None => distinct.push(Arc::clone(&node.modules)),
            }
        }
    }
}
