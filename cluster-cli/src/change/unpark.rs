//! `unpark`: retries or cancels parked reminders.

use outpost_proto::admin::v1::{ClusterModule, UnparkRequest};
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
    let ClusterModule { name: module, state, .. } = names::module(&cluster, &args.module)?.clone();
    let look = format!("see `outpost reminders {module} --parked`");
    let request = UnparkRequest {
        module,
        key: args.key.clone().unwrap_or_default(),
        name: args.name.clone().unwrap_or_default(),
        cancel: args.cancel,
        by: by(&args.change),
        why: args.why.clone(),
    };
    let mut answer = admin.ask("the request to unpark", admin.client().unpark(request)).await?;
    // No node answers for a shard that does not serve.
    if !matches!(&*state, "serving" | "impaired") {
        answer.problems.push(format!("the module is {state}"));
    }
    let reminders = count(answer.count as usize, "reminder");
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(answer)).await?,
        DataOutput::Table if answer.count == 0 => out.print(&format!("no parked reminder was changed; {look}")).await?,
        DataOutput::Table if args.cancel => out.print(&format!("cancelled {reminders}")).await?,
        DataOutput::Table => out.print(&format!("{reminders} will fire again")).await?,
    }
    if answer.problems.is_empty() {
        return Ok(());
    }
    Err(CliError::Failed(printable(&format!(
        "some reminders may still be parked ({look}): {}",
        answer.problems.join("; ")
    ))))
}
