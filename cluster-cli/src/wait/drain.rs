//! Determines what is left on a node that is being drained. Pure.

use outpost_proto::admin::v1::{Cluster, ClusterModule};

use super::Progress;
use crate::{status::printable, text::count};

pub(super) fn on_cluster(cluster: &Cluster, node: &str) -> Progress {
    let Some(known) = cluster.nodes.iter().find(|it| it.name == node) else { return Progress::Done };
    if !known.drained {
        return Progress::Failed("it is not drained any more: somebody has uncordoned it".to_owned());
    }
    let rest = rest(cluster, node);
    match rest.is_done() {
        true => Progress::Done,
        false => Progress::Going(rest.in_short()),
    }
}

/// The modules and the vote that are left on a node.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Remainder {
    /// The modules that have not left the node yet.
    pub(crate) leaving: Vec<RemainingModule>,
    /// The state of the node's vote, if the drain waits for another voter.
    pub(crate) vote: Option<String>,
    /// Whether the node keeps its vote: no other node can become a voter, and the other voters are a majority without
    /// this node.
    pub(crate) votes_on: bool,
}

/// A module that is left on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RemainingModule {
    pub(crate) module: String,
    /// The module's state on the node.
    pub(crate) standing: String,
    /// The reason why the module has not left.
    pub(crate) why: String,
}

impl Remainder {
    /// Returns whether the drain is complete.
    pub(crate) fn is_done(&self) -> bool {
        self.leaving.is_empty() && self.vote.is_none()
    }

    /// Formats the rest on one line: `still there: cart (copying to node-2), its vote`.
    fn in_short(&self) -> String {
        let modules = self.leaving.iter().map(|left| format!("{} ({})", left.module, left.standing));
        let parts: Vec<String> = modules.chain(self.vote.as_ref().map(|_| "its vote".to_owned())).collect();
        printable(&format!("still there: {}", parts.join(", ")))
    }

    /// Formats the rest with reasons, one line for each module.
    pub(crate) fn in_full(&self, node: &str) -> String {
        let modules = self.leaving.iter().map(|left| match left.why.as_str() {
            "" => format!("{} ({})", left.module, left.standing),
            why => format!("{} ({}): {why}", left.module, left.standing),
        });
        let lines: Vec<String> = modules.chain(self.vote.iter().map(|vote| format!("its vote: {vote}"))).collect();
        printable(&format!("on {node} there is still\n  {}", lines.join("\n  ")))
    }
}

pub(crate) fn rest(cluster: &Cluster, node: &str) -> Remainder {
    let votes_on = votes_on(cluster, node);
    let vote = if votes_on { None } else { vote(cluster, node) };
    let mut rest = Remainder { vote, votes_on, ..Remainder::default() };
    let known = cluster.nodes.iter().find(|it| it.name == node);
    for module in &cluster.modules {
        let Some(standing) = standing(module, node, known.is_some_and(|it| it.modules.contains(&module.name))) else {
            continue;
        };
        let errors = module.hosts.iter().filter(|host| !host.error.is_empty());
        let errors = errors.map(|host| format!("{}: {}", host.node, host.error));
        let why: Vec<String> = module.problems.iter().cloned().chain(errors).collect();
        rest.leaving.push(RemainingModule { module: module.name.clone(), standing, why: why.join("; ") });
    }
    rest
}

/// Returns the state of a module on a node, or `None` if the module is not there.
fn standing(module: &ClusterModule, node: &str, has_instance: bool) -> Option<String> {
    let host = module.hosts.iter().find(|host| host.node == node);
    match (&module.active_move, host) {
        (Some(movement), _) if movement.from == node => Some(format!("{} to {}", movement.phase, movement.to)),
        (Some(movement), _) if movement.to == node => Some(format!("{} from {}", movement.phase, movement.from)),
        (_, Some(_)) if !module.shards.is_empty() => Some(count(module.shards_on(node).count(), "shard")),
        (_, Some(host)) => Some(host.state.clone()),
        _ => has_instance.then(|| "ending".to_owned()),
    }
}

fn votes_on(cluster: &Cluster, node: &str) -> bool {
    let votes = |name: &str| cluster.voters.iter().any(|voter| voter.node == name);
    let able = cluster.nodes.iter().filter(|it| it.name != node && it.state == "ready" && it.persistent && !it.drained);
    let (others, spares): (Vec<_>, Vec<_>) = able.partition(|it| votes(&it.name));
    votes(node) && cluster.leader != node && spares.is_empty() && others.len() > cluster.voters.len() / 2
}

