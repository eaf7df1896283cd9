//! The `APP descriptors` subcommand, which writes the descriptors of all services without running any modules.

use std::{
    io::{self, IsTerminal as _, Write as _},
    process::ExitCode,
};

use outpost_core::BoxError;

use super::{exit, report};
use crate::node::app::App;

pub(super) fn run(app: &App) -> ExitCode {
    if io::stdout().is_terminal() {
        report(&app.name, &format!("the output is binary; redirect it, as in `{} descriptors > v1.binpb`", app.name));
        return ExitCode::from(exit::USAGE);
    }
    match write(app) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(&app.name, &format!("failed to write the descriptors: {error}"));
            ExitCode::from(exit::FAILED)
        }
    }
}

fn write(app: &App) -> Result<(), BoxError> {
    let mut sets = Vec::new();
    for module in &app.modules {
        sets.extend(module.grpc_services().filter_map(|service| module.descriptors_of(service)));
    }
    let mut stdout = io::stdout().lock();
    stdout.write_all(&outpost_proto::descriptors::merge(sets)?)?;
    Ok(stdout.flush()?)
}
