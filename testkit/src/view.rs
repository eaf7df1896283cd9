//! Reads a node's view of the cluster, for [`TestCluster::wait_until`](crate::TestCluster::wait_until).

use std::fmt::Write as _;

use crate::admin::{Cluster, ClusterModule};

/// Returns a module of a view.
///
/// # Errors
/// When the view has no such module.
pub fn module<'a>(view: &'a Cluster, name: &str) -> Result<&'a ClusterModule, String> {
    view.module(name).ok_or_else(|| format!("there is no module {name}"))
}

/// Returns the nodes that serve a module, if there are `count` of them and no move is under way.
///
/// # Errors
/// The module's actual state.
pub fn serves(view: &Cluster, name: &str, count: usize) -> Result<Vec<String>, String> {
    let module = module(view, name)?;
    let serving = module.hosts.iter().filter(|host| host.state == "serving");
    let serving: Vec<String> = serving.map(|host| host.node.clone()).collect();
    match matches!(&*module.state, "serving" | "impaired") && serving.len() == count && module.hosts.len() == count {
        true => Ok(serving),
        false => Err(format!("{name} is {} on {:?}", module.state, module.hosts)),
    }
}

/// Returns the node that serves an exclusive module, and the epoch.
///
/// # Errors
/// The module's actual state.
pub fn settled(view: &Cluster, name: &str) -> Result<(String, u64), String> {
    let module = module(view, name)?;
    match module.hosts.as_slice() {
        [host] if matches!(&*module.state, "serving" | "impaired") => Ok((host.node.clone(), module.epoch)),
        hosts => Err(format!("{name} is {} on {hosts:?}", module.state)),
    }
}

/// Formats a view for the message of a wait that failed.
pub(crate) fn shown(view: &Cluster) -> String {
    let mut text = format!(
        "seen by {}: leader {:?}, index {}, placement {}, voters {:?}\n",
        view.seen_by,
        view.leader,
        view.index,
        view.placement,
        view.voters.iter().map(|voter| (voter.node.as_str(), voter.state.as_str())).collect::<Vec<_>>()
    );
    for node in &view.nodes {
        let _ = writeln!(text, "  {} ({}): {} {}", node.name, node.generation, node.state, node.modules.join(" "));
    }
    for module in &view.modules {
        let hosts: Vec<String> = module.hosts.iter().map(|host| format!("{}={}", host.node, host.state)).collect();
        let ClusterModule { name, state, epoch, moving_to, problems, .. } = module;
        let _ = writeln!(text, "  {name}: {state} {epoch} [{}] -> {moving_to:?} {problems:?}", hosts.join(" "));
    }
    text
}
