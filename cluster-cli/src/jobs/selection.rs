//! Finds the modules that hold the deliveries selected by an operator, and sends requests to each of them.

use outpost_proto::{
    admin::v1::{
        ChangeDeliveriesRequest, ChangeDeliveriesResponse, DeliveriesRequest, DeliveriesResponse, DeliveryFilter,
        change_deliveries_request::Action,
    },
    delivery::DeliveryKind,
};

use super::summary::{DeliverySummary, unserved};
use crate::{admin::Admin, args::delivery::FilterArgs, error::CliError, names};

/// A selection of deliveries, translated into admin API parameters.
pub(crate) struct DeliverySelection {
    /// The modules to query. Calls are held by their sender, so one method's calls can be spread over several modules.
    modules: Vec<String>,
    filter: DeliveryFilter,
    /// Descriptions of the nodes and modules that could not be searched for senders.
    problems: Vec<String>,
}

/// Returns `true` if the name in `filter` is that of a method, rather than of a reminder or a cron job.
fn names_method(filter: &DeliveryFilter) -> bool {
    filter.name.contains('/') && (filter.kind.is_empty() || has_method(&filter.kind))
}

/// Returns `true` if deliveries of this kind are selected by their method.
pub(super) fn has_method(kind: &str) -> bool {
    kind == DeliveryKind::Call.as_str() || kind == DeliveryKind::Job.as_str()
}

impl DeliverySelection {
    /// Selects the deliveries of `module` that match `args`. Without a module, the whole cluster is searched.
    pub(crate) async fn resolve(admin: &Admin, module: Option<&str>, args: &FilterArgs) -> Result<Self, CliError> {
        let mut filter = DeliveryFilter {
            kind: args.kind.clone().unwrap_or_default(),
            key: args.key.clone().unwrap_or_default(),
            name: args.name.clone().unwrap_or_default(),
        };
        let Some(module) = module else { return Self::in_cluster(admin, filter).await };
        // Module and shard names are lowercase.
        if module.contains('/') && module.contains(char::is_uppercase) {
            return Err(CliError::InvalidInput(format!(
                "`{module}` is not a module; to select the calls to a method, use `--name {module}`"
            )));
        }
        let module = names::module(&admin.cluster().await?, module)?.name.clone();
        if names_method(&filter) {
            filter.name = names::method_path(&admin.describe().await?, &filter.name);
        }
        Ok(Self { modules: vec![module], filter, problems: Vec::new() })
    }

    /// Selects the senders of the method in `filter` or, if it has no method, the modules that have dead letters.
    async fn in_cluster(admin: &Admin, mut filter: DeliveryFilter) -> Result<Self, CliError> {
        let is_method = names_method(&filter);
        if !filter.name.is_empty() && !is_method {
            return Err(CliError::InvalidInput(format!(
                "a module is required to select the reminder or cron job `{}`; to select calls or jobs, use --name SERVICE/METHOD",
                filter.name
            )));
        }
        let summary = DeliverySummary::fetch(admin).await?;
        let mut modules = Vec::new();
        if !is_method {
            let backlogs = summary.backlogs.iter().filter(|row| row.backlog.dead_letters > 0);
            modules.extend(backlogs.map(|row| row.module.clone()));
            modules.dedup();
        } else if let Some(queue) = summary.queue(&filter.name)? {
            filter.name.clone_from(&queue.calls.method);
            modules.extend(queue.senders.iter().cloned());
        }
        Ok(Self { modules, filter, problems: summary.problems })
    }

    /// Returns up to `limit` of the selected deliveries, starting with the oldest.
    pub(crate) async fn list(
        &self,
        admin: &Admin,
        only_dead_letters: bool,
        limit: u16,
    ) -> Result<DeliveriesResponse, CliError> {
        let mut listed = DeliveriesResponse { problems: self.problems.clone(), ..DeliveriesResponse::default() };
        for module in &self.modules {
            let filter = Some(self.filter.clone());
            let request = DeliveriesRequest { module: module.clone(), filter, only_dead_letters, limit: limit.into() };
            let result = admin.get("the delivery list request", admin.client().deliveries(request)).await;
            let response = self.tolerate(result, &mut listed.problems)?;
            listed.deliveries.extend(response.deliveries);
            listed.total += response.total;
            listed.problems.extend(response.problems);
        }
        // The limit was applied to each module separately, so apply it again to the merged list.
        listed.deliveries.sort_by_key(|delivery| delivery.due_ms);
        listed.deliveries.truncate(limit.into());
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
            let result = admin.ask("the delivery update request", admin.client().change_deliveries(request)).await;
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
            Err(CliError::Server(error)) if self.modules.len() > 1 => {
                problems.push(error.to_string());
                Ok(T::default())
            }
            other => other,
        }
    }
}
