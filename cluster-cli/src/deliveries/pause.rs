//! The `delivery pause` and `delivery resume` commands.

use outpost_proto::admin::v1::{PauseMethodRequest, PausedMethod};
use serde_json::json;
use tonic::Code;

use crate::{
    admin::Admin,
    args::{common::DataOutput, delivery::PauseArgs},
    error::CliError,
    modify::resolve_author,
    output::Output,
    text::time,
};

pub(super) async fn run(args: &PauseArgs, paused: bool, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let request = PauseMethodRequest {
        method: args.method.clone(),
        paused,
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.clone(),
    };
    let what = if paused { "the pause request" } else { "the resume request" };
    let response = match admin.ask(what, admin.client().pause_method(request)).await {
        // An unknown method is a usage error, like any other unknown name.
        Err(CliError::Server(error)) if error.code() == Code::NotFound => return Err(CliError::Refused(error)),
        result => result?,
    };
    if args.change.output == DataOutput::Json {
        return out.print_json(&json!(response)).await;
    }
    let method = response.method.trim_start_matches('/');
    let text = match (paused, response.changed) {
        (true, true) => format!("paused deliveries to {method}; run `outpost delivery resume {method}` to continue"),
        (true, false) => format!("{method} is already paused"),
        (false, true) => format!("resumed deliveries to {method}"),
        (false, false) => format!("{method} is not paused"),
    };
    out.print_untrusted(&text).await
}

/// Returns a line that says who paused a method, when and why.
pub(crate) fn describe(pause: &PausedMethod) -> String {
    let PausedMethod { method, author, reason, since_ms, .. } = pause;
    let text = format!("{} was paused by {author} at {}", method.trim_start_matches('/'), time(*since_ms));
    if reason.is_empty() { text } else { format!("{text}: {reason}") }
}
