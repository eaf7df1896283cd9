//! The `module hosts` command, which lists the nodes that host a module.

use std::io::{self, IsTerminal as _};

use outpost_proto::{
    admin::v1::{Cluster, ClusterModule},
    shard::abbreviate,
};
use serde_json::json;

use super::modules::{epoch, kind, pin, state};
use crate::{
    admin::Admin,
    args::{common::DataOutput, module::HostsArgs},
    error::CliError,
    names,
    output::Output,
    text::{dash, table},
};

pub(crate) async fn run(args: &HostsArgs, out: &mut Output) -> Result<(), CliError> {
    let cluster = Admin::connect(&args.node).await?.cluster().await?;
    let module = names::module(&cluster, &args.module)?;
    let module = match &args.key {
        // The argument may name a shard, but a key has to be looked up in the whole module.
        Some(key) => names::module(&cluster, module.name.split('/').next().unwrap_or_default())?.shard_of(key),
        None => module,
    };
    if args.output == DataOutput::Json {
        let hosts = module.hosts.iter().map(|host| {
            let mut value = json!(host);
            match module.kind.as_str() {
                "sharded" => value["shards"] = module.shards_on(&host.node).collect(),
                "shard" => value["shards"] = json!([module.name]),
                _ => {}
            }
            value
        });
        return out.print_json(&hosts.collect()).await;
    }
    // When stdout is not a terminal, print only the node names so that scripts can consume them.
    let is_interactive = io::stdout().is_terminal() && !module.hosts.is_empty();
    let text = if is_interactive { detailed(&cluster, module) } else { names_only(module) };
    // An external module has an address instead of hosts.
    if text.is_empty() && !module.address.is_empty() {
        return out.print_untrusted(&format!("{}\n", module.address)).await;
    }
    if text.is_empty() {
        let reason = match (&*module.problems, &*module.kind) {
            ([], "pool") => "the pool is idle".to_owned(),
            ([], _) => state(module),
            (problems, _) => problems.join("; "),
        };
        return Err(CliError::NoHost { module: module.name.clone(), reason });
    }
    out.print_untrusted(&text).await
}

/// Returns the names of the hosts that can accept calls, one per line.
fn names_only(module: &ClusterModule) -> String {
    let hosts = module
        .hosts
        .iter()
        .filter(|host| !module.shards.is_empty() || !matches!(host.state.as_str(), "failed" | "draining"));
    hosts.map(|host| format!("{}\n", host.node)).collect()
}

fn detailed(cluster: &Cluster, module: &ClusterModule) -> String {
    let rows = module.hosts.iter().map(|host| {
        let node = cluster.nodes.iter().find(|node| node.name == host.node);
        let ingress = node.map_or("", |node| node.ingress.as_str());
        [host.node.clone(), host.state.clone(), dash(ingress), dash(&host.error)]
    });
    let hosts = match module.shards.is_empty() {
        true => table(["NODE", "STATE", "INGRESS", "ERROR"], rows),
        false => {
            let rows = rows.map(|[node, state, ingress, error]| {
                [node.clone(), state, ingress, abbreviate(module.shards_on(&node)), error]
            });
            table(["NODE", "STATE", "INGRESS", "SHARDS", "ERROR"], rows)
        }
    };
    let pin = pin(module).map(|pin| format!("{pin}\n")).unwrap_or_default();
    format!("{} is {}, {}{}\n{pin}\n{hosts}", module.name, kind(module), state(module), epoch(module))
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterNode, ModuleHost};

    use super::*;

    #[test]
    fn hosts_print_as_bare_names_or_as_detailed_table() {
        let host = |node: &str| ModuleHost { node: node.to_owned(), state: "serving".to_owned(), error: String::new() };
        let module = ClusterModule {
            name: "cart".to_owned(),
            kind: "exclusive".to_owned(),
            state_class: "fixed".to_owned(),
            state: "serving".to_owned(),
            epoch: 3,
            hosts: vec![host("node-2"), host("node-3")],
            ..ClusterModule::default()
        };
        let node =
            ClusterNode { name: "node-2".to_owned(), ingress: "127.0.0.1:7010".to_owned(), ..ClusterNode::default() };
        assert_eq!(names_only(&module), "node-2\nnode-3\n");
        let leaving = ClusterModule {
            hosts: vec![ModuleHost { state: "draining".to_owned(), ..host("node-1") }],
            ..module.clone()
        };
        assert_eq!(names_only(&leaving), "");
        let rendered = detailed(&Cluster { nodes: vec![node], ..Cluster::default() }, &module);
        assert!(rendered.starts_with("cart is exclusive, fixed, serving\n\n NODE"), "{rendered}");
        assert!(rendered.contains(" node-2  serving  127.0.0.1:7010  -\n"), "{rendered}");
    }
}
