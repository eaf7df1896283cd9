//! Tracks the progress of a drain by determining what remains on the node.

use outpost_proto::admin::v1::{Cluster, ClusterModule};

use super::WaitProgress;
use crate::{status::printable, text::count};

pub(super) fn on_cluster(cluster: &Cluster, node: &str) -> WaitProgress {
    // A node that has been removed from the cluster has nothing left to drain.
    let Some(known) = cluster.nodes.iter().find(|it| it.name == node) else { return WaitProgress::Done };
    if !known.drained {
        return WaitProgress::Failed("the node was uncordoned before the drain completed".to_owned());
    }
    let remaining = remaining(cluster, node);
    match remaining.is_done() {
        true => WaitProgress::Done,
        false => WaitProgress::Pending(remaining.summary()),
    }
}

/// The progress of a drain: which modules are still on the node.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct DrainStatus {
    /// Modules that have not yet left the node.
    pub(crate) leaving: Vec<RemainingModule>,
}

/// A module that has not yet left a draining node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RemainingModule {
    pub(crate) module: String,
    /// Status of the module on the draining node.
    pub(crate) status: String,
    /// Problems that prevent the module from leaving, or an empty string if none are known.
    pub(crate) reason: String,
}

impl DrainStatus {
    /// Returns `true` if the drain is complete.
    pub(crate) fn is_done(&self) -> bool {
        self.leaving.is_empty()
    }

    /// Formats a one-line summary, such as `remaining: cart (copying to node-2)`.
    fn summary(&self) -> String {
        let modules = self.leaving.iter().map(|entry| format!("{} ({})", entry.module, entry.status));
        let parts: Vec<String> = modules.collect();
        printable(&format!("remaining: {}", parts.join(", ")))
    }

    /// Formats a detailed report that lists each remaining module on its own line, with the reason.
    pub(crate) fn details(&self, node: &str) -> String {
        let modules = self.leaving.iter().map(|entry| match entry.reason.as_str() {
            "" => format!("{} ({})", entry.module, entry.status),
            reason => format!("{} ({}): {reason}", entry.module, entry.status),
        });
        let lines: Vec<String> = modules.collect();
        printable(&format!("remaining on {node}:\n  {}", lines.join("\n  ")))
    }
}

pub(crate) fn remaining(cluster: &Cluster, node: &str) -> DrainStatus {
    let mut remaining = DrainStatus::default();
    let known = cluster.nodes.iter().find(|it| it.name == node);
    for module in &cluster.modules {
        let Some(status) = status(module, node, known.is_some_and(|it| it.modules.contains(&module.name))) else {
            continue;
        };
        let errors = module.hosts.iter().filter(|host| !host.error.is_empty());
        let errors = errors.map(|host| format!("{}: {}", host.node, host.error));
        let reason: Vec<String> = module.problems.iter().cloned().chain(errors).collect();
        remaining.leaving.push(RemainingModule { module: module.name.clone(), status, reason: reason.join("; ") });
    }
    remaining
}

/// Returns the status of a module on `node`, or `None` if the module has left the node.
fn status(module: &ClusterModule, node: &str, has_instance: bool) -> Option<String> {
    let host = module.hosts.iter().find(|host| host.node == node);
    match (&module.active_move, host) {
        (Some(movement), _) if movement.from == node => match movement.phase.as_str() {
            "starting" | "activating" => Some(format!("{} on {}", movement.phase, movement.to)),
            "draining" | "sealed" => Some(format!("{}, moving to {}", movement.phase, movement.to)),
            _ => Some(format!("{} to {}", movement.phase, movement.to)),
        },
        (Some(movement), _) if movement.to == node => Some(format!("{} from {}", movement.phase, movement.from)),
        (_, Some(_)) if !module.shards.is_empty() => Some(count(module.shards_on(node).count(), "shard")),
        (_, Some(host)) => Some(host.state.clone()),
        // The module has been reassigned, but its old instance may still be shutting down.
        _ => has_instance.then(|| "stopping".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, ModuleHost, MoveStatus};

    use super::*;

    fn module(name: &str, class: &str, host: &str) -> ClusterModule {
        let host = ModuleHost { node: host.to_owned(), state: "serving".to_owned(), ..ModuleHost::default() };
        ClusterModule {
            name: name.to_owned(),
            state_class: class.to_owned(),
            hosts: vec![host],
            ..ClusterModule::default()
        }
    }

    fn cluster(modules: Vec<ClusterModule>) -> Cluster {
        let node = |name: &str, drained| ClusterNode {
            name: name.to_owned(),
            state: "ready".to_owned(),
            drained,
            ..ClusterNode::default()
        };
        Cluster { nodes: vec![node("node-1", true), node("node-2", false)], modules, ..Cluster::default() }
    }

    #[test]
    fn drain_progress_lists_remaining_modules() {
        let movement = MoveStatus {
            from: "node-1".to_owned(),
            to: "node-2".to_owned(),
            phase: "copying".to_owned(),
            ..MoveStatus::default()
        };
        let cart = ClusterModule { active_move: Some(movement), ..module("cart", "ephemeral", "node-1") };
        let mut view = cluster(vec![cart, module("orders", "none", "node-2")]);
        let pending = |text: &str| WaitProgress::Pending(text.to_owned());
        assert_eq!(on_cluster(&view, "node-1"), pending("remaining: cart (copying to node-2)"));
        // Ownership has passed to node-2, but the old instance remains until the new owner is serving.
        view.modules[0].hosts[0].node = "node-2".to_owned();
        view.modules[0].active_move.as_mut().unwrap().phase = "activating".to_owned();
        assert_eq!(on_cluster(&view, "node-1"), pending("remaining: cart (activating on node-2)"));
        view.modules[0].active_move = None;
        view.nodes[0].modules = vec!["cart".to_owned()];
        assert_eq!(on_cluster(&view, "node-1"), pending("remaining: cart (stopping)"));
        view.nodes[0].modules.clear();
        assert_eq!(on_cluster(&view, "node-1"), WaitProgress::Done);
    }

    #[test]
    fn drain_details_explain_why_modules_remain() {
        let mut view = cluster(vec![module("cart", "none", "node-1")]);
        view.modules[0].problems = vec!["node-1: draining".to_owned(), "node-2: cordoned".to_owned()];
        assert_eq!(
            remaining(&view, "node-1").details("node-1"),
            "remaining on node-1:\n  cart (serving): node-1: draining; node-2: cordoned"
        );
    }

    #[test]
    fn drain_wait_ends_when_node_is_uncordoned_or_removed() {
        let mut view = cluster(vec![module("cart", "none", "node-1")]);
        view.nodes[0].drained = false;
        assert!(matches!(on_cluster(&view, "node-1"), WaitProgress::Failed(reason) if reason.contains("uncordoned")));
        view.nodes.clear();
        assert_eq!(on_cluster(&view, "node-1"), WaitProgress::Done, "a removed node should count as drained");
    }
}
