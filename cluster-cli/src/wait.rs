//! Waiting for the cluster to reach the state requested by a change.
//!
//! ```text
//! Watch ─▶ Cluster ─▶ WaitSpec::on_cluster ─▶ WaitProgress    (no I/O)
//!            follow ◀──────┘  prints progress until Done, Failed, a timeout or Ctrl-C
//! ```

pub(crate) mod drain;
pub(crate) mod follow;
pub(crate) mod movement;

use outpost_proto::admin::v1::{Cluster, ClusterModule, MoveStatus};
use outpost_proto::external::TARGET;

use self::{drain::remaining, movement::phase};
use crate::{status::printable, text::count};

/// A condition to wait for, along with the messages used to report on it.
#[derive(Debug)]
pub(crate) struct WaitSpec {
    pub(crate) goal: WaitGoal,
    /// Placement log index of the change. Views from before this index are not checked against the goal.
    pub(crate) index: u64,
    /// Noun phrase that describes the operation in error messages, such as "the move of checkout to node-2".
    pub(crate) what: String,
    /// Progress line to print before the wait starts, if any.
    pub(crate) initial_message: Option<String>,
    /// Hint shown if the wait times out or is interrupted.
    pub(crate) progress_hint: String,
}

/// The cluster state that completes a wait.
#[derive(Debug)]
pub(crate) enum WaitGoal {
    /// The move has finished, successfully or not. Its outcome has to be read from the cluster log.
    Moved { module: String, to: String, id: u64 },
    /// All of the module's shards are on the node `to`.
    ShardsMoved { module: String, to: String },
    /// The module's traffic has been switched to or from an external service.
    Switched { module: String },
    /// The module and all of its shards are serving.
    Serving { module: String },
    /// All target modules are serving, and no module is moving.
    Settled {
        targets: Vec<PlacementTarget>,
        /// Whether the targets must be met exactly. This is `false` for a plan, which is only a prediction and can
        /// change as nodes join or leave.
        strict: bool,
    },
    /// The node is no longer listed in the cluster.
    Removed { node: String },
    /// All modules that can be moved have left the node.
    Drained { node: String },
}

/// The desired hosts for a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlacementTarget {
    pub(crate) module: String,
    pub(crate) hosts: DesiredHosts,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DesiredHosts {
    /// Accepts any set of nodes, once the scheduler has finished moving shards.
    Shards,
    /// Exactly these nodes, sorted by name.
    Nodes(Vec<String>),
    /// A specific number of nodes, or every node if the count is 0.
    Count(u32),
}

/// The result of checking a cluster view against a [`WaitGoal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WaitProgress {
    /// The view predates the change.
    Stale(String),
    /// The operation is in a named phase, described by `text`.
    Step {
        phase: String,
        text: String,
    },
    /// The goal has not been reached yet. Contains a description of the current state.
    Pending(String),
    /// No module is moving, but some targets are unmet. Either the moves have not started yet, or the scheduler has
    /// settled on a different placement.
    Idle(String),
    Done,
    Failed(String),
}

impl WaitSpec {
    pub(crate) fn on_cluster(&self, cluster: &Cluster) -> WaitProgress {
        if cluster.index < self.index {
            let node = if cluster.seen_by.is_empty() { "the node" } else { &cluster.seen_by };
            return WaitProgress::Stale(format!("{node} has not applied the change yet"));
        }
        match &self.goal {
            WaitGoal::Moved { module, to, id } => movement::on_cluster(cluster, module, to, *id),
            WaitGoal::ShardsMoved { module, to } => movement::shard_progress(cluster, module, to),
            WaitGoal::Switched { module } => cluster
                .module(module)
                .filter(|it| !it.moving_to.is_empty())
                .map(format_status)
                .map_or(WaitProgress::Done, WaitProgress::Pending),
            WaitGoal::Serving { module } => cluster
                .module(module)
                .filter(|it| !is_settled(it) || it.impaired_by.iter().any(|kind| kind == "fence"))
                .map(format_status)
                .map_or(WaitProgress::Done, WaitProgress::Pending),
            WaitGoal::Settled { targets, strict } => settled(cluster, targets, *strict),
            WaitGoal::Removed { node } => match cluster.nodes.iter().any(|it| it.name == *node) {
                true => WaitProgress::Pending(format!("{node} is still a cluster member")),
                false => WaitProgress::Done,
            },
            WaitGoal::Drained { node } => drain::on_cluster(cluster, node),
        }
    }

    /// Returns the status of the move being waited for, if it is still in progress.
    fn movement<'a>(&self, cluster: &'a Cluster) -> Option<&'a MoveStatus> {
        let WaitGoal::Moved { module, id, .. } = &self.goal else { return None };
        let module = cluster.module(module)?;
        module.active_move.as_ref().filter(|movement| movement.id == *id)
    }

    /// Returns a detailed status for the timeout error, or `None` if there is nothing to add to the last progress line.
    fn details(&self, cluster: &Cluster) -> Option<String> {
        match &self.goal {
            WaitGoal::Serving { module } => {
                cluster.module(module)?.runtime_problems.first().map(|problem| printable(problem))
            }
            WaitGoal::Drained { node } => Some(remaining(cluster, node).details(node)),
            WaitGoal::Moved { module, .. } => {
                let movement = self.movement(cluster).filter(|movement| !movement.waits_for.is_empty())?;
                let module = cluster.module(module)?;
                Some(printable(&format!("{}; waiting for {}", phase(movement, module), movement.waits_for)))
            }
            _ => None,
        }
    }
}

