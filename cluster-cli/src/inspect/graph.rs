//! The `module graph` command, which shows the dependencies between modules along with their call rates.

use serde_json::json;

use crate::{
    admin::Admin,
    args::module::{GraphArgs, GraphOutput},
    error::CliError,
    names,
    output::Output,
    traffic,
};

pub(crate) async fn run(args: &GraphArgs, out: &mut Output) -> Result<(), CliError> {
    let admin = Admin::connect(&args.node).await?;
    if let Some(module) = &args.callers_of {
        names::module(&admin.cluster().await?, module)?;
    }
    let rates = traffic::measure(&admin, args.window).await?;
    let graph = rates
        .graph(&admin.describe().await?)
        .filter(args.cycles, args.callers_of.as_ref())
        .map_err(CliError::InvalidInput)?;
    let idle = if rates.flows.is_empty() { "\nno calls observed; use --window to sample for longer" } else { "" };
    match args.output {
        GraphOutput::Table => out.print_untrusted(&(graph.table() + idle)).await,
        GraphOutput::Json => out.print_json(&json!(graph)).await,
        GraphOutput::Mermaid => out.print_untrusted(&graph.mermaid()).await,
        GraphOutput::Dot => out.print_untrusted(&graph.dot()).await,
    }
}
