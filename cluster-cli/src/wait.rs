//! Decides whether a cluster has reached the state that a change asked for.
//!
//! ```text
//! Watch ─▶ Cluster ─▶ Wait::on_cluster ─▶ Progress        pure
//!            follow ◀──────┘  shows it, and ends at Done, Failed, a limit or Ctrl-C
//! ```

pub(crate) mod drain;
pub(crate) mod follow;
pub(crate) mod movement;

use outpost_proto::admin::v1::{Cluster, ClusterModule, MoveStatus};
use outpost_proto::external::TARGET;

use self::{drain::rest, movement::phase};
use crate::{status::printable, text::count};

/// A condition to wait for, after the entry `index` of the placement log.
#[derive(Debug)]
pub(crate) struct Wait {
    pub(crate) goal: Goal,
    pub(crate) index: u64,
    /// The description for people: "the move of checkout to node-2".
    pub(crate) what: String,
    /// The immediate result of the request, if it deserves a line of its own.
    pub(crate) opening: Option<String>,
    /// The advice for a user who stops waiting.
    pub(crate) goes_on: String,
}

#[derive(Debug)]
pub(crate) enum Goal {
    /// The move has ended, with whatever outcome. Only the events tell the outcome.
    Moved {
        module: String,
        to: String,
        id: u64,
    },
    /// All shards of the module are on this node.
    Gathered {
        module: String,
        to: String,
    },
    /// The calls of the module have left the program, or returned to it.
    Switched {
        module: String,
    },
    /// The module serves, with all of its shards.
    Serves {
        module: String,
    },
    /// Each target serves, and no module is moving.
    Settled {
        targets: Vec<WantedHosts>,
        /// Whether the targets must be met. A planned placement may still change when nodes join or leave.
        firm: bool,
    },
    Forgotten {
        node: String,
    },
    /// The node hosts no module that could leave it.
    Drained {
        node: String,
    },
    /// The cluster has this number of voters. 0 stands for the number that the cluster chooses.
    Voters {
        count: u32,
    },
}

/// The hosts that one module should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedHosts {
    pub(crate) module: String,
    pub(crate) hosts: Hosts,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hosts {
    /// Any nodes, once the cluster plans no more moves of the shards.
    Shards,
    /// The names of the nodes, sorted.
    Nodes(Vec<String>),
    /// The number of nodes. 0 stands for every node.
    Count(u32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The node's view is older than the change.
    Behind(String),
    /// The wait is in a named phase, which the text describes.
    Step {
        phase: String,
        text: String,
    },
    /// The goal is not reached yet. The text describes the current state.
    Going(String),
    /// No module is moving, but some targets are not met. Either the change has not begun, or these targets will not be
    /// met.
    Quiet(String),
    Done,
    Failed(String),
}

impl Wait {
    pub(crate) fn on_cluster(&self, cluster: &Cluster) -> Progress {
        if cluster.index < self.index {
            let node = if cluster.seen_by.is_empty() { "the node" } else { &cluster.seen_by };
            return Progress::Behind(format!("{node} has not heard of it yet"));
        }
        match &self.goal {
            Goal::Moved { module, to, id } => movement::on_cluster(cluster, module, to, *id),
            Goal::Gathered { module, to } => movement::gathered(cluster, module, to),
            Goal::Switched { module } => cluster
                .module(module)
                .filter(|it| !it.moving_to.is_empty())
                .map(standing)
                .map_or(Progress::Done, Progress::Going),
            Goal::Serves { module } => cluster
                .module(module)
                .filter(|it| !is_settled(it) || it.impaired_by.iter().any(|kind| kind == "fence"))
                .map(standing)
                .map_or(Progress::Done, Progress::Going),
            Goal::Settled { targets, firm } => settled(cluster, targets, *firm),
            Goal::Forgotten { node } => match cluster.nodes.iter().any(|it| it.name == *node) {
                true => Progress::Going(format!("{node} is still known")),
                false => Progress::Done,
            },
            Goal::Drained { node } => drain::on_cluster(cluster, node),
            Goal::Voters { count } => voters(cluster, *count),
        }
    }

    /// Returns the move that the wait is about, while it is under way.
    fn movement<'a>(&self, cluster: &'a Cluster) -> Option<&'a MoveStatus> {
        let Goal::Moved { module, id, .. } = &self.goal else { return None };
        let module = cluster.module(module)?;
        module.active_move.as_ref().filter(|movement| movement.id == *id)
    }

    /// Returns a detailed description for a wait that timed out, if there is more to say than the last state.
    fn in_full(&self, cluster: &Cluster) -> Option<String> {
        match &self.goal {
            Goal::Serves { module } => {
                cluster.module(module)?.runtime_problems.first().map(|trouble| printable(trouble))
            }
            Goal::Drained { node } => Some(rest(cluster, node).in_full(node)),
            Goal::Moved { module, .. } => {
                let movement = self.movement(cluster).filter(|movement| !movement.waits_for.is_empty())?;
                let epoch = cluster.module(module)?.epoch;
                Some(printable(&format!("{}; it waits for {}", phase(movement, epoch), movement.waits_for)))
            }
            _ => None,
        }
    }
}

