//! Admin API handlers that list, retry and cancel jobs. Jobs are rows in the store, so any node can serve these requests.

use std::time::Duration;

use outpost_call::host::deliveries::DeliverySelector;
use outpost_jobs::{operator::JobQuery, runner::JobRunner};
use outpost_placement::Notice;
use outpost_proto::{
    admin::v1::{
        ChangeDeliveriesRequest, ChangeJobRequest, DeliveriesRequest, DeliveriesResponse, Job, JobsRequest,
        JobsResponse, RunJobRequest, change_job_request::Action,
    },
    delivery::JobState,
    id::ModuleName,
};
use outpost_security::Operator;
use outpost_store::engine::StoreError;
use tokio::time::timeout;

use super::{AdminError, AdminService, entities::STORE_TIMEOUT, pauses::method_path, with_reason};
use crate::reports::MAX_LISTED;

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;
/// How long a node continues to retry or cancel the jobs that match a filter. Each statement also has `store.timeout`.
const BULK_CHANGE_TIMEOUT: Duration = Duration::from_secs(600);

async fn in_store<T>(request: impl Future<Output = Result<T, StoreError>>) -> Result<T, AdminError> {
    in_store_within(STORE_TIMEOUT, request).await
}

async fn in_store_within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, AdminError> {
    let result = timeout(limit, request).await.map_err(|_| AdminError::StoreTimeout(limit))?;
    result.map_err(|error| AdminError::Store(format!("failed to access the jobs in the store: {error}")))
}

fn module_of(job: &Job) -> ModuleName {
    ModuleName::parse(&job.module).unwrap_or_else(|_| ModuleName::node())
}

impl AdminService {
    pub(super) fn runner(&self) -> Result<&JobRunner, AdminError> {
        self.node_info.jobs.get().map(AsRef::as_ref).ok_or(AdminError::Starting)
    }

    async fn find_job(&self, operator: &Operator, id: &str) -> Result<Job, AdminError> {
        let job = in_store(self.runner()?.find(id)).await?.ok_or_else(|| AdminError::JobNotFound(id.to_owned()))?;
        operator.may_change(&module_of(&job))?;
        Ok(job)
    }

    pub(super) async fn list_jobs(
        &self,
        operator: &Operator,
        request: &JobsRequest,
    ) -> Result<JobsResponse, AdminError> {
        if !request.id.is_empty() {
            let job = self.find_job(operator, &request.id).await?;
            return Ok(JobsResponse { jobs: vec![job], ..JobsResponse::default() });
        }
        let method = if request.method.is_empty() { None } else { Some(method_path(&self.state(), &request.method)?) };
        let state = JobState::from_name(&request.state);
        if state.is_none() && !request.state.is_empty() {
            return Err(AdminError::UnknownJobState(request.state.clone()));
        }
        let limit = if request.limit == 0 { DEFAULT_LIMIT } else { MAX_LIMIT.min(request.limit as usize) };
        let module = if request.module.is_empty() {
            None
        } else {
            Some(self.module_for(operator, &self.state(), &request.module)?)
        };
        let selection = DeliverySelector::new(request.filter.as_ref(), false);
        let query = JobQuery { module: module.as_ref(), method: method.as_deref(), state, selection: &selection };
        let mut jobs = in_store(self.runner()?.list(&query, limit + 1)).await?;
        let is_truncated = jobs.len() > limit;
        jobs.truncate(limit);
        jobs.retain(|job| operator.may_change(&module_of(job)).is_ok());
        Ok(JobsResponse { jobs, is_truncated, is_filtered: true })
    }

    pub(super) async fn retry_or_cancel_job(
        &self,
        operator: &Operator,
        request: ChangeJobRequest,
    ) -> Result<Job, AdminError> {
        let job = self.find_job(operator, &request.id).await?;
        let state = JobState::from_name(&job.state);
        let (action, kind, is_allowed) = match request.action() {
            Action::Retry => {
                ("run", "job-retried", state.is_some_and(|it| !it.is_finished() && it != JobState::Running))
            }
            Action::Cancel => ("cancel", "job-cancelled", state.is_some_and(|it| !it.is_finished())),
        };
        let wrong_state = |job: Job| AdminError::WrongJobState { action, id: job.id, state: job.state };
        if !is_allowed {
            return Err(wrong_state(job));
        }
        // Record the request first, so that a job is never changed without an audit log entry.
        let text = with_reason(format!("operator requested to {action} job {:?}", job.id), &request.reason);
        let notice = Notice { module: module_of(&job), kind: kind.to_owned(), text };
        self.announce(operator, request.author.clone(), notice).await?;
        let is_done = match request.action() {
            // If this has no effect, the job has become due by itself.
            Action::Retry => in_store(self.runner()?.retry(&job)).await.map(|_| true)?,
            Action::Cancel => in_store(self.runner()?.cancel(&job.id)).await?,
        };
        let job = self.find_job(operator, &job.id).await?;
        if is_done { Ok(job) } else { Err(wrong_state(job)) }
    }

    pub(super) async fn run_cron_job(&self, operator: &Operator, request: RunJobRequest) -> Result<Job, AdminError> {
        let RunJobRequest { module, name, author } = request;
        let module = self.module_for(operator, &self.state(), &module)?;
        let found = in_store(self.runner()?.find_cron_job(module.as_str(), &name)).await?;
        let id = found.map_err(|known| AdminError::CronJobNotFound { module, name, known })?;
        let request = ChangeJobRequest { id, action: Action::Retry.into(), author, reason: String::new() };
        self.retry_or_cancel_job(operator, request).await
    }

    pub(super) async fn list_selected_jobs(
        &self,
        module: &ModuleName,
        request: &DeliveriesRequest,
    ) -> Result<DeliveriesResponse, AdminError> {
        let selection = DeliverySelector::new(request.filter.as_ref(), request.only_dead_letters);
        in_store(self.runner()?.deliveries(module, &selection, MAX_LISTED.min(request.limit as usize))).await
    }

    pub(super) async fn change_selected_jobs(
        &self,
        module: &ModuleName,
        request: &ChangeDeliveriesRequest,
    ) -> Result<u64, AdminError> {
        let action = request.action();
        let selection = DeliverySelector::new(request.filter.as_ref(), !action.includes_pending());
        in_store_within(BULK_CHANGE_TIMEOUT, self.runner()?.change(module, &selection, action)).await
    }
}