/// Returns the hint shown when a wait is cut short, which suggests running `command` to check on the change.
pub(crate) fn progress_hint(command: &str) -> String {
    format!("the operation continues in the background (run `{command}` to check its progress)")
}

fn settled(cluster: &Cluster, targets: &[PlacementTarget], strict: bool) -> WaitProgress {
    let is_target = |module: &ClusterModule| targets.iter().any(|target| target.module == module.name);
    // Unhealthy modules that are unrelated to this change are ignored, since they might never recover.
    let is_busy = |module: &&ClusterModule| !is_settled(module) && (is_target(module) || !module.moving_to.is_empty());
    let busy: Vec<String> = cluster.modules.iter().filter(is_busy).map(format_status).collect();
    if !busy.is_empty() {
        let all = count(cluster.modules.len(), "module");
        return WaitProgress::Pending(format!("{} of {all} not ready: {}", busy.len(), busy.join(", ")));
    }
    let unmet: Vec<String> = targets.iter().filter_map(|target| describe_mismatch(cluster, target)).collect();
    if unmet.is_empty() {
        WaitProgress::Done
    } else if strict {
        WaitProgress::Pending(format!("in progress: {}", unmet.join(", ")))
    } else {
        WaitProgress::Idle(unmet.join(", "))
    }
}

fn is_settled(module: &ClusterModule) -> bool {
    // An impaired module, such as one with a failing store, still counts as placed.
    matches!(&*module.state, "serving" | "impaired") && module.moving_to.is_empty()
}

/// Formats a module's status, such as `cart moving to node-2` or `orders unplaced (no node has zone = a)`.
fn format_status(module: &ClusterModule) -> String {
    let problem = module.problems.first().map(|problem| format!(" ({problem})")).unwrap_or_default();
    let to = if module.moving_to.is_empty() { String::new() } else { format!(" to {}", module.moving_to) };
    printable(&format!("{} {}{to}{problem}", module.name, module.state))
}

/// Describes how a module's placement differs from `target`, or returns `None` if it matches.
fn describe_mismatch(cluster: &Cluster, target: &PlacementTarget) -> Option<String> {
    let Some(module) = cluster.modules.iter().find(|module| module.name == target.module) else {
        return Some(format!("module `{}` not found", target.module));
    };
    let hosts = module.hosts.len();
    match &target.hosts {
        // A pool scales with demand, so its hosts cannot be expected to match the plan.
        DesiredHosts::Nodes(_) if module.kind == "pool" => None,
        DesiredHosts::Nodes(nodes) => {
            let mut names: Vec<&String> = module.hosts.iter().map(|host| &host.node).collect();
            names.sort();
            let only = if nodes.iter().all(|node| names.contains(&node)) { "only " } else { "" };
            let on_target = names.into_iter().eq(nodes) || *nodes == [&*module.address];
            (!on_target)
                .then(|| format!("{} is on {}, expected {only}{}", module.name, host_names(module), nodes.join(", ")))
        }
        DesiredHosts::Shards => module.problems.first().cloned(),
        DesiredHosts::Count(0) => (module.replicas != 0)
            .then(|| format!("{} is not yet set to run on every node (current hosts: {hosts})", module.name)),
        DesiredHosts::Count(desired) => (module.replicas != *desired || usize::try_from(*desired) != Ok(hosts))
            .then(|| format!("{} is on {}, expected {desired}", module.name, count(hosts, "node"))),
    }
}

/// Returns `true` if the module's traffic is being switched to or from an external service.
pub(crate) fn is_switching(module: &ClusterModule) -> bool {
    module.moving_to == TARGET && module.active_move.is_none() || module.kind == TARGET && !module.moving_to.is_empty()
}

/// Formats a module's hosts as a comma-separated list, or returns its address if the module is external.
pub(crate) fn host_names(module: &ClusterModule) -> String {
    if !module.address.is_empty() {
        return module.address.clone();
    }
    let names: Vec<&str> = module.hosts.iter().map(|host| host.node.as_str()).collect();
    if names.is_empty() { "no node".to_owned() } else { names.join(", ") }
}

