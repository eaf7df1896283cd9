//! The `module split` command, which splits a module or shard into smaller shards.

use outpost_proto::{admin::v1::SplitRequest, shard::abbreviate};
use serde_json::json;

use super::author;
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
    let request = SplitRequest { module, into: args.into.unwrap_or_default(), author: author(&args.change) };
    // The node only responds once the new shards exist, so a timeout here usually means that the split is slow rather
    // than that the node is unreachable.
    let split = admin.ask("the split request", admin.client().split(request)).await.map_err(|error| match error {
        CliError::TimedOut { what, limit, .. } => CliError::TimedOut {
            what,
            limit,
            remedy: "the split continues in the background (see `outpost module list --moving`)",
        },
        other => other,
    })?;
    match args.change.output {
        DataOutput::Json => out.print_json(&json!(split)).await,
        DataOutput::Table => {
            out.print_untrusted(&format!(
                "{} split into {}",
                args.module,
                abbreviate(split.shards.iter().map(String::as_str))
            ))
            .await
        }
    }
}
