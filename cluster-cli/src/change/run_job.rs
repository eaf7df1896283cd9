//! `run`: starts a job before its time.

use outpost_proto::admin::v1::RunJobRequest;

use super::{Operation, ResultText, by};
use crate::{args::topics::RunArgs, error::CliError, names, output::Output};

pub(crate) async fn run(args: &RunArgs, out: &mut Output) -> Result<(), CliError> {
    let Operation { admin, before, .. } = Operation::open(&args.change.node).await?;
    let module = names::module(&before, &args.module)?.name.clone();
    let done = format!("job `{}` will run now; `outpost events -f` tells how it ends", args.job);
    let request = RunJobRequest { module, name: args.job.clone(), by: by(&args.change) };
    let changed = admin.ask("the request to run", admin.client().run_job(request)).await?;
    ResultText { output: args.change.output, done: &done, already: &done }.print(changed, "", out).await
}