/// Returns the advice for a user who stops waiting: the command that shows the state of the change.
pub(crate) fn goes_on(look: &str) -> String {
    format!("it goes on, and `{look}` tells how it stands")
}

fn settled(cluster: &Cluster, targets: &[WantedHosts], firm: bool) -> Progress {
    let is_target = |module: &ClusterModule| targets.iter().any(|target| target.module == module.name);
    // The trouble of another module is none of this change, and may never end.
    let is_busy = |module: &&ClusterModule| !is_settled(module) && (is_target(module) || !module.moving_to.is_empty());
    let busy: Vec<String> = cluster.modules.iter().filter(is_busy).map(standing).collect();
    if !busy.is_empty() {
        let all = count(cluster.modules.len(), "module");
        return Progress::Going(format!("{} of {all} not there yet: {}", busy.len(), busy.join(", ")));
    }
    let missed: Vec<String> = targets.iter().filter_map(|target| miss(cluster, target)).collect();
    match missed.is_empty() {
        true => Progress::Done,
        false if firm => Progress::Going(missed.join(", ")),
        false => Progress::Quiet(missed.join(", ")),
    }
}

fn is_settled(module: &ClusterModule) -> bool {
    // A problem of a store says nothing about where the module is.
    matches!(&*module.state, "serving" | "impaired") && module.moving_to.is_empty()
}

/// Formats a module's state: `cart moving to node-2`, `orders unplaced (no node has zone = a)`.
fn standing(module: &ClusterModule) -> String {
    let problem = module.problems.first().map(|problem| format!(" ({problem})")).unwrap_or_default();
    let to = if module.moving_to.is_empty() { String::new() } else { format!(" to {}", module.moving_to) };
    printable(&format!("{} {}{to}{problem}", module.name, module.state))
}

/// Explains how a module misses its target. Returns `None` if the target is met.
fn miss(cluster: &Cluster, target: &WantedHosts) -> Option<String> {
    let Some(module) = cluster.modules.iter().find(|module| module.name == target.module) else {
        return Some(format!("{} is not in the cluster", target.module));
    };
    let hosts = module.hosts.len();
    match &target.hosts {
        // The hosts of a pool come and go with its calls.
        Hosts::Nodes(_) if module.kind == "pool" => None,
        Hosts::Nodes(nodes) => {
            let mut names: Vec<&String> = module.hosts.iter().map(|host| &host.node).collect();
            names.sort();
            let only = if nodes.iter().all(|node| names.contains(&node)) { "only " } else { "" };
            let there = names.into_iter().eq(nodes) || *nodes == [&*module.address];
            (!there).then(|| format!("{} is on {}, not {only}on {}", module.name, host_names(module), nodes.join(", ")))
        }
        Hosts::Shards => module.problems.first().cloned(),
        Hosts::Count(0) => (module.replicas != 0).then(|| format!("{} is on {hosts} of all nodes", module.name)),
        Hosts::Count(wanted) => (module.replicas != *wanted || usize::try_from(*wanted) != Ok(hosts))
            .then(|| format!("{} is on {hosts} of {wanted} nodes", module.name)),
    }
}

