//! The `job list` command, which prints the backlogs, followed by one table of jobs, calls and reminders.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    time::Duration,
};

use outpost_proto::{
    admin::v1::{Delivery, Job, JobsRequest, JobsResponse},
    delivery::{DeliveryKind, JobState},
};
use serde::Serialize;
use serde_json::{Value, json};
use tonic::Code;

use super::{
    fetch, require_complete,
    selection::{DeliverySelection, check_name, delivery_filter},
    summary::DeliverySummary,
};
use crate::{
    admin::Admin,
    args::{
        common::DataOutput,
        job::{FilterArgs, JobListArgs},
    },
    error::CliError,
    names,
    output::Output,
    text::{dash, table, time},
};

const HEADERS: [&str; 10] = ["ID", "KIND", "METHOD", "STATE", "TIME", "KEY", "SCHEDULE", "ATTEMPTS", "NODE", "ERROR"];

/// The jobs, calls and reminders that match the filters.
#[derive(Debug, Default, Serialize)]
struct JobListing {
    jobs: Vec<Job>,
    /// Whether more jobs may match than `jobs` holds.
    is_truncated: bool,
    /// The reminders and the failed calls that have no ID.
    deliveries: Vec<Delivery>,
    /// Number of matching reminders, cron jobs and failures, with or without an ID, regardless of the limit.
    total: u64,
    /// The failed jobs that a large backlog has pushed out of `jobs`. Less is known about them, so only the table has them.
    #[serde(skip)]
    displaced: Vec<Delivery>,
    /// Whether the limit has left out reminders or failures.
    #[serde(skip)]
    has_more_deliveries: bool,
    problems: Vec<String>,
}

pub(super) async fn run(args: &JobListArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    check_name(&admin, &args.filter).await?;
    let FilterArgs { method, module, kind, key, .. } = &args.filter;
    let state = args.state.as_deref().and_then(JobState::from_name);
    let mut summary = None;
    // A reminder or a failed call is either scheduled or a dead letter.
    let selection = if !matches!(state, None | Some(JobState::Scheduled | JobState::DeadLetter)) {
        if let Some(module) = module {
            names::module(&admin.cluster().await?, module)?;
        }
        DeliverySelection::default()
    } else if module.is_some() {
        DeliverySelection::resolve(&admin, &args.filter).await?
    } else {
        let mut fetched = DeliverySummary::fetch(&admin).await?;
        let mut selection = DeliverySelection::in_cluster(&fetched, &args.filter)?;
        if let Some(method) = method {
            fetched.keep_only(method)?;
        } else if state != Some(JobState::DeadLetter) {
            selection.add_stateful_modules(&admin.cluster().await?);
        }
        if state.is_none() && kind.is_none() && key.is_none() {
            summary = Some(fetched);
        }
        selection
    };
    let mut sections = summary.as_ref().map(DeliverySummary::sections).unwrap_or_default();
    let mut value = summary.as_ref().map_or(json!({}), |summary| json!(summary));
    let problems = match (JobListing::fetch(&admin, args, state, &selection).await, summary) {
        (Ok(listing), summary) => {
            if let (Value::Object(all), Value::Object(fields)) = (&mut value, json!(listing)) {
                all.extend(fields);
            }
            let has_backlog = summary.is_some_and(|summary| summary.methods.iter().any(|it| it.calls.pending > 0));
            sections.push(listing.text(args, has_backlog));
            listing.problems
        }
        // Backlogs need neither the `operate` scope nor the store, so show them even if the jobs can't be listed.
        (Err(error), Some(summary)) if error.has_code(Code::PermissionDenied) => {
            let _ = writeln!(io::stderr(), "warning: only backlogs are shown: {error}");
            summary.problems
        }
        (Err(error), Some(summary)) if method.is_none() => [summary.problems, vec![error.to_string()]].concat(),
        (Err(error), _) => return Err(error),
    };
    value["problems"] = json!(problems);
    match args.list.output {
        DataOutput::Json => out.print_json(&value).await?,
        DataOutput::Table => out.print_untrusted(&sections.join("\n")).await?,
    }
    require_complete("the list may be incomplete", &problems)
}

impl JobListing {
    async fn fetch(
        admin: &Admin,
        args: &JobListArgs,
        state: Option<JobState>,
        selection: &DeliverySelection,
    ) -> Result<Self, CliError> {
        let JobsResponse { jobs, is_truncated, .. } = match fetch_jobs(admin, args).await {
            // A method that has been removed can still have a backlog.
            Err(error) if error.has_code(Code::NotFound) && !selection.is_empty() => JobsResponse::default(),
            result => result?,
        };
        let listed = match selection.list(admin, state == Some(JobState::DeadLetter), args.list.limit).await {
            // The operator may have access to a method's jobs, but not to the module that sends it events.
            Err(CliError::Server(error)) if args.filter.module.is_none() => {
                return Ok(Self { jobs, is_truncated, problems: vec![error.to_string()], ..Self::default() });
            }
            result => result?,
        };
        let mut listing = Self {
            jobs,
            is_truncated,
            total: listed.total,
            has_more_deliveries: listed.total > listed.deliveries.len() as u64,
            problems: listed.problems,
            ..Self::default()
        };
        let only_scheduled = state == Some(JobState::Scheduled);
        if only_scheduled {
            listing.total = listing.total.saturating_sub(selection.list(admin, true, 1).await?.total);
        }
        for delivery in listed.deliveries {
            if only_scheduled && delivery.is_dead_letter {
                continue;
            }
            let Some(id) = job_id(&delivery) else {
                listing.deliveries.push(delivery);
                continue;
            };
            if is_truncated && !only_scheduled && listing.jobs.iter().all(|job| job.id != id) {
                listing.displaced.push(delivery);
            }
        }
        Ok(listing)
    }

