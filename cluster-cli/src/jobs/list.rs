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
use serde_json::json;
use tonic::Code;

use super::{cron_name, fetch, require_complete, selection::DeliverySelection, summary::DeliverySummary};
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

/// The largest number of jobs that a node returns.
const MAX_PAGE: u16 = 1000;
const HEADERS: [&str; 10] = ["ID", "KIND", "METHOD", "STATE", "TIME", "KEY", "SCHEDULE", "ATTEMPTS", "NODE", "ERROR"];

/// The jobs, calls and reminders that match the filters.
#[derive(Debug, Default, Serialize)]
struct JobListing {
    jobs: Vec<Job>,
    /// Whether more jobs may match than `jobs` holds.
    is_truncated: bool,
    /// The reminders and failed calls that are not in `jobs`.
    deliveries: Vec<Delivery>,
    /// Number of matching deliveries, regardless of the limit.
    total_deliveries: u64,
    problems: Vec<String>,
}

pub(super) async fn run(args: &JobListArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.list.node).await?;
    let FilterArgs { method, module, kind, key, .. } = &args.filter;
    let state = args.state.as_deref().and_then(JobState::from_name);
    let mut summary = None;
    // A delivery has no other states, so the store alone can list the jobs that are in those.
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
    let listing = match (JobListing::fetch(&admin, args, state, &selection).await, &summary) {
        (Ok(listing), _) => listing,
        // Backlogs need neither the store nor the `operate` scope, so show them even if the jobs can't be listed.
        (Err(error), Some(summary)) if method.is_none() => return print_backlogs(args, summary, error, out).await,
        (Err(error), _) => return Err(error),
    };
    if args.list.output == DataOutput::Json {
        let mut value = json!(listing);
        if let Some(summary) = &summary {
            value["methods"] = json!(summary.methods);
            value["backlogs"] = json!(summary.backlogs);
            value["subscribers"] = json!(summary.subscribers);
        }
        out.print_json(&value).await?;
    } else {
        let mut sections = summary.map(|summary| summary.sections()).unwrap_or_default();
        sections.push(listing.text(args.list.limit.into()));
        out.print_untrusted(&sections.join("\n")).await?;
    }
    require_complete("the list may be incomplete", &listing.problems)
}

/// Prints only the backlogs, because listing the jobs has failed with `error`.
async fn print_backlogs(
    args: &JobListArgs,
    summary: &DeliverySummary,
    error: CliError,
    out: &mut Output,
) -> Result<(), CliError> {
    match args.list.output {
        DataOutput::Json => out.print_json(&json!(summary)).await?,
        DataOutput::Table => out.print_untrusted(&summary.sections().join("\n")).await?,
    }
    if !error.has_code(Code::PermissionDenied) {
        return Err(error);
    }
    let _ = writeln!(io::stderr(), "warning: only backlogs are shown: {error}");
    require_complete("the list may be incomplete", &summary.problems)
}

impl JobListing {
    async fn fetch(
        admin: &Admin,
        args: &JobListArgs,
        state: Option<JobState>,
        selection: &DeliverySelection,
    ) -> Result<Self, CliError> {
        let JobsResponse { jobs, is_truncated } = match fetch_jobs(admin, args).await {
            // A method that has been removed can still have a backlog.
            Err(error) if error.has_code(Code::NotFound) && !selection.is_empty() => JobsResponse::default(),
            result => result?,
        };
        let mut listed = match selection.list(admin, state == Some(JobState::DeadLetter), args.list.limit).await {
            // The operator may have access to a method's jobs, but not to the module that sends it events.
            Err(CliError::Server(error)) if args.filter.module.is_none() => {
                return Ok(Self { jobs, is_truncated, problems: vec![error.to_string()], ..Self::default() });
            }
            result => result?,
        };
        let unlisted = listed.total.saturating_sub(listed.deliveries.len() as u64);
        listed.deliveries.retain(|delivery| match job_id(delivery) {
            None => state != Some(JobState::Scheduled) || !delivery.is_dead_letter,
            // This finds the failed jobs that a large backlog has pushed off the page.
            Some(id) => is_truncated && state != Some(JobState::Scheduled) && jobs.iter().all(|job| job.id != id),
        });
        let total_deliveries = unlisted + listed.deliveries.len() as u64;
        Ok(Self { jobs, is_truncated, deliveries: listed.deliveries, total_deliveries, problems: listed.problems })
    }