/// Formats a module's problems and host errors as a suffix for an error message.
///
/// The result includes the leading colon, and is empty if there is nothing to report.
pub(crate) fn problem_suffix(module: &ClusterModule) -> String {
    let errors = module.hosts.iter().filter(|host| !host.error.is_empty());
    let errors = errors.map(|host| format!("{}: {}", host.node, host.error));
    let problems: Vec<String> = module.problems.iter().cloned().chain(errors).collect();
    if problems.is_empty() { String::new() } else { printable(&format!(": {}", problems.join("; "))) }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, ModuleHost};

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

    fn wait(index: u64, goal: WaitGoal) -> WaitSpec {
        WaitSpec {
            goal,
            index,
            what: "the change".to_owned(),
            initial_message: None,
            progress_hint: progress_hint("outpost status"),
        }
    }

    #[test]
    fn wait_completes_when_all_modules_are_serving_and_none_is_moving() {
        let wait = wait(10, WaitGoal::Settled { targets: Vec::new(), strict: false });
        let busy = vec![
            module("cart", "moving", 2, "node-2", &[("node-1", "serving")]),
            module("orders", "serving", 1, "", &[("node-1", "serving")]),
        ];
        assert_eq!(
            wait.on_cluster(&cluster(10, busy)),
            WaitProgress::Pending("1 of 2 modules not ready: cart moving to node-2".to_owned())
        );
        let done = vec![module("cart", "serving", 3, "", &[("node-2", "serving")])];
        assert_eq!(wait.on_cluster(&cluster(11, done)), WaitProgress::Done);
    }

    #[test]
    fn unrelated_degraded_module_does_not_block_wait() {
        let modules = vec![
            module("cart", "serving", 2, "", &[("node-2", "serving")]),
            module("orders", "degraded", 1, "", &[("node-1", "failed")]),
        ];
        let wait_for = |module: &str, node: &str| {
            let target =
                PlacementTarget { module: module.to_owned(), hosts: DesiredHosts::Nodes(vec![node.to_owned()]) };
            wait(10, WaitGoal::Settled { targets: vec![target], strict: true })
                .on_cluster(&cluster(10, modules.clone()))
        };
        assert_eq!(wait_for("cart", "node-2"), WaitProgress::Done);
        let pending = WaitProgress::Pending("1 of 2 modules not ready: orders degraded".to_owned());
        assert_eq!(wait_for("orders", "node-1"), pending);
    }

    #[test]
    fn pool_hosts_can_differ_from_plan() {
        let pool = ClusterModule { kind: "pool".to_owned(), ..module("cart", "serving", 2, "", &[("a", "serving")]) };
        let target = PlacementTarget { module: "cart".to_owned(), hosts: DesiredHosts::Nodes(Vec::new()) };
        let wait = wait(10, WaitGoal::Settled { targets: vec![target], strict: false });
        assert_eq!(wait.on_cluster(&cluster(10, vec![pool])), WaitProgress::Done);
    }

    #[test]
    fn only_strict_wait_requires_exact_hosts() {
        let target =
            PlacementTarget { module: "cart".to_owned(), hosts: DesiredHosts::Nodes(vec!["node-2".to_owned()]) };
        let here = cluster(10, vec![module("cart", "serving", 2, "", &[("node-1", "serving")])]);
        let goal = |strict| WaitGoal::Settled { targets: vec![target.clone()], strict };
        let unmet = "cart is on node-1, expected node-2".to_owned();
        assert_eq!(wait(10, goal(false)).on_cluster(&here), WaitProgress::Idle(unmet.clone()));
        assert_eq!(wait(10, goal(true)).on_cluster(&here), WaitProgress::Pending(format!("in progress: {unmet}")));

        let both = cluster(10, vec![module("cart", "serving", 2, "", &[("node-1", "serving"), ("node-2", "serving")])]);
        assert_eq!(describe_mismatch(&both, &target).unwrap(), "cart is on node-1, node-2, expected only node-2");
    }

    #[test]
    fn scaling_is_done_when_rule_and_hosts_match_the_count() {
        let counted = |count, replicas, hosts: &[(&str, &str)]| {
            let module = ClusterModule { replicas, ..module("cart", "serving", 2, "", hosts) };
            let target = PlacementTarget { module: "cart".to_owned(), hosts: DesiredHosts::Count(count) };
            wait(10, WaitGoal::Settled { targets: vec![target], strict: true }).on_cluster(&cluster(10, vec![module]))
        };
        let one = &[("a", "serving")][..];
        let two = &[("a", "serving"), ("b", "serving")][..];
        assert_eq!(counted(2, 2, two), WaitProgress::Done);
        assert_eq!(counted(0, 0, two), WaitProgress::Done);
        assert_eq!(counted(2, 2, one), WaitProgress::Pending("in progress: cart is on 1 node, expected 2".to_owned()));
        assert_eq!(counted(1, 2, one), WaitProgress::Pending("in progress: cart is on 1 node, expected 1".to_owned()));
    }

    #[test]
    fn removal_completes_when_node_is_no_longer_listed() {
        let wait = wait(5, WaitGoal::Removed { node: "node-4".to_owned() });
        let node = ClusterNode { name: "node-4".to_owned(), ..ClusterNode::default() };
        let known = Cluster { index: 5, nodes: vec![node], ..Cluster::default() };
        assert_eq!(wait.on_cluster(&known), WaitProgress::Pending("node-4 is still a cluster member".to_owned()));
        assert_eq!(wait.on_cluster(&cluster(5, Vec::new())), WaitProgress::Done);
    }
}
