//! The `entity delete --prefix`, `entity deletions` and `entity release` commands.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outpost_proto::{
    admin::v1::{DeletionsRequest, DeletionsResponse, PrefixDeletion, PrefixRequest},
    delivery::JOBS_MODULE,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::display_key;
use crate::{
    admin::Admin,
    args::{
        common::{DataOutput, NodeArgs},
        entity::{DeleteArgs, DeletionsArgs, ReleaseArgs},
    },
    ask::confirm,
    error::CliError,
    modify::resolve_author,
    names,
    output::Output,
    screen::ProgressDisplay,
    text::{list, table},
};

/// Interval at which the progress of a deletion is read.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_HINT: &str = "the deletion continues in the background (run `outpost entity deletions` to follow it)";

/// Connects to the cluster and checks that the modules exist.
async fn connect(node: &NodeArgs, modules: &[String]) -> Result<Admin, CliError> {
    let admin = Admin::connect(node).await?;
    let cluster = admin.cluster().await?;
    for module in modules.iter().filter(|module| *module != JOBS_MODULE) {
        names::module(&cluster, module)?;
    }
    Ok(admin)
}

async fn read(admin: &Admin, request: DeletionsRequest) -> Result<DeletionsResponse, CliError> {
    admin.get("the deletion list request", admin.client().deletions(request)).await
}

pub(super) async fn delete(args: &DeleteArgs, prefix: &str, out: &mut Output) -> Result<(), CliError> {
    let admin = connect(&args.change.node, &args.modules).await?;
    let scope = if args.modules.is_empty() { "all durable modules".to_owned() } else { list(&args.modules) };
    let question = format!("Permanently delete every entity whose key starts with {prefix:?} from {scope}?");
    if !args.yes && !confirm(&question) {
        return Err(CliError::InvalidInput(format!(
            "the deletion of prefix {prefix:?} from {scope} was not confirmed; pass --yes to delete without a prompt"
        )));
    }
    let request = PrefixRequest {
        prefix: prefix.into(),
        modules: args.modules.clone(),
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.clone(),
    };
    let modules = admin.ask("the deletion request", admin.client().delete_prefix(request)).await?.modules;
    let mut result = Ok(());
    if let Some(limit) = args.wait.limit() {
        result = wait(&admin, prefix, &modules, limit).await;
    }
    let is_done = args.wait.limit().is_some() && result.is_ok();
    if args.change.output == DataOutput::Json {
        // Print the result even if waiting failed, so that scripts can see that the deletion has started.
        let state = if is_done { "done" } else { "deleting" };
        out.print_json(&json!({"prefix": prefix, "modules": modules, "state": state})).await?;
        return result;
    }
    result?;
    let text = if is_done {
        format!("deleted prefix {prefix:?} from {}; it stays blocked until `outpost entity release`", list(&modules))
    } else {
        format!("deleting prefix {prefix:?} from {}; run `outpost entity deletions` to follow it", list(&modules))
    };
    out.print_untrusted(&text).await
}

/// Waits for a deletion to finish, and reports its progress on stderr.
async fn wait(admin: &Admin, prefix: &str, modules: &[String], limit: Duration) -> Result<(), CliError> {
    let request = DeletionsRequest { prefix: Some(prefix.into()), modules: modules.to_vec(), limit: 1 };
    let what = format!("the deletion of prefix {prefix:?}");
    let progress_hint = PROGRESS_HINT.to_owned();
    let mut last = "0% done".to_owned();
    tokio::select! {
        result = poll_until_done(admin, &request, &mut last) => result,
        () = sleep(limit) => Err(CliError::WaitTimedOut { what, limit, last, progress_hint }),
        Ok(()) = tokio::signal::ctrl_c() => Err(CliError::Interrupted { what, progress_hint }),
    }
}

/// Polls until the deletion has finished, and keeps a description of its progress in `last`.
async fn poll_until_done(admin: &Admin, request: &DeletionsRequest, last: &mut String) -> Result<(), CliError> {
    let start_time = Instant::now();
    let mut screen = ProgressDisplay::stderr();
    loop {
        *last = match read(admin, request.clone()).await {
            Ok(listed) => match listed.deletions.first() {
                Some(deletion) if !deletion.pending_modules.is_empty() => {
                    format!("{}% done, waiting for {}", deletion.percent, list(&deletion.pending_modules))
                }
                // The node lists a deletion until it is released, and only a finished deletion can be released.
                _ => return Ok(()),
            },
            Err(CliError::Server(response)) if response.code() == Code::Unavailable => response.to_string(),
            Err(error) => return Err(error),
        };
        screen.more(start_time.elapsed(), last);
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn deletions(args: &DeletionsArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = connect(&args.node, &args.modules).await?;
    let prefix = args.prefix.clone().map(String::into_bytes);
    let request = DeletionsRequest { prefix, modules: args.modules.clone(), limit: args.limit };
    let DeletionsResponse { deletions, total } = read(&admin, request).await?;
    if args.output == DataOutput::Json {
        let records: Vec<Value> = deletions.iter().map(record).collect();
        return out.print_json(&json!({"total": total, "deletions": records})).await;
    }
    if deletions.is_empty() {
        return out.print("no deleted prefixes found").await;
    }
    let mut text = table(["PREFIX", "STATE", "PROGRESS", "AGE", "MODULES", "WAITING FOR"], deletions.iter().map(cells));
    if total > deletions.len() as u64 {
        text += &format!("showing {} of {total}; pass --limit to see more, or --prefix to find one\n", deletions.len());
    }
    out.print_untrusted(&text).await
}

fn state(deletion: &PrefixDeletion) -> &'static str {
    if deletion.pending_modules.is_empty() { "done" } else { "deleting" }
}

fn record(deletion: &PrefixDeletion) -> Value {
    let mut record = json!(deletion);
    record["prefix"] = json!(String::from_utf8_lossy(&deletion.prefix));
    record["state"] = json!(state(deletion));
    record
}

fn cells(deletion: &PrefixDeletion) -> [String; 6] {
    #[expect(clippy::disallowed_methods, reason = "the time of a request is wall-clock time")]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let age = match now.as_secs().saturating_sub(deletion.requested_ms / 1000) {
        seconds @ 0..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds @ 7200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    };
    [
        display_key(&deletion.prefix),
        state(deletion).to_owned(),
        format!("{}%", deletion.percent),
        age,
        list(&deletion.modules),
        list(&deletion.pending_modules),
    ]
}

pub(super) async fn release(args: &ReleaseArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = connect(&args.change.node, &args.modules).await?;
    let prefix = args.prefix.as_str();
    let request = PrefixRequest {
        prefix: prefix.into(),
        modules: args.modules.clone(),
        author: resolve_author(args.change.author.as_deref()),
        reason: args.reason.clone(),
    };
    let modules = admin.ask("the release request", admin.client().release_prefix(request)).await?.modules;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!({"prefix": prefix, "modules": modules, "state": "released"})).await,
        DataOutput::Table => out.print_untrusted(&format!("released prefix {prefix:?} in {}", list(&modules))).await,
    }
}
