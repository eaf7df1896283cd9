//! Builds the JSON data for the queues page, and performs its actions.

use outpost_proto::admin::v1::{PauseMethodRequest, change_deliveries_request::Action};
use serde_json::{Value, json};

use super::{entities::refusal, parameters::QueryParameters};
use crate::{
    admin::Admin,
    args::job::FilterArgs,
    error::CliError,
    jobs::{selection::DeliverySelection, summary::DeliverySummary},
    modify::resolve_author,
};

/// Maximum number of failed calls on a page.
const PAGE_SIZE: u16 = 50;
/// Reason that the audit log records for each action.
pub(super) const REASON: &str = "requested from the dashboard";

/// Returns the queue of each method, and the failed calls to the method in `parameters`, if any.
pub(super) async fn page(admin: &Admin, parameters: &QueryParameters) -> Result<Value, CliError> {
    let summary = DeliverySummary::fetch(admin).await?;
    let mut failed = Value::Null;
    if parameters.get("method").is_some() {
        // Listing calls requires more permissions than counting them, so a denial must not hide the rest of the page.
        failed = match select(admin, parameters).await?.list(admin, false, PAGE_SIZE).await {
            Ok(listed) => json!(listed),
            Err(error) => refusal(error)?,
        };
    }
    Ok(json!({"methods": summary.methods, "problems": summary.problems, "failed": failed}))
}

pub(super) async fn set_paused(admin: &Admin, parameters: &QueryParameters, paused: bool) -> Result<Value, CliError> {
    let method = parameters.text("method");
    let request = PauseMethodRequest { method, paused, author: resolve_author(None), reason: REASON.to_owned() };
    let what = if paused { "the pause request" } else { "the resume request" };
    Ok(json!(admin.ask(what, admin.client().pause_method(request)).await?))
}

/// Retries or discards a method's dead letters.
pub(super) async fn change(admin: &Admin, parameters: &QueryParameters, action: Action) -> Result<Value, CliError> {
    let selection = select(admin, parameters).await?;
    Ok(json!(selection.change(admin, action, &resolve_author(None), REASON).await?))
}

/// Selects the calls to a method, optionally only those from one module and key.
async fn select(admin: &Admin, parameters: &QueryParameters) -> Result<DeliverySelection, CliError> {
    // Without this check, a request that lacks the parameter would select every dead letter in the cluster.
    let Some(method) = parameters.get("method") else {
        return Err(CliError::InvalidInput("missing parameter `method`".to_owned()));
    };
    let filter = FilterArgs {
        method: Some(method),
        module: parameters.get("module"),
        key: parameters.get("key"),
        ..FilterArgs::default()
    };
    DeliverySelection::resolve(admin, &filter).await
}
