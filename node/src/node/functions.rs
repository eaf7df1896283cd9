//! Validates a program's resources and custom commands. This module performs no I/O.

use std::any::TypeId;

use outpost_module::{NodeFunction, ProgramError};
use outpost_proto::id::ModuleName;

use super::app::App;

/// A subcommand registered with [`App::command`].
#[derive(Debug)]
pub(crate) struct CustomCommand {
    pub(crate) about: String,
    pub(crate) function: NodeFunction,
}

/// Names of the built-in subcommands, which custom commands cannot use.
const BUILTIN_COMMANDS: [&str; 7] = ["run", "modules", "check", "openapi", "descriptors", "store-schema", "config"];

/// Returns all errors in the program's resource and command registrations.
pub(super) fn validate(app: &App) -> Vec<ProgramError> {
    let mut errors = Vec::new();
    for (index, provider) in app.providers.iter().enumerate() {
        let earlier = &app.providers[..index];
        let function = format!("resource `{}`", provider.name);
        errors.extend(missing(&function, &provider.requirements.resources, earlier));
        if let Some(problem) = resource_problem(provider, earlier) {
            errors.push(ProgramError::InvalidFunction { function, problem });
        }
    }
    for (index, CustomCommand { function: command, .. }) in app.commands.iter().enumerate() {
        let function = format!("command `{}`", command.name);
        errors.extend(missing(&function, &command.requirements.resources, &app.providers));
        if let Some(problem) = command_problem(command, &app.commands[..index]) {
            errors.push(ProgramError::InvalidFunction { function, problem: problem.to_owned() });
        }
    }
    for module in &app.modules {
        errors.extend(missing(&format!("module `{}`", module.name), &module.resources, &app.providers));
    }
    errors
}

/// Returns an error for each resource in `taken` that is not built by any of the `providers`.
fn missing(user: &str, taken: &[(TypeId, &'static str)], providers: &[NodeFunction]) -> Vec<ProgramError> {
    let missing = taken.iter().filter(|resource| providers.iter().all(|provider| provider.output != **resource));
    missing.map(|(_, resource)| ProgramError::MissingResource { user: user.to_owned(), resource }).collect()
}

const INVALID_NAME: &str = "name must contain only lowercase letters, digits and hyphens";

fn is_name(name: &str) -> bool {
    ModuleName::parse(name).is_ok_and(|name| !name.is_shard())
}

fn resource_problem(provider: &NodeFunction, earlier: &[NodeFunction]) -> Option<String> {
    if !is_name(&provider.name) {
        return Some(INVALID_NAME.to_owned());
    }
    if earlier.iter().any(|other| other.name == provider.name) {
        return Some("a resource with this name already exists".to_owned());
    }
    let duplicate = earlier.iter().find(|other| other.output == provider.output)?;
    Some(format!(
        "resource `{}` already has type `{}`; wrap one of them in a newtype",
        duplicate.name, duplicate.output.1
    ))
}

fn command_problem(command: &NodeFunction, earlier: &[CustomCommand]) -> Option<&'static str> {
    if !is_name(&command.name) {
        Some(INVALID_NAME)
    } else if BUILTIN_COMMANDS.contains(&&*command.name)
        || earlier.iter().any(|other| other.function.name == command.name)
    {
        Some("a command with this name already exists")
    } else if command.requirements.config.is_some() {
        Some(
            "commands cannot take a `Config` parameter; read the configuration in a resource and take that resource \
             instead",
        )
    } else {
        None
    }
}

/// Returns the providers that `function` depends on, directly or transitively, in registration order.
pub(crate) fn needed_by<'a>(function: &NodeFunction, providers: &'a [NodeFunction]) -> Vec<&'a NodeFunction> {
    let mut taken = function.requirements.resources.clone();
    let mut needed = Vec::new();
    // Resources can only depend on earlier ones, so a single reverse pass finds all transitive dependencies.
    for provider in providers.iter().rev() {
        if taken.contains(&provider.output) {
            taken.extend(&provider.requirements.resources);
            needed.push(provider);
        }
    }
    needed.reverse();
    needed
}
