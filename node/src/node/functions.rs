//! Checks that the resources and the commands of a program fit its modules. Pure.

use std::any::TypeId;

use outpost_proto::id::ModuleName;

use super::app::App;
use crate::module::{NodeFunction, ProgramError};

/// A command of a program's own.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) about: String,
    pub(crate) function: NodeFunction,
}

/// The commands that each program has.
const TAKEN: [&str; 5] = ["run", "modules", "check", "openapi", "config"];

pub(super) fn faults(app: &App) -> Vec<ProgramError> {
    let mut faults = Vec::new();
    for (index, provider) in app.providers.iter().enumerate() {
        let earlier = &app.providers[..index];
        let function = format!("resource `{}`", provider.name);
        faults.extend(missing(&function, &provider.needs.resources, earlier));
        if let Some(problem) = resource_problem(provider, earlier) {
            faults.push(ProgramError::InvalidFunction { function, problem });
        }
    }
    for (index, Command { function: command, .. }) in app.commands.iter().enumerate() {
        let function = format!("command `{}`", command.name);
        faults.extend(missing(&function, &command.needs.resources, &app.providers));
        if let Some(problem) = command_problem(command, &app.commands[..index]) {
            faults.push(ProgramError::InvalidFunction { function, problem: problem.to_owned() });
        }
    }
    for module in &app.modules {
        faults.extend(missing(&format!("module `{}`", module.name), &module.resources, &app.providers));
    }
    faults
}

fn missing(user: &str, taken: &[(TypeId, &'static str)], providers: &[NodeFunction]) -> Vec<ProgramError> {
    let missing = taken.iter().filter(|resource| providers.iter().all(|provider| provider.output != **resource));
    missing.map(|(_, resource)| ProgramError::MissingResource { user: user.to_owned(), resource }).collect()
}

const BAD_NAME: &str = "its name must consist of lower-case letters, digits and hyphens";

fn is_name(name: &str) -> bool {
    ModuleName::parse(name).is_ok_and(|name| !name.is_shard())
}

fn resource_problem(provider: &NodeFunction, earlier: &[NodeFunction]) -> Option<String> {
    if !is_name(&provider.name) {
        return Some(BAD_NAME.to_owned());
    }
    if earlier.iter().any(|other| other.name == provider.name) {
        return Some("another resource has its name".to_owned());
    }
    let twin = earlier.iter().find(|other| other.output == provider.output)?;
    Some(format!("resource `{}` is a `{}` too; wrap one of them in a type of its own", twin.name, twin.output.1))
}

fn command_problem(command: &NodeFunction, earlier: &[Command]) -> Option<&'static str> {
    if !is_name(&command.name) {
        Some(BAD_NAME)
    } else if TAKEN.contains(&&*command.name) || earlier.iter().any(|other| other.function.name == command.name) {
        Some("the program has a command of this name already")
    } else if command.needs.config.is_some() {
        Some("it takes a `Config`; let a resource take that, and take the resource")
    } else {
        None
    }
}

/// Returns the providers of the resources that a function takes, and of those that they take, in their order.
pub(crate) fn needed_by<'a>(function: &NodeFunction, providers: &'a [NodeFunction]) -> Vec<&'a NodeFunction> {
    let mut taken = function.needs.resources.clone();
    let mut needed = Vec::new();
    // A resource takes only earlier ones.
    for provider in providers.iter().rev() {
        if taken.contains(&provider.output) {
            taken.extend(&provider.needs.resources);
            needed.push(provider);
        }
    }
    needed.reverse();
    needed
}
