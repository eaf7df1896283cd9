//! Carries out operators' commands on jobs. They only involve the store, so any node can do that.

use futures_util::future::try_join_all;
use outpost_call::host::deliveries::DeliverySelector;
use outpost_proto::{
    admin::v1::{self as admin, DeliveriesResponse, Delivery, change_deliveries_request::Action},
    delivery::{DeliveryKind, JobState},
    id::ModuleName,
    shard::Key,
};
use outpost_store::{
    engine::StoreError,
    jobs::{
        row::{JobRow, NewJob},
        scans::{JobFilter, JobListFilter, Queues},
    },
};

use crate::{
    description::describe_to_operator,
    runner::{
        JobRunner,
        queue_state::{CRON_PREFIX, cron_id, cron_name, is_reply_id},
    },
};

/// Maximum number of jobs that one statement changes.
const CHUNK: usize = 1000;

/// The jobs that an operator wants to see.
#[derive(Clone, Copy)]
pub struct JobQuery<'a> {
    pub module: Option<&'a ModuleName>,
    pub method: Option<&'a str>,
    pub state: Option<JobState>,
    pub selection: &'a DeliverySelector,
}

/// The jobs of one queue that an operator has selected.
struct SelectedJobs {
    queue: String,
    ids: Vec<String>,
}

impl JobRunner {
    fn describe(&self, row: JobRow) -> admin::Job {
        let module = self.module_of(&row.job.queue);
        describe_to_operator(row, module.as_str())
    }

    pub async fn find(&self, id: &str) -> Result<Option<admin::Job>, StoreError> {
        let Some(mut row) = self.store.job(id).await? else { return Ok(None) };
        if row.state == JobState::Ready
            && let Some(cause) = self.cause_of_wait(&row.job).await?
        {
            row.history.error = cause;
        }
        if row.state == JobState::Blocked
            && let Some(first) = self.store.first_in_sequence(&row.job.sequence).await?.filter(|first| first != id)
        {
            row.history.error = format!("waiting for job {first:?}, which was committed earlier");
        }
        Ok(Some(self.describe(row)))
    }

    /// Returns what keeps a job that is ready from starting, unless it is merely waiting for its turn.
    async fn cause_of_wait(&self, job: &NewJob) -> Result<Option<String>, StoreError> {
        if let Some(holder) = self.store.key_holder(&job.queue, &job.key).await? {
            return Ok(Some(format!("waiting for job {holder:?}, which has the same key")));
        }
        let cause = self.obstacle(&job.queue).or_else(|| self.queue(&job.queue).connection_shortage());
        let is_limited = self.routes.is_limited(&job.queue);
        Ok(cause.or_else(|| is_limited.then(|| "waiting for the limits of its queue".to_owned())))
    }

    /// Returns the ID of a module's cron job, or else the names of those that it has.
    pub async fn find_cron_job(&self, module: &str, name: &str) -> Result<Result<String, Vec<String>>, StoreError> {
        let groups = self.store.job_groups().await?;
        let all = groups.iter().filter_map(|group| cron_name(&group.queue));
        let mut names: Vec<String> =
            all.filter(|(owner, _)| *owner == module).map(|(_, name)| name.to_owned()).collect();
        names.sort();
        Ok(if names.iter().any(|known| known == name) { Ok(cron_id(module, name)) } else { Err(names) })
    }

    /// Lists up to `limit` jobs, starting with the unfinished ones.
    pub async fn list(&self, query: &JobQuery<'_>, limit: usize) -> Result<Vec<admin::Job>, StoreError> {
        let key = query.selection.key.as_ref().map_or(&[][..], Key::as_bytes);
        let queues = self.selected_queues(query).into_iter();
        let filters: Vec<_> = queues.map(|queues| JobListFilter { queues, key: key.to_vec() }).collect();
        let mut rows = Vec::new();
        for state in JobState::ALL {
            if !state.is_finished() && query.state.is_none_or(|wanted| wanted == state) {
                for filter in &filters {
                    rows.extend(self.store.database.unfinished_jobs(state, filter, limit - rows.len()).await?);
                }
            }
        }
        if query.state.is_none_or(JobState::is_finished) {
            for filter in &filters {
                rows.extend(self.store.finished_jobs(query.state, filter, limit - rows.len()).await?);
            }
        }
        Ok(rows.into_iter().map(|row| self.describe(row)).collect())
    }

    /// Returns the queues that can have the jobs of a query.
    fn selected_queues(&self, query: &JobQuery<'_>) -> Vec<Queues> {
        let JobQuery { module, method, selection, .. } = *query;
        let mut queues = Vec::new();
        if selection.has_kind(DeliveryKind::Job) && selection.name.is_none() {
            match (method, module) {
                (Some(method), _) if module.is_some_and(|module| module != self.module_of(method)) => {}
                (Some(method), _) => queues.push(Queues::Named(method.to_owned())),
                (None, Some(module)) => {
                    let services = self.routes.receivers.iter().filter(|(_, owner)| *owner == module.as_str());
                    queues.extend(services.map(|(service, _)| Queues::StartingWith(format!("/{service}/"))));
                }
                (None, None) => queues.push(Queues::StartingWith("/".to_owned())),
            }
        }
        if selection.has_kind(DeliveryKind::Cron) && method.is_none() {
            queues.push(match (module, &selection.name) {
                (Some(module), Some(name)) => Queues::Named(cron_id(module.as_str(), name)),
                (Some(module), None) => Queues::StartingWith(cron_id(module.as_str(), "")),
                (None, _) => Queues::StartingWith(CRON_PREFIX.to_owned()),
            });
        }
        queues
    }

