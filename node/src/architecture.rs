//! Architecture rules, as checked by `APP check`.
//!
//! This module performs no I/O. It takes the dependency graph, the rules and the current date, and returns a list of
//! findings.
//!
//! ```text
//! factory signatures ─┐
//! auth.policy ────────┼─▶ violations ─▶ baseline (filters out known violations) ─▶ findings
//! architecture.toml ──┘
//! ```

mod baseline;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{
    graph::path,
    id::ModuleName,
    text::{chain, names},
};
use serde::{Deserialize, Serialize};

use baseline::Exception;
pub(crate) use baseline::{UtcDate, render_exceptions};

/// The dependency graph and access rules of a program.
#[derive(Debug, Default)]
pub(crate) struct ProgramStructure {
    /// Declared dependencies of each module.
    pub(crate) calls: BTreeMap<ModuleName, BTreeSet<ModuleName>>,
    /// Dependencies for which `auth.policy` denies every call, as `(caller, callee)`.
    pub(crate) denied_calls: BTreeSet<(ModuleName, ModuleName)>,
    /// Subscriptions that `auth.policy` denies, as `(publisher, subscriber, method)`.
    pub(crate) denied_events: Vec<(ModuleName, ModuleName, String)>,
    /// Modules with at least one method that clients can call.
    pub(crate) open: BTreeSet<ModuleName>,
}

/// The parsed contents of `architecture.toml`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ArchitectureRules {
    allow_cycles: bool,
    max_fan_out: Option<usize>,
    max_fan_in: Option<usize>,
    internal: BTreeSet<ModuleName>,
    /// Layers, ordered from top to bottom.
    layer: Vec<Layer>,
    exception: Vec<Exception>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Layer {
    name: String,
    modules: BTreeSet<ModuleName>,
}

/// A rule violation or an invalid exception. Any finding fails the check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CheckFinding {
    pub(crate) rule: &'static str,
    /// The offending module or dependency, such as `cart` or `cart -> checkout`.
    pub(crate) at: String,
    /// The actual count, for rules that impose a numeric limit.
    pub(crate) count: Option<usize>,
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

impl CheckFinding {
    fn new(rule: &'static str, at: impl ToString, problem: impl ToString, remedy: impl ToString) -> Self {
        Self { rule, at: at.to_string(), count: None, problem: problem.to_string(), remedy: remedy.to_string() }
    }
}

impl ArchitectureRules {
    /// Parses rules from TOML.
    ///
    /// # Errors
    /// Returns the parser's message, including the location, if `text` is not a valid rules file.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())
    }

    /// Returns all rule violations, including those covered by an exception.
    ///
    /// # Errors
    /// Returns an error if the rules refer to an unknown module or assign a module to more than one layer.
    pub(crate) fn violations(&self, program: &ProgramStructure) -> Result<Vec<CheckFinding>, String> {
        let mut levels = BTreeMap::new();
        for (level, Layer { name, modules }) in self.layer.iter().enumerate() {
            for module in modules {
                if let Some((_, other)) = levels.insert(module, (level, name)) {
                    return Err(format!(
                        "module `{module}` is listed in both layer `{other}` and layer `{name}`; remove it from one \
                         of them"
                    ));
                }
            }
        }
        if let Some(unknown) = levels.keys().copied().chain(&self.internal).find(|it| !program.calls.contains_key(*it))
        {
            return Err(format!("module `{unknown}` not found (available modules: {})", names(program.calls.keys())));
        }
        let mut found = Vec::new();
        for (from, callees) in &program.calls {
            if !self.layer.is_empty() && !levels.contains_key(from) {
                found.push(CheckFinding::new(
                    "layer",
                    from,
                    "module is not assigned to a layer",
                    "add it to the `modules` list of a `[[layer]]`",
                ));
            }
            if self.internal.contains(from) && program.open.contains(from) {
                let remedy = format!(
                    "remove `.public()` or `.public_methods(..)` from its registration, or set `clients = []` under \
                     `[{from}]` in the `auth.policy` file"
                );
                found.push(CheckFinding::new(
                    "internal",
                    from,
                    "module is listed as internal, but clients can call it",
                    remedy,
                ));
            }
            let callers = program.calls.iter().filter(|(_, callees)| callees.contains(from)).map(|(caller, _)| caller);
            found.extend(check_limit("max_fan_out", self.max_fan_out, from, "calls", callees.iter().collect()));
            found.extend(check_limit("max_fan_in", self.max_fan_in, from, "is called by", callers.collect()));
            for to in callees {
                let mut add = |rule, problem: String, or: String| {
                    let remedy = format!("remove the dependency on `{to}` from `{from}`, or {or}");
                    found.push(CheckFinding::new(rule, format!("{from} -> {to}"), problem, remedy));
                };
                // Layers are numbered from the top, so a larger index means a lower layer.
                if let Some(((_, lower), (_, upper))) =
                    levels.get(from).zip(levels.get(to)).filter(|(from, to)| from.0 > to.0)
                {
                    let problem = format!("layer `{lower}` cannot depend on the higher layer `{upper}`");
                    add(
                        "layer",
                        problem,
                        format!("move the code that `{from}` needs to a module in layer `{lower}` or below"),
                    );
                }
                // This dependency is part of a cycle if the callee can reach the caller again.
                if let Some(back) = path(&program.calls, to, from).filter(|_| !self.allow_cycles) {
                    let problem = format!("dependency cycle: {from} -> {}", chain(&back));
                    add(
                        "cycle",
                        problem,
                        "break the cycle elsewhere, for example by extracting the shared code into a new module"
                            .to_owned(),
                    );
                }
                if program.denied_calls.contains(&(from.clone(), to.clone())) {
                    let problem = format!("`auth.policy` denies all calls from `{from}` to `{to}`");
                    add("policy", problem, format!("add \"{from}\" to `modules` under `[{to}]` in the policy file"));
                }
            }
        }
        for (from, to, method) in &program.denied_events {
            let problem = format!("`auth.policy` denies delivery of events from `{from}` to `{method}`");
            let remedy = format!("add \"{from}\" to `modules` under `[{to}]` in the policy file");
            found.push(CheckFinding::new("policy", format!("{from} -> {to}"), problem, remedy));
        }
        Ok(found)
    }
}

/// Returns a finding if `module` has more than `max` callers or callees.
fn check_limit(
    rule: &'static str,
    max: Option<usize>,
    module: &ModuleName,
    verb: &str,
    others: Vec<&ModuleName>,
) -> Option<CheckFinding> {
    let count = others.len();
    let max = max.filter(|max| others.len() > *max)?;
    let problem = format!("module {verb} {count} modules, which exceeds the limit of {max}: {}", names(others));
    Some(CheckFinding {
        count: Some(count),
        ..CheckFinding::new(rule, module, problem, "remove a dependency or split the module")
    })
}