    fn text(&self, args: &JobListArgs, has_backlog: bool) -> String {
        let limit = args.list.limit.into();
        let mut rows: Vec<JobRow> = self.jobs.iter().map(JobRow::of_job).collect();
        rows.extend(self.deliveries.iter().chain(&self.displaced).map(JobRow::of_delivery));
        if rows.is_empty() && self.is_truncated {
            return "the first jobs belong to modules that you have no permission for; add --module\n".to_owned();
        }
        if rows.is_empty() && has_backlog {
            return "calls that have no ID are only listed one by one once they have failed\n".to_owned();
        }
        if rows.is_empty() {
            return "no matching jobs found\n".to_owned();
        }
        rows.sort_by_key(JobRow::rank);
        let has_more = self.is_truncated || rows.len() > limit || self.has_more_deliveries;
        let mut text = table(HEADERS, rows.iter().take(limit).map(JobRow::cells));
        if has_more {
            text += "more not shown; raise --limit, or filter with --state, --method or --key\n";
        }
        let dead_letters = rows.iter().filter(|row| row.job.state == JobState::DeadLetter.as_str());
        for filter in dead_letters.map(|row| row.filter(&args.filter)).collect::<BTreeSet<_>>() {
            text += &format!(
                "to resolve dead letters, run `outpost job retry {filter}` or `outpost job cancel {filter}`\n"
            );
        }
        text
    }
}

/// Returns the jobs in the jobs table that match the filters.
async fn fetch_jobs(admin: &Admin, args: &JobListArgs) -> Result<JobsResponse, CliError> {
    let request = JobsRequest {
        method: args.filter.method.clone().unwrap_or_default(),
        state: args.state.clone().unwrap_or_default(),
        limit: args.list.limit.into(),
        module: args.filter.module.clone().unwrap_or_default(),
        filter: Some(delivery_filter(&args.filter)),
        ..JobsRequest::default()
    };
    let response = fetch(admin, request).await?;
    let FilterArgs { module, kind, key, .. } = &args.filter;
    if !response.is_filtered && (module.is_some() || kind.is_some() || key.is_some()) {
        return Err(CliError::Failed(
            "the node is too old to filter jobs by --module, --kind or --key; upgrade it, or use --method".to_owned(),
        ));
    }
    Ok(response)
}

fn is_in_jobs_table(kind: &str) -> bool {
    kind == DeliveryKind::Job.as_str() || kind == DeliveryKind::Cron.as_str()
}

fn job_kind(job: &Job) -> &'static str {
    if job.method.is_empty() { DeliveryKind::Cron.as_str() } else { DeliveryKind::Job.as_str() }
}

fn module_of(delivery: &Delivery) -> &str {
    delivery.shard.split('/').next().unwrap_or_default()
}

/// Returns the ID that `job get` accepts for a delivery, if it has one.
fn job_id(delivery: &Delivery) -> Option<String> {
    if delivery.kind == DeliveryKind::Cron.as_str() {
        return Some(format!("cron:{}:{}", module_of(delivery), delivery.name));
    }
    is_in_jobs_table(&delivery.kind).then(|| delivery.name.clone())
}

/// A row of the table, which shows a delivery like any other job.
struct JobRow {
    job: Job,
    kind: String,
    /// The name of a reminder.
    name: String,
    attempts: usize,
}

impl JobRow {
    fn of_job(job: &Job) -> Self {
        Self { job: job.clone(), kind: job_kind(job).to_owned(), name: String::new(), attempts: job.attempts.len() }
    }

    fn of_delivery(delivery: &Delivery) -> Self {
        let Delivery { kind, name, method, key, due_ms, every_ms, mut cron, error, .. } = delivery.clone();
        if every_ms > 0 {
            cron = humantime::format_duration(Duration::from_millis(every_ms)).to_string();
        }
        let id = job_id(delivery).unwrap_or_default();
        let module = module_of(delivery).to_owned();
        let state = if delivery.is_dead_letter { JobState::DeadLetter } else { JobState::Scheduled }.as_str().into();
        let name = if kind == DeliveryKind::Reminder.as_str() { name } else { String::new() };
        let job = Job { id, method, module, state, key, due_ms, cron, error, ..Job::default() };
        Self { job, kind, name, attempts: delivery.attempts as usize }
    }

    /// Sorts dead letters first, followed by failing, healthy and finished jobs.
    fn rank(&self) -> u8 {
        match JobState::from_name(&self.job.state) {
            Some(JobState::DeadLetter) => 0,
            Some(state) if state.is_finished() => 3,
            _ if self.job.error.is_empty() => 2,
            _ => 1,
        }
    }

    /// Returns the arguments that select this row, along with the others of its method or kind that match `listed`.
    fn filter(&self, listed: &FilterArgs) -> String {
        let mut filter = listed.clone();
        let has_method = self.kind == DeliveryKind::Call.as_str() || self.kind == DeliveryKind::Job.as_str();
        if has_method && listed.name.is_none() {
            filter.method = Some(self.job.method.trim_start_matches('/').to_owned());
        } else {
            filter.module = Some(self.job.module.clone());
            filter.kind = Some(self.kind.clone());
        }
        filter.to_command_line()
    }

    fn cells(&self) -> [String; 10] {
        let Self { job, kind, name, attempts } = self;
        [
            dash(&job.id),
            format!("{kind} {name}").trim_end().to_owned(),
            dash(job.method.trim_start_matches('/')),
            job.state.clone(),
            time(job.due_ms),
            dash(&job.key.escape_debug().to_string()),
            dash(&job.cron),
            attempts.to_string(),
            dash(job.attempts.last().map_or("", |attempt| &attempt.node)),
            dash(&job.error),
        ]
    }
}
