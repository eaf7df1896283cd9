//! Aggregates the delivery backlogs of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{
    admin::v1::{Backlog, ClusterModule, DescribeResponse},
    delivery::DeliveryKind,
    text::seconds,
};
use serde::Serialize;
use serde_json::json;

use super::require_complete;
use crate::{
    admin::Admin,
    args::common::{DataOutput, ListArgs},
    error::CliError,
    output::Output,
    text::{dash, table},
};

/// A cluster-wide summary of delivery backlogs and event subscriptions.
#[derive(Debug, Default, Serialize)]
pub(crate) struct DeliverySummary {
    pub(crate) backlogs: Vec<ModuleBacklog>,
    subscribers: Vec<EventSubscription>,
    /// Descriptions of the nodes and modules whose backlogs could not be determined.
    pub(crate) problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ModuleBacklog {
    pub(crate) module: String,
    #[serde(flatten)]
    pub(crate) backlog: Backlog,
}

#[derive(Debug, Serialize)]
struct EventSubscription {
    event: String,
    /// Name of the module that delivers the event.
    from: String,
    to: String,
    method: String,
}

pub(super) async fn run(args: &ListArgs, out: &mut Output) -> Result<(), CliError> {
    let summary = DeliverySummary::fetch(&Admin::connect(&args.node).await?).await?;
    match args.output {
        DataOutput::Json => out.print_json(&json!(summary)).await?,
        DataOutput::Table => out.print_untrusted(&summary.text()).await?,
    }
    require_complete("the summary may be incomplete", &summary.problems)
}

impl DeliverySummary {
    pub(crate) async fn fetch(admin: &Admin) -> Result<Self, CliError> {
        let before = admin.cluster().await?;
        let mut summary = Self { subscribers: subscriptions(admin.describe().await?), ..Self::default() };
        let mut parts: BTreeMap<String, Vec<Backlog>> = BTreeMap::new();
        for node in admin.tree().await?.nodes {
            if !node.error.is_empty() {
                summary.problems.push(format!("{}: {}", node.name, node.error));
            }
            for module in node.modules {
                parts.entry(module.name).or_default().extend(module.backlogs);
            }
        }
        // Add an empty backlog for each subscriber so that it is listed even before its first event.
        for EventSubscription { from, to, .. } in &summary.subscribers {
            let idle =
                Backlog { kind: DeliveryKind::Call.as_str().to_owned(), target: to.clone(), ..Backlog::default() };
            parts.entry(from.clone()).or_default().push(idle);
        }
        for (module, parts) in parts {
            for backlog in Backlog::merged(parts) {
                summary.backlogs.push(ModuleBacklog { module: module.clone(), backlog });
            }
        }
        // A backlog is only counted by an owner that is serving, so a durable module that was not serving before or
        // after the request may have been missed.
        let after = admin.cluster().await?;
        let modules = before.modules.iter().chain(&after.modules);
        summary.problems.extend(unserved(modules.filter(|module| module.state_class == "durable")));
        Ok(summary)
    }

    fn text(&self) -> String {
        if self.backlogs.is_empty() {
            return "no subscribers, one-way calls, due reminders or jobs found\n".to_owned();
        }
        let headers = ["MODULE", "KIND", "TARGET", "PENDING", "DEAD-LETTERS", "LAG", "ERROR"];
        let mut text = table(headers, self.backlogs.iter().map(ModuleBacklog::row));
        let rows = self.backlogs.iter().filter(|row| row.backlog.dead_letters > 0);
        for module in rows.map(|row| &row.module).collect::<BTreeSet<_>>() {
            text += &format!("{module} has dead letters; see `outpost delivery list {module} --dead-letters`\n");
        }
        if !self.subscribers.is_empty() {
            text.push('\n');
            text += &table(["EVENT", "FROM", "TO", "METHOD"], self.subscribers.iter().map(EventSubscription::row));
        }
        text
    }
}

impl ModuleBacklog {
    fn row(&self) -> [String; 7] {
        let backlog = &self.backlog;
        [
            self.module.clone(),
            backlog.kind.clone(),
            dash(&backlog.target),
            backlog.waiting.to_string(),
            backlog.dead_letters.to_string(),
            dash(&backlog.lag_ms.map(|lag_ms| seconds(lag_ms as f64 / 1000.0)).unwrap_or_default()),
            dash(&backlog.error),
        ]
    }
}

impl EventSubscription {
    fn row(&self) -> [String; 4] {
        [self.event.clone(), self.from.clone(), self.to.clone(), self.method.trim_start_matches('/').to_owned()]
    }
}

fn subscriptions(program: DescribeResponse) -> Vec<EventSubscription> {
    let mut all = Vec::new();
    for module in program.modules {
        let from = if module.dispatcher.is_empty() { module.name } else { module.dispatcher };
        for subscriber in module.subscribers {
            all.push(EventSubscription {
                event: subscriber.event,
                from: from.clone(),
                to: subscriber.module,
                method: subscriber.method,
            });
        }
    }
    all
}

/// Returns a problem description for each module that has shards without a serving owner.
pub(super) fn unserved<'a>(modules: impl Iterator<Item = &'a ClusterModule>) -> BTreeSet<String> {
    modules
        .filter(|module| !matches!(module.state.as_str(), "serving" | "impaired"))
        .map(|module| format!("module {} is {}", module.name, module.state))
        .collect()
}
