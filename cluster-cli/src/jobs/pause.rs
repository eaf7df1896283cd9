//! The `job pause` and `job resume` commands.

use outpost_proto::{
    admin::v1::{PauseMethodRequest, PausedMethod},
    delivery::ALL_DELIVERIES,
};
use serde_json::json;

use super::cron_name;
use crate::{
    admin::Admin,
    args::{common::DataOutput, job::PauseArgs},
    error::CliError,
    modify::author,
    output::Output,
    text::time,
};

pub(super) async fn run(args: &PauseArgs, paused: bool, out: &mut Output) -> Result<(), CliError> {
    if let Some(id) = &args.method
        && cron_name(id).is_some()
    {
        return Err(CliError::InvalidInput(format!(
            "a single cron job cannot be paused; use --all, or run `outpost job cancel {id}` to end its current or next run"
        )));
    }
    let admin = Admin::connect(&args.change.node).await?;
    let request = PauseMethodRequest {
        method: if args.all { ALL_DELIVERIES.to_owned() } else { args.method.clone().unwrap_or_default() },
        paused,
        author: author(&args.change),
        reason: args.reason.text.clone(),
    };
    let what = if paused { "the pause request" } else { "the resume request" };
    let response = admin.ask(what, admin.client().pause_method(request)).await.map_err(CliError::not_found_as_usage)?;
    if args.change.output == DataOutput::Json {
        return out.print_json(&json!(response)).await;
    }
    let method = response.method.trim_start_matches('/');
    let text = match (paused, response.changed) {
        (true, _) if args.all => "paused all jobs; run `outpost job resume --all` to continue".to_owned(),
        (false, _) if args.all => "resumed all jobs, except those of methods that were paused by name".to_owned(),
        (true, true) => format!("paused the jobs of {method}; run `outpost job resume {method}` to continue"),
        (true, false) => format!("{method} is already paused"),
        (false, true) => format!("resumed the jobs of {method}"),
        (false, false) => format!("{method} is not paused"),
    };
    out.print_untrusted(&text).await
}

/// Returns a line that says who paused a method, when and why.
pub(crate) fn describe(pause: &PausedMethod) -> String {
    let PausedMethod { method, author, reason, since_ms, .. } = pause;
    let since = time(*since_ms);
    let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    if method == ALL_DELIVERIES {
        return format!("all jobs were paused by {author} at {since}{reason}; run `outpost job resume --all`");
    }
    format!("{} was paused by {author} at {since}{reason}", method.trim_start_matches('/'))
}
