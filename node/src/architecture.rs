//! Checks a program against the rules of its architecture. Pure: a graph, rules and a date in, findings out.
//!
//! ```text
//! the factories' types ─┐
//! auth.policy ──────────┼─▶ violations ─▶ baseline: excuses the known ones ─▶ findings
//! architecture.toml ────┘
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
pub(crate) use baseline::{Day, excuses};

/// The facts about a program that the rules speak of.
#[derive(Debug, Default)]
pub(crate) struct Structure {
    /// The modules that each module declares as dependencies.
    pub(crate) calls: BTreeMap<ModuleName, BTreeSet<ModuleName>>,
    /// The dependencies for which `auth.policy` refuses each call.
    pub(crate) refused: BTreeSet<(ModuleName, ModuleName)>,
    /// Each publisher whose events `auth.policy` keeps from a subscriber, with that module and its method.
    pub(crate) refused_events: Vec<(ModuleName, ModuleName, String)>,
    /// The modules that some client may call.
    pub(crate) open: BTreeSet<ModuleName>,
}

/// The content of `architecture.toml`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Rules {
    allow_cycles: bool,
    max_fan_out: Option<usize>,
    max_fan_in: Option<usize>,
    internal: BTreeSet<ModuleName>,
    /// The layers, the top one first.
    layer: Vec<Layer>,
    exception: Vec<Exception>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Layer {
    name: String,
    modules: BTreeSet<ModuleName>,
}

/// A reason for the check to fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) rule: &'static str,
    /// A module, or a dependency: `cart -> checkout`.
    pub(crate) at: String,
    /// The number that is above its limit, if the rule has one.
    pub(crate) count: Option<usize>,
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

impl Finding {
    fn new(rule: &'static str, at: impl ToString, problem: impl ToString, remedy: impl ToString) -> Self {
        Self { rule, at: at.to_string(), count: None, problem: problem.to_string(), remedy: remedy.to_string() }
    }
}

impl Rules {
    /// Reads rules.
    ///
    /// # Errors
    /// The text says what is wrong, and where.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())
    }

    /// Returns the violations, whether or not an exception excuses them.
    ///
    /// # Errors
    /// The rules name a module that does not exist, or put a module into two layers.
    pub(crate) fn violations(&self, program: &Structure) -> Result<Vec<Finding>, String> {
        let mut levels = BTreeMap::new();
        for (level, Layer { name, modules }) in self.layer.iter().enumerate() {
            for module in modules {
                if let Some((_, other)) = levels.insert(module, (level, name)) {
                    return Err(format!("module `{module}` is in the layers `{other}` and `{name}`; keep one"));
                }
            }
        }
        if let Some(unknown) = levels.keys().copied().chain(&self.internal).find(|it| !program.calls.contains_key(*it))
        {
            return Err(format!("there is no module `{unknown}`; the modules are: {}", names(program.calls.keys())));
        }
        let mut found = Vec::new();
        for (from, callees) in &program.calls {
            if !self.layer.is_empty() && !levels.contains_key(from) {
                found.push(Finding::new(
                    "layer",
                    from,
                    "the module is in no layer",
                    "add it to the `modules` of a [[layer]]",
                ));
            }
            if self.internal.contains(from) && program.open.contains(from) {
                let remedy = format!(
                    "remove `.public()` or `.public_methods(..)` from its registration, or set `clients = []` under [{from}] in auth.policy"
                );
                found.push(Finding::new(
                    "internal",
                    from,
                    "the module must be internal, but clients may call it",
                    remedy,
                ));
            }
            let callers = program.calls.iter().filter(|(_, callees)| callees.contains(from)).map(|(caller, _)| caller);
            found.extend(too_many("max_fan_out", self.max_fan_out, from, "calls", callees.iter().collect()));
            found.extend(too_many("max_fan_in", self.max_fan_in, from, "is called by", callers.collect()));
            for to in callees {
                let mut add = |rule, problem: String, or: String| {
                    let remedy = format!("remove the handle of {to} from the factory of {from}, or {or}");
                    found.push(Finding::new(rule, format!("{from} -> {to}"), problem, remedy));
                };
                if let Some(((_, lower), (_, upper))) =
                    levels.get(from).zip(levels.get(to)).filter(|(from, to)| from.0 > to.0)
                {
                    let problem = format!("layer `{lower}` may not call layer `{upper}`, which is above it");
                    add("layer", problem, format!("move what {from} needs into a module of `{lower}` or below"));
                }
                if let Some(back) = path(&program.calls, to, from).filter(|_| !self.allow_cycles) {
                    let problem = format!("the modules call each other in a circle: {from} -> {}", chain(&back));
                    add(
                        "cycle",
                        problem,
                        "another handle of the circle; a new module can take what they share".to_owned(),
                    );
                }
                if program.refused.contains(&(from.clone(), to.clone())) {
                    let problem = format!("auth.policy lets {from} call no method of {to}");
                    add("policy", problem, format!("add \"{from}\" to `modules` under [{to}] in that file"));
                }
            }
        }
        for (from, to, method) in &program.refused_events {
            let problem = format!("auth.policy keeps the events of {from} from {method}");
            let remedy = format!("add \"{from}\" to `modules` under [{to}] in that file");
            found.push(Finding::new("policy", format!("{from} -> {to}"), problem, remedy));
        }
        Ok(found)
    }
}

fn too_many(
    rule: &'static str,
    max: Option<usize>,
    module: &ModuleName,
    verb: &str,
    others: Vec<&ModuleName>,
) -> Option<Finding> {
    let count = others.len();
    let max = max.filter(|max| others.len() > *max)?;
    let problem = format!("the module {verb} {count} modules, and {max} are allowed: {}", names(others));
    Some(Finding {
        count: Some(count),
        ..Finding::new(rule, module, problem, "remove a dependency, or split the module")
    })
}
