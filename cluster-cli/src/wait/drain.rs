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

/// The progress of a drain: which modules are still on the node, and whether it is still a voter.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct DrainStatus {
    /// Modules that have not yet left the node.
    pub(crate) leaving: Vec<RemainingModule>,
    /// Why the node is still a voter, if the drain is waiting for it to be replaced.
    pub(crate) vote: Option<String>,
    /// Whether the node will remain a voter after the drain. This is the case when no other node can replace it and the
    /// remaining voters form a majority on their own.
    pub(crate) remains_voter: bool,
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
        self.leaving.is_empty() && self.vote.is_none()
    }

    /// Formats a one-line summary, such as `remaining: cart (copying to node-2), voter role`.
    fn summary(&self) -> String {
        let modules = self.leaving.iter().map(|entry| format!("{} ({})", entry.module, entry.status));
        let parts: Vec<String> = modules.chain(self.vote.as_ref().map(|_| "voter role".to_owned())).collect();
        printable(&format!("remaining: {}", parts.join(", ")))
    }

    /// Formats a detailed report that lists each remaining module on its own line, with the reason.
    pub(crate) fn details(&self, node: &str) -> String {
        let modules = self.leaving.iter().map(|entry| match entry.reason.as_str() {
            "" => format!("{} ({})", entry.module, entry.status),
            reason => format!("{} ({}): {reason}", entry.module, entry.status),
        });
        let lines: Vec<String> = modules.chain(self.vote.iter().map(|vote| format!("voter role: {vote}"))).collect();
        printable(&format!("remaining on {node}:\n  {}", lines.join("\n  ")))
    }
}

pub(crate) fn remaining(cluster: &Cluster, node: &str) -> DrainStatus {
    let remains_voter = remains_voter(cluster, node);
    let vote = if remains_voter { None } else { vote(cluster, node) };
    let mut remaining = DrainStatus { vote, remains_voter, ..DrainStatus::default() };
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

fn remains_voter(cluster: &Cluster, node: &str) -> bool {
    let votes = |name: &str| cluster.voters.iter().any(|voter| voter.node == name);
    let eligible = cluster
        .nodes
        .iter()
        .filter(|it| it.name != node && it.state == "ready" && super::can_vote(cluster, it) && !it.drained);
    let (others, spares): (Vec<_>, Vec<_>) = eligible.partition(|it| votes(&it.name));
    votes(node) && cluster.leader != node && spares.is_empty() && others.len() > cluster.voters.len() / 2
}

fn vote(cluster: &Cluster, node: &str) -> Option<String> {
    let voter = cluster.voters.iter().find(|voter| voter.node == node)?;
    let eligible = cluster
        .nodes
        .iter()
        .filter(|it| it.name != node && it.state == "ready" && super::can_vote(cluster, it) && !it.drained);
    Some(match (cluster.leader.is_empty(), cluster.voters.len(), eligible.count()) {
        (true, ..) => "voters cannot be changed while the cluster has no leader".to_owned(),
        (_, _, 0) => "no replacement is available; a voter must be ready, not drained, and have a data_dir".to_owned(),
        (_, 1, _) => format!("the node is the only voter ({})", voter.state),
        (_, voters, _) => format!("the node is one of {voters} voters ({})", voter.state),
    })
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, ModuleHost, MoveStatus, Voter};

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
            persistent: true,
            drained,
            ..ClusterNode::default()
        };
        Cluster {
            leader: "node-2".to_owned(),
            nodes: vec![node("node-1", true), node("node-2", false)],
            modules,
            ..Cluster::default()
        }
    }

    #[test]
    fn drain_progress_lists_remaining_modules_and_voter_role() {
        let movement = MoveStatus {
            from: "node-1".to_owned(),
            to: "node-2".to_owned(),
            phase: "copying".to_owned(),
            ..MoveStatus::default()
        };
        let cart = ClusterModule { active_move: Some(movement), ..module("cart", "ephemeral", "node-1") };
        let mut view = cluster(vec![cart, module("orders", "none", "node-2")]);
        view.voters = vec![Voter { node: "node-1".to_owned(), raft_id: 1, state: "follower".to_owned() }];
        let pending = |text: &str| WaitProgress::Pending(text.to_owned());
        assert_eq!(on_cluster(&view, "node-1"), pending("remaining: cart (copying to node-2), voter role"));
        // Ownership has passed to node-2, but the old instance remains until the new owner is serving.
        view.modules[0].hosts[0].node = "node-2".to_owned();
        view.modules[0].active_move.as_mut().unwrap().phase = "activating".to_owned();
        view.voters.clear();
        assert_eq!(on_cluster(&view, "node-1"), pending("remaining: cart (activating on node-2)"));
        view.modules[0].active_move = None;
        view.nodes[0].modules = vec!["cart".to_owned()];
        assert_eq!(on_cluster(&view, "node-1"), pending("remaining: cart (stopping)"));
        view.nodes[0].modules.clear();
        assert_eq!(on_cluster(&view, "node-1"), WaitProgress::Done);
    }

    #[test]
    fn drained_node_remains_voter_if_it_has_no_replacement() {
        let mut view = cluster(Vec::new());
        view.nodes.push(ClusterNode { name: "node-3".to_owned(), ..view.nodes[1].clone() });
        let voter = |node: &str| Voter { node: node.to_owned(), ..Voter::default() };
        view.voters = ["node-1", "node-2", "node-3"].map(voter).into();
        assert_eq!(on_cluster(&view, "node-1"), WaitProgress::Done);
        assert!(remaining(&view, "node-1").remains_voter);
        view.nodes.push(ClusterNode { name: "node-4".to_owned(), ..view.nodes[1].clone() });
        assert_eq!(on_cluster(&view, "node-1"), WaitProgress::Pending("remaining: voter role".to_owned()));
    }

    #[test]
    fn drain_details_explain_why_modules_and_voter_role_remain() {
        let mut view = cluster(vec![module("cart", "none", "node-1")]);
        view.modules[0].problems = vec!["node-1: draining".to_owned(), "node-2: cordoned".to_owned()];
        view.voters = vec![Voter { node: "node-1".to_owned(), raft_id: 1, state: "leader".to_owned() }];
        view.nodes[1].persistent = false;
        assert_eq!(
            remaining(&view, "node-1").details("node-1"),
            "remaining on node-1:\n  cart (serving): node-1: draining; node-2: cordoned\n  voter role: no replacement \
             is available; a voter must be ready, not drained, and have a data_dir"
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
