//! Application-defined subcommands, such as `APP migrate`.

use std::process::ExitCode;

use clap::{Arg, ArgMatches};
use outpost_call::observe::app_metrics::Metrics;
use outpost_core::config::Configuration;
use outpost_module::{NodeFactoryInputs, Resources, StartError, build_resources};

use super::{block_on, exit, log, report};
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
    log::to_stderr(&loaded, false);
    let arguments = matches.get_many(ARGUMENTS).unwrap_or_default().cloned().collect();
    let metrics = Metrics::default();
    let limit = loaded.settings.node.start_timeout.get();
    let settings = loaded.settings.clone();
    block_on(&settings, async {
        let providers = needed_by(function, &app.providers);
        #[cfg_attr(not(feature = "sqlx"), expect(unused_mut, reason = "only a database is added"))]
        let mut resources = Resources::default();
        #[cfg(feature = "sqlx")]
        if function.requirements.uses_db || providers.iter().any(|provider| provider.requirements.uses_db) {
            resources.add(std::sync::Arc::new(app.connect_for_command(&loaded).await?));
        }
        let resources = build_resources(resources, providers, loaded.resources, &metrics, limit).await?;
        let Err(error) = function.run(NodeFactoryInputs { config: None, resources, metrics, arguments }).await else {
            return Ok(ExitCode::SUCCESS);
        };
        report(&app.name, &format!("command `{}` failed: {error}", function.name));
        Ok(ExitCode::from(exit::FAILED))
    })?
}
