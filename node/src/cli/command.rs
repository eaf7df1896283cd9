//! Application-defined subcommands, such as `APP migrate`.

use std::process::ExitCode;

use clap::{Arg, ArgMatches};
use outpost_call::observe::app_metrics::Metrics;
use outpost_core::config::Configuration;
use outpost_module::{NodeFactoryInputs, StartError, build_resources};

use super::{exit, log, report, runtime};
use crate::node::{
    app::App,
    functions::{CustomCommand, needed_by},
};

const ARGUMENTS: &str = "ARGUMENTS";

/// Builds the clap definition of an application-defined subcommand.
pub(super) fn describe(command: &CustomCommand) -> clap::Command {
    let arguments = Arg::new(ARGUMENTS)
        .num_args(0..)
        .help("Arguments for the command. Use `--` before any that start with a hyphen");
    clap::Command::new(command.function.name.clone()).about(command.about.clone()).arg(arguments)
}

/// Builds the resources that the command depends on, then runs it.
pub(super) fn run(
    app: &App,
    CustomCommand { function, .. }: &CustomCommand,
    matches: &ArgMatches,
    loaded: Configuration,
) -> Result<ExitCode, StartError> {
    log::to_stderr(&loaded.settings.log, false);
    let Some(runtime) = runtime(&app.name, &loaded.settings) else { return Ok(ExitCode::from(exit::FAILED)) };
    let arguments = matches.get_many(ARGUMENTS).unwrap_or_default().cloned().collect();
    let metrics = Metrics::default();
    let limit = loaded.settings.node.start_timeout.get();
    runtime.block_on(async {
        let resources = build_resources(needed_by(function, &app.providers), loaded.resources, &metrics, limit).await?;
        let Err(error) = function.run(NodeFactoryInputs { config: None, resources, metrics, arguments }).await else {
            return Ok(ExitCode::SUCCESS);
        };
        report(&app.name, &format!("command `{}` failed: {error}", function.name));
        Ok(ExitCode::from(exit::FAILED))
    })
}
