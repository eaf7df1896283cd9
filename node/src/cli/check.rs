//! Runs `APP check`: reads the files, and prints what [`architecture`](crate::architecture) finds.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, UNIX_EPOCH},
};

use clap::{Args, ValueEnum};
use outpost_proto::{admin::v1::Subscriber, id::ModuleName};

use super::{exit, json, print};
use crate::{
    BoxError,
    architecture::{Day, Finding, Rules, Structure, excuses},
    config::{AuthMode, Settings},
    machine::clock,
    module::program::Program,
    node::{app::App, subscribers},
    security::{caller_policy::Policy, callers::fits},
};

pub(super) const EXAMPLES: &str = "\
Examples:
  APP check --set auth.policy=callers.toml
  APP check --baseline 2030-12-31 >> architecture.toml      excuses today's violations until that day
  APP check --since <(git show main:architecture.toml)      fails if the exceptions have grown

Exit codes: 0 the program keeps the rules; 1 it does not; 2 a file or an argument is wrong; 3 the modules do not fit together.";

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// The file with the rules. An empty file forbids circles, and nothing else.
    #[arg(default_value = "architecture.toml")]
    rules: PathBuf,
    /// An earlier version of that file. Exceptions that are new, wider or longer fail the check.
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// Prints an exception until this day for each violation, to add to rules that have none yet.
    #[arg(long, value_name = "DAY", conflicts_with_all = ["since", "output"])]
    baseline: Option<Day>,
    /// How to print the findings.
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Output {
    #[default]
    Text,
    Json,
}

/// The reasons why a check can't run.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("there is no {}; name the file with the rules, or begin with an empty one", .0.display())]
    NoRules(PathBuf),
    #[error("can't read {}: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}: {error}", path.display())]
    Invalid { path: PathBuf, error: BoxError },
    #[error("{0} is over; choose the day by which the violations will be gone")]
    DayIsOver(Day),
    #[error("{} has a baseline already, which may only shrink; fix the new violations", .0.display())]
    HasBaseline(PathBuf),
    /// The date of the system clock can't be parsed.
    #[error(transparent)]
    Clock(BoxError),
}

/// Checks the program. The error describes a file that can't be used.
pub(super) fn run(args: &CheckArgs, app: &App, program: &Program, settings: &Settings) -> Result<ExitCode, CheckError> {
    let file = args.rules.display();
    if !args.rules.exists() {
        return Err(CheckError::NoRules(args.rules.clone()));
    }
    let rules = read(&args.rules, Rules::parse)?;
    let violations = rules
        .violations(&structure(app, program, settings)?)
        .map_err(|error| CheckError::Invalid { path: args.rules.clone(), error: error.into() })?;
    let today = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_millis(clock::wall().0)).to_string();
    let today = today.parse::<Day>().map_err(|error| CheckError::Clock(error.into()))?;
    match args.baseline {
        Some(until) if until < today => return Err(CheckError::DayIsOver(until)),
        Some(until) if rules.exceptions() == 0 => return Ok(print(&excuses(&violations, until))),
        Some(_) => return Err(CheckError::HasBaseline(args.rules.clone())),
        None => {}
    }
    let earlier = args.since.as_deref().map(|path| read(path, Rules::parse)).transpose()?;
    let findings = rules.findings(&violations, today, earlier.as_ref());
    let policy = settings.auth.policy.as_ref().map(|path| path.display().to_string());
    let modules = program.calls.len();
    let exceptions = rules.exceptions();
    let events = events(app, program);
    let printed = print(&match args.output {
        Output::Json => json(
            &serde_json::json!({"findings": findings, "exceptions": exceptions, "policy": policy, "events": events}),
        ),
        Output::Text => format!(
            "{}{}{}: {modules} modules against {file}{}; findings: {}, exceptions: {exceptions}\n",
            events.iter().map(|event| format!("event: {event}\n")).collect::<String>(),
            findings.iter().map(text).collect::<String>(),
            if findings.is_empty() { "ok" } else { "failed" },
            policy.map_or(", without an auth.policy".to_owned(), |policy| format!(" and {policy}")),
            findings.len(),
        ),
    });
    Ok(if findings.is_empty() { printed } else { ExitCode::from(exit::FAILED) })
}

/// Returns the way of each event. Only the policy is about it, since a publisher does not depend on its subscribers.
fn events(app: &App, program: &Program) -> Vec<String> {
    let mut events = Vec::new();
    for module in crate::node::modules::describe(app, program).modules {
        events.extend(module.subscribers.iter().map(|it| format!("{} -> {}: {}", module.name, it.module, it.event)));
    }
    events.extend(subscribers::loose_ends(app));
    events
}

fn text(Finding { rule, at, problem, remedy, .. }: &Finding) -> String {
    format!("error[{rule}]: {at}: {problem}\n  help: {remedy}\n\n")
}

fn read<T, E: Into<BoxError>>(path: &Path, parse: impl FnOnce(&str) -> Result<T, E>) -> Result<T, CheckError> {
    let text =
        std::fs::read_to_string(path).map_err(|error| CheckError::Unreadable { path: path.to_owned(), error })?;
    parse(&text).map_err(|error| CheckError::Invalid { path: path.to_owned(), error: error.into() })
}

fn policy(app: &App, program: &Program, settings: &Settings) -> Result<Policy, CheckError> {
    let Some(path) = &settings.auth.policy else { return Ok(Policy::default()) };
    read(path, |text| {
        let policy = Policy::parse(text)?;
        // CI has neither the keys of tokens nor certificates, so only the policy's names are checked.
        fits(&policy, &crate::node::modules::services(app, program), true, true)?;
        Ok::<_, BoxError>(policy)
    })
}

/// Returns the paths of the methods that some client may call, for each module that has any.
pub(super) fn client_methods(
    app: &App,
    program: &Program,
    settings: &Settings,
) -> Result<BTreeMap<ModuleName, Vec<String>>, CheckError> {
    let policy = policy(app, program, settings)?;
    let mut methods = BTreeMap::new();
    for (module, name) in app.modules.iter().zip(&program.names) {
        let mut paths = module.exposed().paths();
        if settings.auth.mode == AuthMode::Enforce {
            paths.retain(|path| !policy.is_closed(name, path));
        }
        if !paths.is_empty() {
            methods.insert(name.clone(), paths);
        }
    }
    Ok(methods)
}

fn structure(app: &App, program: &Program, settings: &Settings) -> Result<Structure, CheckError> {
    let policy = policy(app, program, settings)?;
    let edges = program.calls.iter().flat_map(|(from, callees)| callees.iter().map(|to| (from.clone(), to.clone())));
    let mut refused_events = Vec::new();
    for (module, from) in app.modules.iter().zip(&program.names) {
        for Subscriber { module: to, method, .. } in subscribers::of(module, app) {
            if let Ok(to) = ModuleName::parse(&to)
                && !policy.admits(from, &to, &method)
            {
                refused_events.push((from.clone(), to, method));
            }
        }
    }
    Ok(Structure {
        refused_events,
        calls: program.calls.clone(),
        refused: edges.filter(|(from, to)| !policy.admits_to_some(from, to)).collect(),
        open: client_methods(app, program, settings)?.into_keys().collect(),
    })
}
