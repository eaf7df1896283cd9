//! Builds the JSON data for the jobs page, and performs its actions.

use outpost_proto::admin::v1::{ChangeJobRequest, JobsRequest, change_job_request::Action};
use serde_json::{Value, json};

use super::{entities::refusal, parameters::QueryParameters, queues::REASON};
use crate::{admin::Admin, error::CliError, jobs, modify::resolve_author};

/// Maximum number of jobs on a page.
const PAGE_SIZE: u32 = 50;

/// Returns the job with the ID in `parameters`, or else the jobs with their method and state.
pub(super) async fn page(admin: &Admin, parameters: &QueryParameters) -> Result<Value, CliError> {
    let request = JobsRequest {
        id: parameters.text("id"),
        method: parameters.text("method"),
        state: parameters.text("state"),
        limit: PAGE_SIZE,
        ..JobsRequest::default()
    };
    match jobs::fetch(admin, request).await {
        Ok(listed) => Ok(json!(listed)),
        Err(error) => refusal(error),
    }
}

pub(super) async fn change(admin: &Admin, parameters: &QueryParameters, action: Action) -> Result<Value, CliError> {
    let request = ChangeJobRequest {
        id: parameters.text("id"),
        action: action.into(),
        author: resolve_author(None),
        reason: REASON.to_owned(),
    };
    Ok(json!(jobs::send_change(admin, request).await?))
}