fn voters(cluster: &Cluster, count: u32) -> Progress {
    let voting = cluster.voters.len();
    if cluster.desired_voters != count {
        return Progress::Going("not set yet".to_owned());
    }
    if count == 0 || usize::try_from(count) == Ok(voting) {
        return Progress::Done;
    }
    let able = cluster.nodes.iter().filter(|node| node.state == "ready" && node.persistent).count();
    match usize::try_from(count) {
        Ok(count) if able < count => Progress::Failed(format!(
            "{voting} of {count} vote: only {able} of the nodes that are ready have a data_dir, and others never vote; \
             more follow when there are more"
        )),
        _ => Progress::Going(format!("{voting} of {count} vote")),
    }
}

/// Returns whether the calls of a module are about to leave the program, or to return.
pub(crate) fn is_switching(module: &ClusterModule) -> bool {
    module.moving_to == TARGET && module.active_move.is_none() || module.kind == TARGET && !module.moving_to.is_empty()
}

/// Lists the hosts of a module: `node-1, node-2`.
pub(crate) fn host_names(module: &ClusterModule) -> String {
    if !module.address.is_empty() {
        return module.address.clone();
    }
    let names: Vec<&str> = module.hosts.iter().map(|host| host.node.as_str()).collect();
    if names.is_empty() { "no node".to_owned() } else { names.join(", ") }
}

