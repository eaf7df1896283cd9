//! Validates an application's modules and builds their dependency graph, without running any module code.

use std::collections::{BTreeSet, HashMap};

use outpost_call::routing::startup::DependencyGraph;
use outpost_module::{ProgramError, builder_call::ModuleOption, data::StateType, factory::EventType};
use outpost_placement::{HostingKind, ReplicaCount};
use outpost_proto::{graph::path, id::ModuleName};

use super::Module;

/// A dependency declared by a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Dependency {
    /// A dependency on a service, identified by its fully qualified name. Declared by taking a handle as a factory
    /// parameter.
    Service(&'static str),
    /// A dependency on a module, identified by name.
    Module(String),
}

impl Module {
    /// Validates this module's registration in isolation and returns all errors found.
    fn errors(&self, name: &ModuleName) -> Vec<ProgramError> {
        let class = self.class();
        let mut errors = Vec::new();
        for builder_call in &self.builder_calls {
            let first = self.first_builder_call(&builder_call.option);
            if first != builder_call.code {
                errors.push(ProgramError::ConflictingOptions {
                    module: name.clone(),
                    first,
                    second: builder_call.code.clone(),
                });
            }
        }
        // Stop here, because the remaining checks only see the last value of a conflicting option and could be
        // misleading.
        if !errors.is_empty() {
            return errors;
        }
        if self.kind == HostingKind::External && class.is_some() {
            let declaration = self.first_builder_call(&ModuleOption::State);
            return vec![ProgramError::ExternalWithState { module: name.clone(), declaration }];
        }
        if self.kind != HostingKind::Exclusive && (class.is_some() || !self.states.is_empty()) {
            errors.push(ProgramError::ReplicatedWithState(name.clone()));
        } else if !self.states.is_empty() && !class.travels() {
            let declaration = self.first_builder_call(&ModuleOption::State);
            errors.push(ProgramError::StateNotTransferred { module: name.clone(), declaration });
        }
        if self.states.len() > 1 {
            errors.push(ProgramError::MultipleStates(name.clone()));
        }
        let mut values = self.budget.errors();
        values.extend(self.option_errors());
        if let HostingKind::Replicated(ReplicaCount::Exactly(hosts)) = self.kind
            && !(1..=ReplicaCount::MAX).contains(&hosts)
        {
            values.push((
                "replicated",
                format!("the number of hosts must be between 1 and {}, got {hosts}", ReplicaCount::MAX),
            ));
        }
        for (key, problem) in values {
            errors.push(ProgramError::InvalidValue { module: name.clone(), key, problem });
        }
        errors
    }

    /// Checks that the readers of the module's entities and views exist, and that each of its `Queries` parameters refers to exactly one module.
    fn query_errors(&self, program: &[Module]) -> Vec<(&'static str, String)> {
        let mut errors = Vec::new();
        let entity_readers = self.data.readers.iter().map(|reader| ("readable_by", reader));
        for (key, reader) in entity_readers.chain(self.view_readers.iter().map(|(_, reader)| ("publish_view", reader)))
        {
            if !program.iter().any(|module| module.name == *reader) {
                errors.push((key, format!("module `{reader}` is not registered")));
            }
        }
        #[cfg(feature = "sqlx")]
        errors.extend(self.schema_conflict(program));
        for StateType { id, name } in self.data.queried.iter().filter(|it| self.stored_type() != Some(it.id)) {
            let owners: Vec<&Module> = program.iter().filter(|module| module.stored_type() == Some(*id)).collect();
            let readable = owners.iter().filter(|owner| owner.data.readers.contains(&self.name)).count();
            let problem = match owners.first() {
                None => {
                    format!("no durable module has entities of type `{name}`; register them with `Module::entities`")
                }
                Some(owner) if readable == 0 => format!(
                    "entities of type `{name}` are private to module `{}`; call one of its methods, or register it with \
                     `.readable_by([\"{}\"])`",
                    owner.name, self.name
                ),
                Some(_) if readable > 1 => {
                    format!("several modules have entities of type `{name}`; give each its own type")
                }
                Some(_) => continue,
            };
            errors.push(("Queries", problem));
        }
        errors
    }

