//! The `APP openapi` subcommand, which prints an OpenAPI document without running any modules.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

use outpost_call::context::descriptors;
use outpost_core::config::Settings;
use outpost_json::{Comments, JsonApi, openapi};

use super::{
    check::{self, CheckError},
    json, print,
};
use crate::{module::program::Program, node::app::App};

pub(super) fn run(app: &App, program: &Program, settings: &Settings) -> Result<ExitCode, CheckError> {
    let open = check::client_methods(app, program, settings)?;
    let mut known = BTreeMap::new();
    for module in app.modules.iter().filter(|module| open.contains_key(module.name.as_str())) {
        for service in module.grpc_services() {
            match module.descriptors_of(service) {
                Some(set) => drop(known.insert(service.clone(), set)),
                None => warn(
                    app,
                    &format!(
                        "skipping service `{service}` because it has no descriptors; register its module with \
                     `.descriptors(..)`"
                    ),
                ),
            }
        }
    }
    let api = JsonApi::new(&known, outpost_proto::descriptors::decode);
    for problem in api.problems.iter() {
        warn(app, problem);
    }
    let mut comments = Comments::default();
    for (service, set) in &known {
        comments.add(descriptors::comments(service).unwrap_or(set));
    }
    if open.is_empty() {
        warn(app, "the program has no public methods; register a module with `.public()` or `.public_methods([..])`");
    }
    let paths: BTreeSet<String> = open.into_values().flatten().collect();
    Ok(print(&json(&openapi(&api, |path| paths.contains(path), &comments, &app.name, &app.version))))
}

fn warn(app: &App, problem: &str) {
    eprintln!("{}: warning: {problem}", app.name);
}
