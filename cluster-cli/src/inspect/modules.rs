//! The `module list` command, which prints the modules, their call graph, or the moves in progress.

use outpost_proto::admin::v1::ClusterModule;
use serde_json::json;

use super::moves;
use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        module::{ModuleListArgs, ModuleListOutput},
    },
    describe,
    error::CliError,
    output::Output,
    text::{dash, is_durable_or_sharded, table, time},
};

pub(crate) async fn run(args: &ModuleListArgs, out: &mut Output) -> Result<(), CliError> {
    if args.moving {
        return moves::run(args, data_output(args.output)?, out).await;
    }
    // All nodes run the same program, so any one of them can provide the call graph.
    if args.local || args.output == ModuleListOutput::Mermaid {
        return describe::modules(args, out).await;
    }
    let cluster = Admin::connect(&args.node).await?.cluster().await?;
    match args.output {
        ModuleListOutput::Json => out.print_json(&json!(cluster.modules)).await,
        _ => out.print_untrusted(&text(&cluster.modules)).await,
    }
}

fn data_output(output: ModuleListOutput) -> Result<DataOutput, CliError> {
    match output {
        ModuleListOutput::Table => Ok(DataOutput::Table),
        ModuleListOutput::Json => Ok(DataOutput::Json),
        ModuleListOutput::Mermaid => {
            Err(CliError::InvalidInput("--moving only supports table and JSON output".to_owned()))
        }
    }
}

fn text(modules: &[ClusterModule]) -> String {
    let rows = modules.iter().map(|module| {
        [
            module.name.clone(),
            kind(module),
            state(module),
            if is_durable_or_sharded(module) { module.epoch.to_string() } else { dash("") },
            hosts(module),
            dash(&module.services.join("\n")),
            dash(&remarks(module).join("\n")),
        ]
    });
    if modules.iter().any(is_durable_or_sharded) {
        return table(["MODULE", "KIND", "STATE", "EPOCH", "HOSTS", "SERVICES", "PROBLEMS"], rows);
    }
    let rows =
        rows.map(|[name, kind, state, _, hosts, services, problems]| [name, kind, state, hosts, services, problems]);
    table(["MODULE", "KIND", "STATE", "HOSTS", "SERVICES", "PROBLEMS"], rows)
}

/// Formats a module's kind, such as `exclusive, ephemeral` or `replicated 3`.
pub(super) fn kind(module: &ClusterModule) -> String {
    let count = match (module.kind.as_str(), module.replicas) {
        ("replicated", 0) => " every".to_owned(),
        ("replicated" | "pool", count) => format!(" {count}"),
        ("sharded", _) => format!(" {}", module.shards.len()),
        ("shard", _) => format!(" {}", module.range),
        _ => String::new(),
    };
    let class = match module.state_class.as_str() {
        "" | "none" => String::new(),
        class => format!(", {class}"),
    };
    format!("{}{count}{class}", module.kind)
}

/// Formats the last item of a description, such as `, epoch 3`. It is empty unless the module is durable or sharded.
pub(super) fn epoch(module: &ClusterModule) -> String {
    if is_durable_or_sharded(module) { format!(", epoch {}", module.epoch) } else { String::new() }
}

pub(super) fn state(module: &ClusterModule) -> String {
    match module.moving_to.as_str() {
        "" => module.state.clone(),
        to => format!("{} to {to}", module.state),
    }
}

/// Formats a module's hosts as a comma-separated list.
///
/// Each name is followed by the number of shards on that host. A host without shards shows its state instead, unless it
/// is serving.
fn hosts(module: &ClusterModule) -> String {
    let hosts = module.hosts.iter().map(|host| match (host.state.as_str(), module.shards_on(&host.node).count()) {
        ("serving", 0) => host.node.clone(),
        (state, 0) => format!("{} ({state})", host.node),
        (_, shards) => format!("{} ({shards})", host.node),
    });
    let address = Some(module.address.clone()).filter(|address| !address.is_empty());
    dash(&address.into_iter().chain(hosts).collect::<Vec<String>>().join(", "))
}

fn remarks(module: &ClusterModule) -> Vec<String> {
    let mut remarks = [&module.problems[..], &module.runtime_problems].concat();
    let failed = module.hosts.iter().filter(|host| !host.error.is_empty());
    remarks.extend(failed.map(|host| format!("{}: {}", host.node, host.error)));
    remarks.extend(pin(module));
    remarks
}

/// Formats a module's pin, such as `pinned to node-2 until 2026-01-01T00:00:00Z: bisecting`.
pub(super) fn pin(module: &ClusterModule) -> Option<String> {
    let pin = module.pin.as_ref()?;
    let until = if pin.expires_ms == 0 { String::new() } else { format!(" until {}", time(pin.expires_ms)) };
    let reason = if pin.reason.is_empty() { String::new() } else { format!(": {}", pin.reason) };
    Some(format!("pinned to {}{until}{reason}", pin.node))
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ModuleHost, ModulePin};

    use super::*;

    #[test]
    fn module_row_shows_hosts_and_problems() {
        let host = |node: &str, state: &str, error: &str| ModuleHost {
            node: node.to_owned(),
            state: state.to_owned(),
            error: error.to_owned(),
        };
        let cart = ClusterModule {
            name: "cart".to_owned(),
            kind: "replicated".to_owned(),
            replicas: 2,
            state: "degraded".to_owned(),
            epoch: 7,
            hosts: vec![host("node-1", "serving", ""), host("node-2", "failed", "no database")],
            services: vec!["shop.v1.Cart".to_owned()],
            ..ClusterModule::default()
        };
        assert_eq!(
            text(std::slice::from_ref(&cart)).lines().nth(1),
            Some(" cart    replicated 2  degraded  node-1, node-2 (failed)  shop.v1.Cart  node-2: no database")
        );
        let pin = ModulePin { node: "node-2".to_owned(), reason: "disk".to_owned(), expires_ms: 1_700_000_000_000 };
        let pinned = ClusterModule { pin: Some(pin), moving_to: "node-2".to_owned(), ..cart };
        assert_eq!(super::pin(&pinned).unwrap(), "pinned to node-2 until 2023-11-14T22:13:20Z: disk");
        assert_eq!(state(&pinned), "degraded to node-2");
    }

    #[test]
    fn module_kind_includes_its_state_class() {
        for (class, rendered) in [
            ("none", "exclusive"),
            ("ephemeral", "exclusive, ephemeral"),
            ("fixed", "exclusive, fixed"),
            ("future-class", "exclusive, future-class"),
        ] {
            let kind = "exclusive".to_owned();
            let state_class = class.to_owned();
            assert_eq!(super::kind(&ClusterModule { kind, state_class, ..ClusterModule::default() }), rendered);
        }
    }
}
