//! Aggregates the delivery backlogs of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{
    admin::v1::{Backlog, ClusterModule, DescribeResponse, MethodBacklog},
    delivery::DeliveryKind,
    text::seconds,
};
use serde::Serialize;

use super::{pause, queue::MethodQueue};
use crate::{
    admin::Admin,
    error::CliError,
    text::{count, dash, table},
};

/// A cluster-wide summary of delivery backlogs and event subscriptions.
#[derive(Debug, Default, Serialize)]
pub(crate) struct DeliverySummary {
    pub(crate) methods: Vec<MethodQueue>,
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

impl DeliverySummary {
    pub(crate) async fn fetch(admin: &Admin) -> Result<Self, CliError> {
        let before = admin.cluster().await?;
        let mut summary = Self { subscribers: subscriptions(admin.describe().await?), ..Self::default() };
        let mut parts: BTreeMap<String, Vec<Backlog>> = BTreeMap::new();
        for node in admin.tree().await?.nodes {
            // A crashed node has no backlog once its modules have failed over.
            let is_unused = before.nodes.iter().any(|it| it.name == node.name && it.modules.is_empty());
            if !node.error.is_empty() && !is_unused {
                summary.problems.push(format!("{}: {}", node.name, node.error));
            }
            for module in node.modules {
                parts.entry(module.name).or_default().extend(module.backlogs);
            }
        }
        // Add an empty backlog for each subscriber so that it is listed even before its first event.
        for EventSubscription { from, to, method, .. } in &summary.subscribers {
            let idle = Backlog {
                kind: DeliveryKind::Call.as_str().to_owned(),
                target: to.clone(),
                methods: vec![MethodBacklog { method: method.clone(), ..MethodBacklog::default() }],
                ..Backlog::default()
            };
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
        summary.methods = MethodQueue::all(&summary.backlogs, &after.paused_methods);
        Ok(summary)
    }

    /// Returns the queue of the method `name`, whose leading slash and package are optional.
    ///
    /// Searching the queues instead of the program also finds the calls to a service that has been removed.
    pub(super) fn queue(&self, name: &str) -> Result<Option<&MethodQueue>, CliError> {
        let name = name.trim_start_matches('/');
        if let Some(queue) = self.methods.iter().find(|queue| queue.name() == name) {
            return Ok(Some(queue));
        }
        let suffix = format!(".{name}");
        let found: Vec<&MethodQueue> = self.methods.iter().filter(|queue| queue.name().ends_with(&suffix)).collect();
        if found.len() > 1 {
            let names: Vec<&str> = found.iter().map(|queue| queue.name()).collect();
            let names = names.join("` or `");
            return Err(CliError::InvalidInput(format!("method name `{name}` is ambiguous; specify `{names}`")));
        }
        Ok(found.first().copied())
    }

    /// Removes everything that doesn't concern the method `name`.
    pub(super) fn keep_only(&mut self, name: &str) -> Result<(), CliError> {
        let path = self.queue(name)?.map(|queue| queue.calls.method.clone()).unwrap_or_default();
        self.methods.retain(|queue| queue.calls.method == path);
        self.backlogs.retain(|row| row.backlog.methods.iter().any(|calls| calls.method == path));
        self.subscribers.retain(|subscriber| subscriber.method == path);
        Ok(())
    }

    /// Formats the backlogs by method, the other backlogs and the subscribers, leaving out empty tables.
    pub(super) fn sections(&self) -> Vec<String> {
        let mut sections = Vec::new();
        if !self.methods.is_empty() {
            let mut text = table(MethodQueue::HEADERS, self.methods.iter().map(MethodQueue::row));
            for queue in &self.methods {
                if let Some(paused) = &queue.paused {
                    text += &format!("{}\n", pause::describe(paused));
                }
                if queue.calls.interrupted > 0 {
                    let attempts = count(queue.calls.interrupted as usize, "interrupted attempt");
                    text += &format!("{} has had {attempts}; the node logs have the causes\n", queue.name());
                }
            }
            sections.push(text);
        }
        let others: Vec<&ModuleBacklog> = self.backlogs.iter().filter(|row| !row.is_shown_by_method()).collect();
        if !others.is_empty() {
            let headers = ["MODULE", "KIND", "TARGET", "PENDING", "DEAD-LETTERS", "LAG", "ERROR"];
            sections.push(table(headers, others.iter().map(|other| other.row())));
        }
        if !self.subscribers.is_empty() {
            sections
                .push(table(["EVENT", "FROM", "TO", "METHOD"], self.subscribers.iter().map(EventSubscription::row)));
        }
        sections
    }
}

impl ModuleBacklog {
    /// Returns `true` if the table of methods covers this backlog. It doesn't cover reminders and cron jobs, or calls that
    /// their sender could not attribute to a method, for example because it failed to read them from the store.
    fn is_shown_by_method(&self) -> bool {
        let Backlog { waiting, error, methods, .. } = &self.backlog;
        let is_idle = *waiting == 0 && error.is_empty();
        !methods.is_empty() && (is_idle || methods.iter().any(|method| method.pending > 0))
    }

    fn row(&self) -> [String; 7] {
        let backlog = &self.backlog;
        [
            self.module.clone(),
            backlog.kind.clone(),
            dash(&backlog.target),
            backlog.waiting.to_string(),
            backlog.dead_letters.to_string(),
            lag(backlog.lag_ms),
            dash(&backlog.error),
        ]
    }
}

impl EventSubscription {
    fn row(&self) -> [String; 4] {
        [self.event.clone(), self.from.clone(), self.to.clone(), self.method.trim_start_matches('/').to_owned()]
    }
}

pub(super) fn lag(lag_ms: Option<u64>) -> String {
    dash(&lag_ms.map(|lag_ms| seconds(lag_ms as f64 / 1000.0)).unwrap_or_default())
}

fn subscriptions(program: DescribeResponse) -> Vec<EventSubscription> {
    let mut all = Vec::new();
    for module in program.modules {
        for subscriber in module.subscribers {
            all.push(EventSubscription {
                event: subscriber.event,
                from: module.name.clone(),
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
