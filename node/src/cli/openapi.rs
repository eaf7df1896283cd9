//! `APP openapi`: prints the JSON API, without running a module.

use std::{collections::BTreeMap, process::ExitCode};

use outpost_json::{Api, Comments, openapi};

use super::{check, json, print};
use crate::{
    config::Settings, context::descriptors, module::program::Program, node::app::App, server::reflection::given_for,
};

pub(super) fn run(app: &App, program: &Program, settings: &Settings) -> Result<ExitCode, String> {
    let warn = |problem: &str| eprintln!("{}: warning: {problem}", app.name);
    let open = check::structure(app, program, settings)?.open;
    let given: Vec<_> = app.modules.iter().flat_map(|module| module.descriptors.iter().copied()).collect();
    let mut known = BTreeMap::new();
    for service in app
        .modules
        .iter()
        .filter(|module| module.mount.is_none() && open.contains(module.name.as_str()))
        .flat_map(|module| &module.services)
    {
        match given_for(service, &given).or_else(|| descriptors::of(service)) {
            Some(set) => drop(known.insert(service.clone(), set)),
            None => warn(&format!("`{service}` is left out; give its module `.descriptors(..)`")),
        }
    }
    let api = Api::new(&known, outpost_proto::descriptors::decode);
    for problem in api.problems.iter() {
        warn(problem);
    }
    let mut comments = Comments::default();
    for (service, set) in &known {
        comments.add(descriptors::comments(service).unwrap_or(set));
    }
    Ok(print(&json(&openapi(&api, &comments, &app.name, &app.version))))
}