    /// Cancels a job. Returns `false` if it has finished, or its outcome has been decided.
    pub async fn cancel(&self, id: &str) -> Result<bool, StoreError> {
        let cancelled = self.store.cancel_jobs(&[id.to_owned()]).await;
        // Even a failed statement may have taken effect.
        self.announce_cancellation();
        Ok(cancelled? > 0)
    }

    /// Makes a job ready. Returns `false` if it is neither scheduled nor a dead letter.
    pub async fn retry(&self, job: &admin::Job) -> Result<bool, StoreError> {
        let retried = self.store.retry_jobs(std::slice::from_ref(&job.id), self.clock.now()).await;
        self.announce(if job.method.is_empty() { &job.id } else { &job.method });
        Ok(retried? > 0)
    }

    /// Finds the unfinished jobs of `module` that match a selection.
    ///
    /// Jobs that have not failed are included if `includes_healthy` returns `true` for their kind.
    async fn select(
        &self,
        module: &ModuleName,
        selection: &DeliverySelector,
        includes_healthy: impl Fn(DeliveryKind) -> bool,
    ) -> Result<Vec<SelectedJobs>, StoreError> {
        let mut selected = Vec::new();
        if !selection.has_kind(DeliveryKind::Job) && !selection.has_kind(DeliveryKind::Cron) {
            return Ok(selected);
        }
        for group in self.store.job_groups().await? {
            let (kind, name) = match cron_name(&group.queue) {
                Some((_, name)) => (DeliveryKind::Cron, name),
                None => (DeliveryKind::Job, group.queue.as_str()),
            };
            let is_dead_letter = group.state == JobState::DeadLetter;
            if self.module_of(&group.queue) != module
                || !selection.has_kind(kind)
                || !selection.matches(selection.key.as_ref(), name, is_dead_letter)
            {
                continue;
            }
            let key = selection.key.as_ref().map_or(&[][..], Key::as_bytes);
            let filter =
                JobFilter { queue: &group.queue, state: group.state, key, only_failed: !includes_healthy(kind) };
            selected.push(SelectedJobs { ids: self.store.find_jobs(&filter).await?, queue: group.queue });
        }
        Ok(selected)
    }

    /// Lists a module's cron jobs and its failed jobs.
    pub async fn deliveries(
        &self,
        module: &ModuleName,
        selection: &DeliverySelector,
        limit: usize,
    ) -> Result<DeliveriesResponse, StoreError> {
        let selected = self.select(module, selection, |kind| kind == DeliveryKind::Cron).await?;
        let ids: Vec<&String> = selected.iter().flat_map(|jobs| &jobs.ids).collect();
        let rows = try_join_all(ids.iter().take(limit).map(|id| self.store.job(id))).await?;
        let deliveries = rows.into_iter().flatten().map(|row| to_delivery(row, module)).collect();
        Ok(DeliveriesResponse { deliveries, total: ids.len() as u64, problems: Vec::new() })
    }

    /// Retries or cancels the jobs of `module` that match a selection, and returns their number.
    pub async fn change(
        &self,
        module: &ModuleName,
        selection: &DeliverySelector,
        action: Action,
    ) -> Result<u64, StoreError> {
        let discards_all = |kind| action == Action::DiscardPending && kind == DeliveryKind::Job;
        let mut total = 0;
        for SelectedJobs { queue, mut ids } in self.select(module, selection, discards_all).await? {
            // A saga is stranded without its reply, so replies must be selected by their method.
            if !action.is_retry() && selection.name.is_none() {
                ids.retain(|id| !is_reply_id(id));
            }
            for chunk in ids.chunks(CHUNK) {
                if action.is_retry() {
                    total += self.store.retry_jobs(chunk, self.clock.now()).await?;
                    self.announce(&queue);
                } else {
                    total += self.store.cancel_jobs(chunk).await?;
                    self.announce_cancellation();
                }
            }
        }
        Ok(total as u64)
    }
}

fn to_delivery(row: JobRow, module: &ModuleName) -> Delivery {
    let job = row.job;
    let mut delivery = Delivery {
        kind: DeliveryKind::Cron.as_str().to_owned(),
        shard: module.to_string(),
        key: Key::new(&job.key).to_string(),
        due_ms: job.due_at.0,
        cron: job.payload.cron,
        ..Delivery::default()
    };
    if let Some((_, name)) = cron_name(&job.queue) {
        name.clone_into(&mut delivery.name);
    } else {
        DeliveryKind::Job.as_str().clone_into(&mut delivery.kind);
        delivery.name = job.id;
        delivery.method = job.queue;
    }
    row.history.describe(delivery)
}