    fn first_builder_call(&self, option: &ModuleOption) -> String {
        let first = self.builder_calls.iter().find(|builder_call| builder_call.option == *option);
        first.map(|builder_call| builder_call.code.clone()).unwrap_or_default()
    }
}

/// A validated set of modules and their dependency graph.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Program {
    /// Module names in registration order.
    pub(crate) names: Vec<ModuleName>,
    /// The declared dependencies of each module.
    pub(crate) calls: DependencyGraph,
}

impl Program {
    /// Validates the modules, collecting all errors rather than stopping at the first one.
    pub(crate) fn check(modules: &[Module]) -> Result<Self, Vec<ProgramError>> {
        let mut errors = Vec::new();
        let mut names: Vec<ModuleName> = Vec::new();
        let mut served: HashMap<&str, ModuleName> = HashMap::new();
        for module in modules {
            let name = match ModuleName::parse(&module.name) {
                Ok(name) if names.contains(&name) => {
                    errors.push(ProgramError::DuplicateName(name));
                    continue;
                }
                Ok(name) => name,
                Err(error) => {
                    errors.push(error.into());
                    continue;
                }
            };
            errors.extend(module.errors(&name));
            for service in &module.services {
                if let Some(first) = served.get(service.as_str()) {
                    errors.push(ProgramError::DuplicateService {
                        service: service.clone(),
                        first: first.clone(),
                        second: name.clone(),
                    });
                } else {
                    served.insert(service, name.clone());
                }
            }
            names.push(name);
        }

        errors.extend(event_name_errors(modules));
        // Resolve dependencies in a second pass, so that registration order does not matter.
        let known: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut calls = DependencyGraph::new();
        for module in modules {
            let Ok(name) = ModuleName::parse(&module.name) else { continue };
            for (key, problem) in module.query_errors(modules) {
                errors.push(ProgramError::InvalidValue { module: name.clone(), key, problem });
            }
            let called = calls.entry(name.clone()).or_default();
            let publishers =
                modules.iter().filter(|it| it.view_readers.iter().any(|(_, reader)| *reader == module.name));
            let publishers: Vec<_> = publishers.map(|it| Dependency::Module(it.name.clone())).collect();
            for dependency in module.depends_on.iter().chain(&publishers) {
                match resolve(dependency, &served, &names) {
                    // A module can call itself through its own handle, which does not count as a dependency.
                    Some(dependency) if dependency == name => {}
                    Some(dependency) => {
                        called.insert(dependency);
                    }
                    None => errors.push(missing(name.clone(), dependency, known.clone())),
                }
            }
        }
        if errors.is_empty() { Ok(Self { names, calls }) } else { Err(errors) }
    }

    /// Returns cycles in the dependency graph. Each cycle starts and ends with the same module.
    ///
    /// The result is not exhaustive: if a module is part of several cycles, only one of them may be returned.
    pub(crate) fn cycles(&self) -> Vec<Vec<ModuleName>> {
        let mut reported = BTreeSet::new();
        let mut cycles = Vec::new();
        for name in self.calls.keys() {
            if reported.contains(name) {
                continue;
            }
            if let Some(cycle) = path(&self.calls, name, name) {
                reported.extend(cycle.iter().cloned());
                cycles.push(cycle);
            }
        }
        cycles
    }
}

/// Checks that no two serde types share the name of an event, since each would receive the other's messages.
fn event_name_errors(modules: &[Module]) -> Vec<ProgramError> {
    let mut errors = Vec::new();
    let mut first_types: HashMap<&str, &EventType> = HashMap::new();
    for module in modules {
        let Ok(name) = ModuleName::parse(&module.name) else { continue };
        for event in &module.event_types {
            let first = *first_types.entry(&event.name).or_insert(event);
            // Two crates can generate their own types from the same `.proto` file.
            if first.id != event.id && (first.is_serde || event.is_serde) {
                let problem = format!(
                    "`{}` and `{}` are both named `{}`; rename one with `#[event(name = \"..\")]`",
                    first.type_name, event.type_name, event.name
                );
                errors.push(ProgramError::InvalidValue { module: name.clone(), key: "Event", problem });
            }
        }
    }
    errors
}