fn vote(cluster: &Cluster, node: &str) -> Option<String> {
    let voter = cluster.voters.iter().find(|voter| voter.node == node)?;
    let able = cluster.nodes.iter().filter(|it| it.name != node && it.state == "ready" && it.persistent && !it.drained);
    Some(match (cluster.leader.is_empty(), cluster.voters.len(), able.count()) {
        (true, ..) => "nobody leads the placement log now, so that no vote can be taken from anybody".to_owned(),
        (_, _, 0) => "no other node that is ready and not drained has a data_dir, and others never vote".to_owned(),
        (_, 1, _) => format!("it is the only voter ({})", voter.state),
        (_, voters, _) => format!("it is one of {voters} voters ({})", voter.state),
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
    fn drain_progress_names_remaining_modules_and_vote() {
        let movement = MoveStatus {
            from: "node-1".to_owned(),
            to: "node-2".to_owned(),
            phase: "copying".to_owned(),
            ..MoveStatus::default()
        };
        let cart = ClusterModule { active_move: Some(movement), ..module("cart", "ephemeral", "node-1") };
        let mut view = cluster(vec![cart, module("orders", "none", "node-2")]);
        view.voters = vec![Voter { node: "node-1".to_owned(), raft_id: 1, state: "follower".to_owned() }];
        let going = |text: &str| Progress::Going(text.to_owned());
        assert_eq!(on_cluster(&view, "node-1"), going("still there: cart (copying to node-2), its vote"));
        // Another node is the owner now. The old instance waits until that owner serves.
        view.modules[0].hosts[0].node = "node-2".to_owned();
        view.modules[0].active_move.as_mut().unwrap().phase = "activating".to_owned();
        view.voters.clear();
        assert_eq!(on_cluster(&view, "node-1"), going("still there: cart (activating to node-2)"));
        view.modules[0].active_move = None;
        view.nodes[0].modules = vec!["cart".to_owned()];
        assert_eq!(on_cluster(&view, "node-1"), going("still there: cart (ending)"));
        view.nodes[0].modules.clear();
        assert_eq!(on_cluster(&view, "node-1"), Progress::Done);
    }

    #[test]
    fn drain_ends_with_vote_if_no_other_node_can_take_it() {
        let mut view = cluster(Vec::new());
        view.nodes.push(ClusterNode { name: "node-3".to_owned(), ..view.nodes[1].clone() });
        let voter = |node: &str| Voter { node: node.to_owned(), ..Voter::default() };
        view.voters = ["node-1", "node-2", "node-3"].map(voter).into();
        assert_eq!(on_cluster(&view, "node-1"), Progress::Done);
        assert!(rest(&view, "node-1").votes_on);
        view.nodes.push(ClusterNode { name: "node-4".to_owned(), ..view.nodes[1].clone() });
        assert_eq!(on_cluster(&view, "node-1"), Progress::Going("still there: its vote".to_owned()));
    }

    #[test]
    fn drain_report_says_why_modules_and_vote_remain() {
        let mut view = cluster(vec![module("cart", "none", "node-1")]);
        view.modules[0].problems =
            vec!["it is on node-1, but it is draining".to_owned(), "node-2: cordoned".to_owned()];
        view.voters = vec![Voter { node: "node-1".to_owned(), raft_id: 1, state: "leader".to_owned() }];
        view.nodes[1].persistent = false;
        assert_eq!(
            rest(&view, "node-1").in_full("node-1"),
            "on node-1 there is still\n  cart (serving): it is on node-1, but it is draining; node-2: cordoned\n  its \
             vote: no other node that is ready and not drained has a data_dir, and others never vote"
        );
    }

    #[test]
    fn drain_wait_ends_when_node_is_uncordoned_or_forgotten() {
        let mut view = cluster(vec![module("cart", "none", "node-1")]);
        view.nodes[0].drained = false;
        assert!(matches!(on_cluster(&view, "node-1"), Progress::Failed(why) if why.contains("uncordoned")));
        view.nodes.clear();
        assert_eq!(on_cluster(&view, "node-1"), Progress::Done, "it was forgotten");
    }
}
