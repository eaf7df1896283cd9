//! Helpers for inspecting a cluster view, intended for use with
//! [`TestCluster::wait_until`](crate::TestCluster::wait_until).

use std::fmt::Write as _;

use crate::admin::{Cluster, ClusterModule};

/// Looks up a module or shard by name.
///
/// # Errors
/// Returns an error if the view does not contain the module.
pub fn module<'a>(view: &'a Cluster, name: &str) -> Result<&'a ClusterModule, String> {
    view.module(name).ok_or_else(|| format!("module `{name}` not found"))
}

/// Returns the nodes serving a module, provided that there are exactly `count` of them and no move is in progress.
///
/// # Errors
/// Returns a description of the module's current state if the condition is not met.
pub fn serving_hosts(view: &Cluster, name: &str, count: usize) -> Result<Vec<String>, String> {
    let module = module(view, name)?;
    let serving = module.hosts.iter().filter(|host| host.state == "serving");
    let serving: Vec<String> = serving.map(|host| host.node.clone()).collect();
    match matches!(&*module.state, "serving" | "impaired") && serving.len() == count && module.hosts.len() == count {
        true => Ok(serving),
        false => Err(format!("`{name}` is {} on {:?}", module.state, module.hosts)),
    }
}

/// Returns the node that is serving an exclusive module, along with the module's epoch.
///
/// # Errors
/// Returns a description of the module's current state if it is not being served by exactly one node.
pub fn exclusive_host(view: &Cluster, name: &str) -> Result<(String, u64), String> {
    let module = module(view, name)?;
    match module.hosts.as_slice() {
        [host] if matches!(&*module.state, "serving" | "impaired") => Ok((host.node.clone(), module.epoch)),
        hosts => Err(format!("`{name}` is {} on {hosts:?}", module.state)),
    }
}

/// Formats a view for inclusion in a timeout's panic message.
pub(crate) fn format_view(view: &Cluster) -> String {
    let Cluster { seen_by, leader, index, placement, problems, .. } = view;
    let mut text = format!("seen by {seen_by}: leader {leader:?}, index {index}, placement {placement} {problems:?}\n");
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
