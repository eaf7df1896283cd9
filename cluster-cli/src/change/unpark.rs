//! `unpark`: retries or cancels parked reminders, events and one-way calls.

use outpost_proto::admin::v1::{ClusterModule, TreeRequest, UnparkRequest};
use serde_json::json;

use super::by;
use crate::{
    admin::Admin,
    args::{common::DataOutput, shards::UnparkArgs},
    error::CliError,
    names,
    output::Output,
    status::printable,
    text::count,
};

pub(crate) async fn run(args: &UnparkArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let cluster = admin.cluster().await?;
    let program = admin.describe().await?;
    let sender = names::courier(&program, &names::module(&cluster, &args.module)?.name);
    let ClusterModule { name: module, state, .. } = names::module(&cluster, &sender)?.clone();
    let look = format!("see `outpost reminders {module} --parked` and `outpost topics {module}`");
    let mut method = None;
    if let Some(name) = &args.method {
        let tree = admin.ask("the question for the backlogs", admin.client().tree(TreeRequest::default())).await?;
        method = Some(names::method_path(&program, &tree, name));
    }
    let request = UnparkRequest {
        module,
        key: args.key.clone().unwrap_or_default(),
        name: method.or_else(|| args.name.clone()).unwrap_or_default(),
        discard: args.discard,
        cancel: args.cancel,
        by: by(&args.change),
        why: args.why.clone(),
    };
    let mut answer = admin.ask("the request to unpark", admin.client().unpark(request)).await?;
    // No node answers for a shard that does not serve.
    if !matches!(&*state, "serving" | "impaired") {
        answer.problems.push(format!("the module is {state}"));
    }
    let calls = count(answer.count as usize, "call");
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(answer)).await?,
        DataOutput::Table if answer.count == 0 && args.discard => {
            out.print("no saved call matches; `outpost topics` shows the senders and methods of all that wait").await?;
        }
        DataOutput::Table if answer.count == 0 => out.print(&format!("no parked call was changed; {look}")).await?,
        DataOutput::Table if args.cancel || args.discard => out.print(&format!("cancelled {calls}")).await?,
        DataOutput::Table => out.print(&format!("{calls} will be made again")).await?,
    }
    if answer.problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!(
        "some calls may still be parked ({look}): {}",
        answer.problems.join("; ")
    ))))
}
