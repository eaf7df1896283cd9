//! Runs a command that the application has added, such as `APP migrate`.

use std::process::ExitCode;

use clap::{Arg, ArgMatches};

use super::{exit, log, report, runtime};
use crate::{
    config::Configuration,
    module::{NodeSupply, StartError, build_resources},
    node::{
        app::App,
        functions::{Command, needed_by},
    },
    observe::own_metrics::Metrics,
};

const ARGUMENTS: &str = "ARGUMENTS";

/// Describes a command for `--help`.
pub(super) fn describe(command: &Command) -> clap::Command {
    let arguments = Arg::new(ARGUMENTS).num_args(0..).help("Words for the command; those with a hyphen follow `--`");
    clap::Command::new(command.function.name.clone()).about(command.about.clone()).arg(arguments)
}

pub(super) fn run(
    app: &App,
    Command { function, .. }: &Command,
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
        let Err(error) = function.run(NodeSupply { config: None, resources, metrics, arguments }).await else {
            return Ok(ExitCode::SUCCESS);
        };
        report(&app.name, &format!("`{}` has failed: {error}", function.name));
        Ok(ExitCode::from(exit::FAILED))
    })
}
