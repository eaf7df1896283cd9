//! Looks up the modules that the nodes' programs declare, and lets nodes with equal programs share one copy.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use outpost_proto::id::{ModuleName, NodeId};
use serde::{Deserialize, Serialize};

use super::{Command, Declarations, ModuleDeclaration, Node, Proposal, State};
use crate::spec::{Kind, StateClass};

/// A state in which each program is written once. A plain state grows with nodes times modules.
#[derive(Debug, Serialize, Deserialize)]
pub struct PackedState {
    state: State,
    /// For each node whose modules are left out, a node that has the same ones.
    same_as: BTreeMap<NodeId, NodeId>,
}

impl From<State> for PackedState {
    fn from(mut state: State) -> Self {
        state.share_programs();
        let mut first = BTreeMap::new();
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
    /// Returns the state; `None` if it lacks a node that it refers to.
    pub fn unpack(mut self) -> Option<State> {
        for (name, other) in &self.same_as {
            self.state.nodes.get_mut(name)?.modules = Arc::clone(&self.state.nodes.get(other)?.modules);
        }
        Some(self.state)
    }
}

impl State {
    /// Returns the declaration of a module, or of a shard's module, as in [`State::declared`].
    pub fn declaration(&self, module: &ModuleName) -> Option<&ModuleDeclaration> {
        let nodes = self.nodes.values().filter(|node| !node.left);
        let all = nodes.filter_map(|node| Some((node.generation, node.modules.get(module.module())?)));
        all.max_by_key(|(generation, declared)| (declared.kind != Kind::External, *generation))
            .map(|(_, declared)| declared)
    }

    /// Returns the state class of a module or a shard.
    pub fn class(&self, module: &ModuleName) -> StateClass {
        self.declaration(module).map(|declared| declared.state).unwrap_or_default()
    }

    /// Returns the modules as the nodes declare them. Where versions of the program differ, the node with the newest
    /// generation counts. But a module stays on nodes for as long as any node has its code.
    pub fn declared(&self) -> BTreeMap<&ModuleName, &ModuleDeclaration> {
        let mut nodes: Vec<&Node> = self.nodes.values().filter(|node| !node.left).collect();
        nodes.sort_by_key(|node| node.generation);
        nodes.dedup_by(|a, b| Arc::ptr_eq(&a.modules, &b.modules));
        let all = nodes.iter().flat_map(|node| &*node.modules);
        let without_code = all.clone().filter(|(_, declared)| declared.kind == Kind::External);
        without_code.chain(all.filter(|(_, declared)| declared.kind != Kind::External)).collect()
    }

    /// Returns the programs of the nodes that have not left. A shared program comes once.
    pub fn programs(&self) -> impl Iterator<Item = &Declarations> {
        let mut seen = BTreeSet::new();
        let all = self.nodes.values().filter(|node| !node.left).map(|node| &node.modules);
        all.filter(move |program| seen.insert(Arc::as_ptr(program)))
    }

    /// Returns a registration without its modules, and a node that has the same modules. Returns `None` for a new program,
    /// and for any other proposal.
    pub fn abridge(&self, proposal: &Proposal) -> Option<(Proposal, NodeId)> {
        let mut abridged = matches!(proposal.command, Command::Register(_)).then(|| proposal.clone())?;
        let program = std::mem::take(program_of(&mut abridged)?);
        let (same, _) = self.nodes.iter().find(|(_, node)| node.modules == program)?;
        Some((abridged, same.clone()))
    }

    /// Undoes [`State::abridge`]. Returns `None` if the state lacks the node, or if the proposal is no registration.
    pub fn complete(&self, mut proposal: Proposal, same_as: &str) -> Option<Proposal> {
        let (_, same) = self.nodes.iter().find(|(name, _)| name.as_str() == same_as)?;
        *program_of(&mut proposal)? = Arc::clone(&same.modules);
        Some(proposal)
    }

    /// Lets nodes with equal programs share one map.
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

fn program_of(proposal: &mut Proposal) -> Option<&mut Declarations> {
    match &mut proposal.command {
        Command::Register(registration) => Some(&mut registration.record.modules),
        _ => None,
    }
}