fn resolve(dependency: &Dependency, served: &HashMap<&str, ModuleName>, names: &[ModuleName]) -> Option<ModuleName> {
    match dependency {
        Dependency::Service(service) => served.get(*service).cloned(),
        Dependency::Module(name) => names.iter().find(|known| known.as_str() == name).cloned(),
    }
}

fn missing(module: ModuleName, dependency: &Dependency, known: Vec<String>) -> ProgramError {
    match dependency {
        Dependency::Service(service) => ProgramError::UnknownService { module, service: (*service).to_owned(), known },
        Dependency::Module(name) => ProgramError::UnknownModule { module, dependency: name.clone(), known },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> ModuleName {
        ModuleName::parse(name).unwrap()
    }

    fn module(name: &str, services: &[&str], depends_on: &[Dependency]) -> Module {
        Module {
            services: services.iter().map(ToString::to_string).collect(),
            depends_on: depends_on.to_vec(),
            ..Module::worker(name, async || Ok::<_, outpost_core::BoxError>(()))
        }
    }

    #[test]
    fn dependencies_are_resolved_to_modules() {
        let calls = [Dependency::Service("shop.Pricing"), Dependency::Module("stock".into())];
        let program = Program::check(&[
            module("cart", &["shop.Cart"], &calls),
            module("pricing", &["shop.Pricing"], &[]),
            module("stock", &[], &[]),
        ])
        .unwrap();
        assert_eq!(program.names, ["cart", "pricing", "stock"].map(name));
        assert_eq!(program.calls[&name("cart")], ["pricing", "stock"].map(name).into());
        assert_eq!(program.cycles(), Vec::<Vec<ModuleName>>::new());
    }

    #[test]
    fn registration_errors_name_the_modules_involved() {
        let calls = [Dependency::Service("shop.Nowhere"), Dependency::Module("nobody".into())];
        let errors = Program::check(&[
            module("cart", &["shop.Cart"], &calls),
            module("basket", &["shop.Cart"], &[]),
            module("Bad", &[], &[]),
            module("cart", &[], &[]),
        ])
        .unwrap_err();
        let text: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(text[0], "module `basket` provides service `shop.Cart`, which is already provided by module `cart`");
        assert!(text[1].starts_with("invalid module name `Bad`"), "{}", text[1]);
        assert_eq!(text[2], "duplicate module name `cart`; each module must have a unique name");
        assert_eq!(
            text[3],
            "module `cart` depends on service `shop.Nowhere`, which is not provided by any module (registered \
             modules: cart, basket)"
        );
        assert_eq!(
            text[4],
            "module `cart` depends on module `nobody`, which is not registered (registered modules: cart, basket)"
        );
        assert_eq!(text.len(), 5);
    }

    #[test]
    fn call_cycle_is_found_once() {
        let edges = [("a", "b"), ("b", "c"), ("c", "a"), ("c", "d"), ("e", "a")];
        let mut calls = DependencyGraph::new();
        for (from, to) in edges {
            calls.entry(name(from)).or_default().insert(name(to));
        }
        let program = Program { names: Vec::new(), calls };
        assert_eq!(program.cycles(), [["a", "b", "c", "a"].map(name).to_vec()]);
    }

    #[test]
    fn module_calling_itself_is_not_a_cycle() {
        let calls = [Dependency::Service("shop.Cart")];
        let program = Program::check(&[module("cart", &["shop.Cart"], &calls)]).unwrap();
        assert_eq!(program.cycles(), Vec::<Vec<ModuleName>>::new());
    }
}