    fn text(&self, limit: usize) -> String {
        let mut rows: Vec<_> = self.jobs.iter().map(job_row).chain(self.deliveries.iter().map(delivery_row)).collect();
        if rows.is_empty() {
            return "no matching jobs found\n".to_owned();
        }
        rows.sort_by_key(|(urgency, _)| *urgency);
        let has_more = self.is_truncated || rows.len() > limit || self.total_deliveries > self.deliveries.len() as u64;
        let mut text = table(HEADERS, rows.into_iter().take(limit).map(|(_, cells)| cells));
        if has_more {
            text += "more not shown; raise --limit, or filter with --state, --method or --key\n";
        }
        let mut filters = BTreeSet::new();
        for job in self.jobs.iter().filter(|job| job.state == JobState::DeadLetter.as_str()) {
            filters.insert(filter_of(job_kind(job), &job.method, &job.module));
        }
        for delivery in self.deliveries.iter().filter(|delivery| delivery.is_dead_letter) {
            filters.insert(filter_of(&delivery.kind, &delivery.method, module_of(delivery)));
        }
        for filter in filters {
            text += &format!(
                "to resolve dead letters, run `outpost job retry {filter}` or `outpost job cancel {filter}`\n"
            );
        }
        text
    }
}

/// Returns the jobs in the jobs table that match the filters.
async fn fetch_jobs(admin: &Admin, args: &JobListArgs) -> Result<JobsResponse, CliError> {
    let FilterArgs { method, module, kind, key, name } = &args.filter;
    // The node only filters by method and state, so we apply the other filters to as many jobs as it will return.
    let needs_full_page = module.is_some() || kind.is_some() || key.is_some();
    let request = JobsRequest {
        method: method.clone().unwrap_or_default(),
        state: args.state.clone().unwrap_or_default(),
        limit: if needs_full_page { MAX_PAGE } else { args.list.limit }.into(),
        ..JobsRequest::default()
    };
    if kind.as_deref().is_some_and(|kind| !is_in_jobs_table(kind)) {
        return Ok(JobsResponse::default());
    }
    let mut page = fetch(admin, request).await?;
    page.jobs.retain(|job| {
        module.as_ref().is_none_or(|module| job.module == *module)
            && kind.as_ref().is_none_or(|kind| job_kind(job) == kind)
            && key.as_ref().is_none_or(|key| job.key == *key)
            && name.as_ref().is_none_or(|name| cron_name(&job.id).is_some_and(|(_, own)| own == name))
    });
    page.is_truncated |= page.jobs.len() > args.list.limit.into();
    page.jobs.truncate(args.list.limit.into());
    Ok(page)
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

/// Returns the arguments that select a dead letter, along with the others of its method or kind.
fn filter_of(kind: &str, method: &str, module: &str) -> String {
    if kind == DeliveryKind::Call.as_str() || kind == DeliveryKind::Job.as_str() {
        format!("--method {}", method.trim_start_matches('/'))
    } else {
        format!("--module {module} --kind {kind}")
    }
}

/// The order of the rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    DeadLetter,
    Failing,
    Pending,
    Finished,
}

impl Urgency {
    fn of(state: &str, error: &str) -> Self {
        match JobState::from_name(state) {
            Some(JobState::DeadLetter) => Self::DeadLetter,
            Some(state) if state.is_finished() => Self::Finished,
            _ if error.is_empty() => Self::Pending,
            _ => Self::Failing,
        }
    }
}

fn job_row(job: &Job) -> (Urgency, [String; 10]) {
    let cells = [
        job.id.clone(),
        job_kind(job).to_owned(),
        dash(job.method.trim_start_matches('/')),
        job.state.clone(),
        time(job.due_ms),
        dash(&job.key.escape_debug().to_string()),
        dash(&job.cron),
        job.attempts.len().to_string(),
        dash(job.attempts.last().map_or("", |attempt| &attempt.node)),
        dash(&job.error),
    ];
    (Urgency::of(&job.state, &job.error), cells)
}

fn delivery_row(delivery: &Delivery) -> (Urgency, [String; 10]) {
    let Delivery { kind, name, .. } = delivery;
    let state = if delivery.is_dead_letter { JobState::DeadLetter } else { JobState::Scheduled }.as_str();
    let schedule = match delivery.every_ms {
        0 => dash(&delivery.cron),
        every_ms => humantime::format_duration(Duration::from_millis(every_ms)).to_string(),
    };
    let cells = [
        dash(&job_id(delivery).unwrap_or_default()),
        if kind == DeliveryKind::Reminder.as_str() { format!("{kind} {name}") } else { kind.clone() },
        dash(delivery.method.trim_start_matches('/')),
        state.to_owned(),
        time(delivery.due_ms),
        dash(&delivery.key.escape_debug().to_string()),
        schedule,
        delivery.attempts.to_string(),
        dash(""),
        dash(&delivery.error),
    ];
    (Urgency::of(state, &delivery.error), cells)
}
