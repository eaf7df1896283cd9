//! Finds the modules that hold the deliveries selected by an operator, and sends requests to each of them.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use outpost_proto::admin::v1::{
    ChangeDeliveriesRequest, ChangeDeliveriesResponse, Cluster, DeliveriesRequest, DeliveriesResponse, DeliveryFilter,
    change_deliveries_request::Action,
};
use tonic::Code;

use super::summary::{DeliverySummary, unserved};
use crate::{admin::Admin, args::job::FilterArgs, error::CliError, names};

/// Slightly longer than a node works on a change, so that its own error arrives first.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(615);

pub(super) fn delivery_filter(args: &FilterArgs) -> DeliveryFilter {
    DeliveryFilter {
        kind: args.kind.clone().unwrap_or_default(),
        key: args.key.clone().unwrap_or_default(),
        name: args.name.clone().unwrap_or_default(),
    }
}

/// Refuses a method in `--name`, which would match nothing.
pub(super) async fn check_name(admin: &Admin, args: &FilterArgs) -> Result<(), CliError> {
    let Some(name) = args.name.as_ref().filter(|name| name.contains('/')) else { return Ok(()) };
    let summary = DeliverySummary::fetch(admin).await?;
    let Some(queue) = summary.queue(name)? else { return Ok(()) };
    Err(CliError::InvalidInput(format!(
        "--name selects a reminder or a cron job, but `{name}` is a method; use --method {}",
        queue.name()
    )))
}

/// A selection of deliveries, translated into admin API parameters.
#[derive(Debug, Default)]
pub(crate) struct DeliverySelection {
    /// The modules to query. Calls are held by their sender, so one method's calls can be spread over several modules.
    modules: BTreeSet<String>,
    filter: DeliveryFilter,
    /// Descriptions of the nodes and modules that could not be searched for senders.
    problems: Vec<String>,
    /// Whether to leave out the modules that the operator has no permission for, as the node does when it lists jobs.
    skips_denied: bool,
}

impl DeliverySelection {
    /// Selects the deliveries that match `args`. Without a module, the whole cluster is searched.
    pub(crate) async fn resolve(admin: &Admin, args: &FilterArgs) -> Result<Self, CliError> {
        let Some(module) = &args.module else { return Self::in_cluster(&DeliverySummary::fetch(admin).await?, args) };
        let mut selection = Self::empty(args);
        selection.modules.insert(names::module(&admin.cluster().await?, module)?.name.clone());
        if let Some(method) = &args.method {
            selection.filter.name = names::method_path(&admin.describe().await?, method);
        }
        Ok(selection)
    }

    /// Selects the senders of the method in `args` or, if it has no method, the modules whose backlogs have failures.
    pub(super) fn in_cluster(summary: &DeliverySummary, args: &FilterArgs) -> Result<Self, CliError> {
        let mut selection = Self { problems: summary.problems.clone(), ..Self::empty(args) };
        let Some(method) = &args.method else {
            let backlogs =
                summary.backlogs.iter().filter(|row| row.backlog.dead_letters > 0 || !row.backlog.error.is_empty());
            selection.modules.extend(backlogs.map(|row| row.module.clone()));
            return Ok(selection);
        };
        if let Some(queue) = summary.queue(method)? {
            selection.filter.name.clone_from(&queue.calls.method);
            selection.modules.clone_from(&queue.senders);
        }
        Ok(selection)
    }

    fn empty(args: &FilterArgs) -> Self {
        Self { filter: delivery_filter(args), ..Self::default() }
    }

    /// Adds the modules that can hold calls and reminders outside the jobs table.
    pub(super) fn add_stateful_modules(&mut self, cluster: &Cluster) {
        for module in &cluster.modules {
            if matches!(module.state_class.as_str(), "durable" | "ephemeral") {
                self.modules.insert(module.name.clone());
            }
        }
        self.skips_denied = true;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.modules.is_empty()
    }

    /// Returns up to `limit` of the selected deliveries, starting with the oldest.
    pub(crate) async fn list(
        &self,
        admin: &Admin,
        only_dead_letters: bool,
        limit: u16,
    ) -> Result<DeliveriesResponse, CliError> {
        let mut listed = DeliveriesResponse { problems: self.problems.clone(), ..DeliveriesResponse::default() };
        let requests = self.modules.iter().map(|module| async move {
            let filter = Some(self.filter.clone());
            let request = DeliveriesRequest { module: module.clone(), filter, only_dead_letters, limit: limit.into() };
            admin.get("the job list request", admin.client().deliveries(request)).await
        });
        for result in join_all(requests).await {
            let response = self.tolerate(result, &mut listed.problems)?;
            listed.deliveries.extend(response.deliveries);
            listed.total += response.total;
            listed.problems.extend(response.problems);
        }
        // The limit was applied to each module separately, so apply it again to the merged list.
        listed.deliveries.sort_by_key(|delivery| delivery.due_ms);
        listed.deliveries.truncate(limit.into());
        // Each module's response names the same unreachable nodes.
        listed.problems.sort();
        listed.problems.dedup();
        Ok(listed)
    }

    /// Retries or discards the selected deliveries.
    pub(crate) async fn change(
        &self,
        admin: &Admin,
        action: Action,
        author: &str,
        reason: &str,
    ) -> Result<ChangeDeliveriesResponse, CliError> {
        let before = admin.cluster().await?;
        let mut changed = ChangeDeliveriesResponse { count: 0, problems: self.problems.clone() };
        for module in &self.modules {
            let request = ChangeDeliveriesRequest {
                module: module.clone(),
                filter: Some(self.filter.clone()),
                action: action.into(),
                author: author.to_owned(),
                reason: reason.to_owned(),
            };
            let result = admin
                .ask_within(CHANGE_TIMEOUT, "the job update request", admin.client().change_deliveries(request))
                .await;
            let response = self.tolerate(result, &mut changed.problems)?;
            changed.count += response.count;
            changed.problems.extend(response.problems);
        }
        // No node responds on behalf of a shard that has no owner, so we look for unserved modules in the views from
        // before and after the request. Stateless modules are skipped because they have only jobs and no shards.
        let after = admin.cluster().await?;
        let modules = before.modules.iter().chain(&after.modules);
        let selected = modules.filter(|module| self.modules.contains(&module.name) && module.state_class != "none");
        changed.problems.extend(unserved(selected));
        changed.problems.sort();
        changed.problems.dedup();
        Ok(changed)
    }

    /// Turns a rejected request into a problem if there are several modules, so that the results from the other modules
    /// are still reported. This happens if an operator has permissions for only some of a method's senders.
    fn tolerate<T: Default>(&self, result: Result<T, CliError>, problems: &mut Vec<String>) -> Result<T, CliError> {
        match result {
            Err(error) if self.skips_denied && error.has_code(Code::PermissionDenied) => Ok(T::default()),
            Err(CliError::Server(error)) if self.modules.len() > 1 => {
                problems.push(error.to_string());
                Ok(T::default())
            }
            other => other,
        }
    }
}
