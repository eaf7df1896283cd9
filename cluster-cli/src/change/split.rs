//! `module split`: splits a module or a shard.

use outpost_proto::{admin::v1::SplitRequest, shard::abbreviate};
use serde_json::json;

use super::by;
use crate::{
    admin::Admin,
    args::{common::DataOutput, module::SplitArgs},
    error::CliError,
    names,
    output::Output,
};

pub(crate) async fn run(args: &SplitArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.change.node).await?;
    let module = names::module(&admin.cluster().await?, &args.module)?.name.clone();
    let request = SplitRequest { module, into: args.into.unwrap_or_default(), author: by(&args.change) };
    let split =
        admin.ask("the request to split", admin.client().split(request)).await.map_err(|error| match error {
            CliError::TimedOut { what, limit, .. } => {
                CliError::TimedOut { what, limit, remedy: "the split continues; see `outpost module list --moving`" }
            }
            other => other,
        })?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(split)).await,
        DataOutput::Table => {
            out.print_told(&format!("{} is now {}", args.module, abbreviate(split.shards.iter().map(String::as_str))))
                .await
        }
    }
}
