//! The `module describe` command, which explains why a module is placed where it is.

use outpost_proto::admin::v1::{ExplainRequest, ExplainResponse};
use serde_json::json;

use super::{
    events,
    modules::{epoch, kind, pin, state},
    moves,
};
use crate::{
    admin::Admin,
    args::{common::DataOutput, module::DescribeArgs},
    error::CliError,
    names,
    output::Output,
    text::table,
    wait::host_names,
};

pub(crate) async fn run(args: &DescribeArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    // Look up the name first so that a typo results in a list of suggestions.
    names::module(&admin.cluster().await?, &args.module)?;
    let request = ExplainRequest { module: args.module.clone() };
    let explained = admin.get("the module details request", admin.client().explain(request)).await?;
    match args.output {
        DataOutput::Json => out.print_json(&json!(explained)).await,
        DataOutput::Table => out.print_untrusted(&text(&explained)).await,
    }
}

fn text(explained: &ExplainResponse) -> String {
    let module = explained.module.clone().unwrap_or_default();
    let hosts = if module.hosts.is_empty() && module.address.is_empty() {
        String::new()
    } else if module.state == "degraded" {
        // The list includes healthy hosts, so avoid implying that the module is degraded on all of them.
        format!(" and is assigned to {}", host_names(&module))
    } else {
        format!(" on {}", host_names(&module))
    };
    let mut text = format!("{} is {}{hosts} ({}{})\n", module.name, state(&module), kind(&module), epoch(&module));
    let mut section = |title: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            text += &format!("\n{title}:\n");
            text.extend(lines.iter().map(|line| format!("  {line}\n")));
        }
    };
    let movement = module.active_move.iter().flat_map(|movement| {
        let line = moves::line(movement, &module);
        std::iter::once(line).chain(moves::waits_for(movement))
    });
    section("move", movement.collect());
    section("problems", [&module.problems[..], &module.runtime_problems].concat());
    section("rules", explained.rules.iter().cloned().chain(pin(&module)).collect());
    let rows = explained.nodes.iter().map(|node| {
        let verdict = match (node.host, node.eligible) {
            (true, true) => "host",
            (true, false) => "host (ineligible)",
            (false, true) => "eligible",
            (false, false) if module.kind == "external" => "-",
            (false, false) => "ineligible",
        };
        [node.node.clone(), verdict.to_owned(), node.reason.clone()]
    });
    let verdicts = table(["NODE", "STATUS", "REASON"], rows);
    section("nodes", verdicts.lines().map(str::to_owned).collect());
    section("recent events", explained.events.iter().map(events::line).collect());
    text
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterModule, Event, ModuleHost, NodeVerdict};

    use super::*;

    #[test]
    fn explanation_shows_rules_verdicts_and_events() {
        let host = ModuleHost { node: "node-1".to_owned(), ..ModuleHost::default() };
        let module = ClusterModule {
            name: "cart".to_owned(),
            kind: "exclusive".to_owned(),
            state: "serving".to_owned(),
            epoch: 2,
            hosts: vec![host],
            ..ClusterModule::default()
        };
        let verdict = |node: &str, host, eligible, reason: &str| NodeVerdict {
            node: node.to_owned(),
            host,
            eligible,
            reason: reason.to_owned(),
        };
        let event =
            Event { index: 7, kind: "placed".to_owned(), text: "cart is on node-1".to_owned(), ..Event::default() };
        let explained = ExplainResponse {
            module: Some(module),
            rules: vec!["kind = exclusive (registration)".to_owned()],
            nodes: vec![verdict("node-1", true, true, "was here first"), verdict("node-2", false, false, "cordoned")],
            events: vec![event],
        };
        let rendered = text(&explained);
        assert!(rendered.starts_with("cart is serving on node-1 (exclusive)\n\nrules:\n  kind = "), "{rendered}");
        assert!(rendered.contains("   node-2  ineligible  cordoned\n"), "{rendered}");
        assert!(rendered.contains("\nrecent events:\n  1970-01-01T00:00:00Z"), "{rendered}");
    }
}
