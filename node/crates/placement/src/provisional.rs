//! Lets a node serve before it can register, as when its database is read-only (INV-35).
//!
//! Such a node runs by a copy of the state in which it hosts the modules that belong on every node. Those need no lease,
//! and no other node sends it their calls, so the rest of the cluster doesn't have to agree.

use std::{collections::BTreeSet, sync::Arc};

use outpost_proto::id::{ModuleName, NodeId, Timestamp};

use crate::{Assignment, Hosting, HostingKind, Node, ReplicaCount, State};

/// The modules that a node hosts although the log doesn't say so yet.
#[derive(Debug)]
pub struct ProvisionalPlacement {
    node: NodeId,
    record: Node,
    modules: BTreeSet<ModuleName>,
}

impl ProvisionalPlacement {
    /// Creates the placement of a node that is going to register with `record`.
    pub fn new(node: NodeId, record: Node) -> Self {
        Self { modules: record.modules.keys().cloned().collect(), node, record }
    }

    /// Adds the node and its modules to `state`.
    ///
    /// A module is left to the log for good once that has placed it on the node, or rules it out.
    pub fn apply(&mut self, mut state: Arc<State>, now: Timestamp) -> Arc<State> {
        let Self { node, record, modules } = self;
        let registered = state.nodes.get(node).filter(|own| own.generation >= record.generation);
        let own = registered.unwrap_or(record);
        modules.retain(|module| {
            let is_pending = match state.assignments.get(module).map(|assignment| &assignment.hosting) {
                Some(Hosting::Replicated { hosts }) => registered.is_none() || !hosts.contains(node),
                Some(Hosting::Exclusive { .. } | Hosting::Pool { .. } | Hosting::External { .. }) => false,
                None => true,
            };
            is_pending && belongs_on(&state, module, node, own, now)
        });

        if registered.is_none() {
            Arc::make_mut(&mut state).nodes.insert(node.clone(), record.clone());
        }
        for module in modules.iter() {
            let assignments = &mut Arc::make_mut(&mut state).assignments;
            let assignment = assignments.entry(module.clone()).or_insert_with(Assignment::unplaced);
            if let Hosting::Replicated { hosts } = &mut assignment.hosting {
                hosts.insert(node.clone());
            }
        }
        state
    }
}

/// Returns `true` if the scheduler would place a module on a node whatever the other nodes host.
fn belongs_on(state: &State, module: &ModuleName, node: &NodeId, record: &Node, now: Timestamp) -> bool {
    let Some(declared) = record.modules.get(module) else { return false };
    let rules = state.spec().1.effective(module, declared, now);
    rules.kind == HostingKind::Replicated(ReplicaCount::Every)
        && rules.external.is_none()
        && rules.allow(module, node, &record.labels)
        && !(record.cordoned || record.draining || record.left)
}