/// Formats the problems of a module: `: no database; node-2: it has failed`.
pub(crate) fn faults(module: &ClusterModule) -> String {
    let errors = module.hosts.iter().filter(|host| !host.error.is_empty());
    let errors = errors.map(|host| format!("{}: {}", host.node, host.error));
    let faults: Vec<String> = module.problems.iter().cloned().chain(errors).collect();
    if faults.is_empty() { String::new() } else { printable(&format!(": {}", faults.join("; "))) }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, ModuleHost, Voter};

    use super::*;

    fn module(name: &str, state: &str, epoch: u64, moving_to: &str, hosts: &[(&str, &str)]) -> ClusterModule {
        let host = |(node, state): &(&str, &str)| ModuleHost {
            node: (*node).to_owned(),
            state: (*state).to_owned(),
            ..ModuleHost::default()
        };
        ClusterModule {
            name: name.to_owned(),
            state: state.to_owned(),
            epoch,
            moving_to: moving_to.to_owned(),
            hosts: hosts.iter().map(host).collect(),
            ..ClusterModule::default()
        }
    }

    fn cluster(index: u64, modules: Vec<ClusterModule>) -> Cluster {
        Cluster { index, modules, seen_by: "node-1".to_owned(), ..Cluster::default() }
    }

    fn wait(index: u64, goal: Goal) -> Wait {
        Wait { goal, index, what: "the change".to_owned(), opening: None, goes_on: goes_on("outpost status") }
    }

    #[test]
    fn wait_ends_when_all_modules_serve_and_none_moves() {
        let wait = wait(10, Goal::Settled { targets: Vec::new(), firm: false });
        let busy = vec![
            module("cart", "moving", 2, "node-2", &[("node-1", "serving")]),
            module("orders", "serving", 1, "", &[("node-1", "serving")]),
        ];
        assert_eq!(
            wait.on_cluster(&cluster(10, busy)),
            Progress::Going("1 of 2 modules not there yet: cart moving to node-2".to_owned())
        );
        let done = vec![module("cart", "serving", 3, "", &[("node-2", "serving")])];
        assert_eq!(wait.on_cluster(&cluster(11, done)), Progress::Done);
    }

    #[test]
    fn trouble_of_another_module_does_not_hold_a_wait_up() {
        let modules = vec![
            module("cart", "serving", 2, "", &[("node-2", "serving")]),
            module("orders", "degraded", 1, "", &[("node-1", "failed")]),
        ];
        let wait_for = |module: &str, node: &str| {
            let target = WantedHosts { module: module.to_owned(), hosts: Hosts::Nodes(vec![node.to_owned()]) };
            wait(10, Goal::Settled { targets: vec![target], firm: true }).on_cluster(&cluster(10, modules.clone()))
        };
        assert_eq!(wait_for("cart", "node-2"), Progress::Done);
        let going = Progress::Going("1 of 2 modules not there yet: orders degraded".to_owned());
        assert_eq!(wait_for("orders", "node-1"), going);
    }

    #[test]
    fn pool_may_have_other_hosts_than_planned() {
        let pool = ClusterModule { kind: "pool".to_owned(), ..module("cart", "serving", 2, "", &[("a", "serving")]) };
        let target = WantedHosts { module: "cart".to_owned(), hosts: Hosts::Nodes(Vec::new()) };
        let wait = wait(10, Goal::Settled { targets: vec![target], firm: false });
        assert_eq!(wait.on_cluster(&cluster(10, vec![pool])), Progress::Done);
    }

    #[test]
    fn planned_host_may_differ_but_requested_host_may_not() {
        let target = WantedHosts { module: "cart".to_owned(), hosts: Hosts::Nodes(vec!["node-2".to_owned()]) };
        let here = cluster(10, vec![module("cart", "serving", 2, "", &[("node-1", "serving")])]);
        let goal = |firm| Goal::Settled { targets: vec![target.clone()], firm };
        let missed = "cart is on node-1, not on node-2".to_owned();
        assert_eq!(wait(10, goal(false)).on_cluster(&here), Progress::Quiet(missed.clone()));
        assert_eq!(wait(10, goal(true)).on_cluster(&here), Progress::Going(missed));

        let both = cluster(10, vec![module("cart", "serving", 2, "", &[("node-1", "serving"), ("node-2", "serving")])]);
        assert_eq!(miss(&both, &target).unwrap(), "cart is on node-1, node-2, not only on node-2");
    }

    #[test]
    fn scaling_is_done_when_rule_and_hosts_match_the_count() {
        let counted = |count, replicas, hosts: &[(&str, &str)]| {
            let module = ClusterModule { replicas, ..module("cart", "serving", 2, "", hosts) };
            let target = WantedHosts { module: "cart".to_owned(), hosts: Hosts::Count(count) };
            wait(10, Goal::Settled { targets: vec![target], firm: true }).on_cluster(&cluster(10, vec![module]))
        };
        let one = &[("a", "serving")][..];
        let two = &[("a", "serving"), ("b", "serving")][..];
        assert_eq!(counted(2, 2, two), Progress::Done);
        assert_eq!(counted(0, 0, two), Progress::Done);
        assert_eq!(counted(2, 2, one), Progress::Going("cart is on 1 of 2 nodes".to_owned()));
        assert_eq!(counted(1, 2, one), Progress::Going("cart is on 1 of 1 nodes".to_owned()));
    }

    #[test]
    fn wait_fails_when_too_few_nodes_can_vote() {
        let node = |persistent| ClusterNode { state: "ready".to_owned(), persistent, ..ClusterNode::default() };
        let mut cluster = Cluster {
            index: 10,
            voters: vec![Voter::default()],
            nodes: vec![node(true), node(true), node(false)],
            ..Cluster::default()
        };
        let wait = wait(0, Goal::Voters { count: 3 });
        assert_eq!(wait.on_cluster(&cluster), Progress::Going("not set yet".to_owned()));
        cluster.desired_voters = 3;
        assert!(matches!(wait.on_cluster(&cluster), Progress::Failed(text) if text.contains("only 2 of the nodes")));
        cluster.nodes[2].persistent = true;
        assert_eq!(wait.on_cluster(&cluster), Progress::Going("1 of 3 vote".to_owned()));
        cluster.voters = vec![Voter::default(); 3];
        assert_eq!(wait.on_cluster(&cluster), Progress::Done);
    }

    #[test]
    fn forget_is_done_when_cluster_no_longer_lists_node() {
        let wait = wait(5, Goal::Forgotten { node: "node-4".to_owned() });
        let node = ClusterNode { name: "node-4".to_owned(), ..ClusterNode::default() };
        let known = Cluster { index: 5, nodes: vec![node], ..Cluster::default() };
        assert_eq!(wait.on_cluster(&known), Progress::Going("node-4 is still known".to_owned()));
        assert_eq!(wait.on_cluster(&cluster(5, Vec::new())), Progress::Done);
    }
}
