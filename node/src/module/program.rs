//! Checks whether the modules of an application fit together. Pure: names in, a graph or errors out.

use std::collections::{BTreeSet, HashMap};

use outpost_placement::{Count, Kind, StateClass};
use outpost_proto::{
    graph::path,
    id::{ModuleName, ParseModuleNameError},
};

use super::{Module, builder_call::Question};
use crate::call::startup::Graph;

/// A dependency that a module declares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Dependency {
    /// A service, by its full name. The module has a handle of it.
    Service(&'static str),
    /// A module, by its name.
    Module(String),
}

impl Module {
    /// Returns the faults of the registration itself.
    fn faults(&self, name: &ModuleName) -> Vec<ProgramError> {
        let class = self.class();
        let mut faults = Vec::new();
        for builder_call in &self.builder_calls {
            let first = self.first_builder_call(&builder_call.question);
            if first != builder_call.code {
                faults.push(ProgramError::ConflictingOptions {
                    module: name.clone(),
                    first,
                    second: builder_call.code.clone(),
                });
            }
        }
        // The checks below would judge only the last answer.
        if !faults.is_empty() {
            return faults;
        }
        if self.kind == Kind::External && class.is_some() {
            let declaration = self.first_builder_call(&Question::State);
            return vec![ProgramError::ExternalWithState { module: name.clone(), declaration }];
        }
        if self.kind != Kind::Exclusive && (class.is_some() || !self.states.is_empty()) {
            faults.push(ProgramError::ReplicatedWithState(name.clone()));
        } else if !self.states.is_empty() && !class.travels() {
            let declaration = self.first_builder_call(&Question::State);
            faults.push(ProgramError::StateNotTransferred { module: name.clone(), declaration });
        }
        if self.states.len() > 1 {
            faults.push(ProgramError::MultipleStates(name.clone()));
        }
        if class == StateClass::Checkpointed && self.states.is_empty() {
            faults.push(ProgramError::MissingState(name.clone()));
        }
        let mut values = self.budget.faults();
        values.extend(self.misfits());
        if let Kind::Replicated(Count::Exactly(hosts)) = self.kind
            && !(1..=Count::MAX).contains(&hosts)
        {
            values.push(("replicated", format!("it asks for {hosts} hosts; ask for 1 to {}", Count::MAX)));
        }
        if class == StateClass::Checkpointed && self.checkpoint_every().is_zero() {
            values.push((
                "StateClass::Checkpointed",
                "`every` is 0; choose a longer time between two checkpoints".to_owned(),
            ));
        }
        for (key, problem) in values {
            faults.push(ProgramError::InvalidValue { module: name.clone(), key, problem });
        }
        faults
    }

    fn first_builder_call(&self, question: &Question) -> String {
        let first = self.builder_calls.iter().find(|builder_call| builder_call.question == *question);
        first.map(|builder_call| builder_call.code.clone()).unwrap_or_default()
    }
}

/// A reason why modules do not fit together.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProgramError {
    /// A module has an invalid name.
    #[error("{0}")]
    InvalidName(#[from] ParseModuleNameError),
    /// Two modules have the same name.
    #[error("two modules are named `{0}`; rename one of them")]
    DuplicateName(ModuleName),
    /// Two modules serve the same service, or one module serves it twice.
    #[error("module `{second}` claims service `{service}`, which module `{first}` serves already")]
    DuplicateService {
        /// The full name of the service.
        service: String,
        /// The module that was registered first.
        first: ModuleName,
        /// The module that was registered later.
        second: ModuleName,
    },
    /// A registration gives two answers to one question.
    #[error(
        "module `{module}` is registered with both `{first}` and `{second}`, which answer the same question; \
         say it in one call"
    )]
    ConflictingOptions {
        /// The module.
        module: ModuleName,
        /// The first declaration.
        first: String,
        /// The declaration that contradicts the first one.
        second: String,
    },
    /// A module's factory takes a state, and its registration says that no state moves.
    #[error(
        "the factory of module `{module}` takes a `State` or `Entities`, and with `{declaration}` a move would lose that \
         state; remove `{declaration}`"
    )]
    StateNotTransferred {
        /// The module.
        module: ModuleName,
        /// The declaration to remove.
        declaration: String,
    },
    /// An external module declares a state.
    #[error("module `{module}` is external, so no node has its state; remove `{declaration}`")]
    ExternalWithState {
        /// The module.
        module: ModuleName,
        /// The declaration to remove.
        declaration: String,
    },
    /// A module has both state and several hosts.
    #[error(
        "module `{0}` is replicated and has state, but each node would have a separate state; remove the state, or \
         give it one host: without `.replicated(..)` and `.on_every_node()`, or for a web module with `.on_one_node()`"
    )]
    ReplicatedWithState(ModuleName),
    /// A module's factory has several parameters for state.
    #[error(
        "the factory of module `{0}` has several parameters for state (`State`, `Entities`, `Durable` and so on), and a \
         module has one state; put them into one type, or into two modules"
    )]
    MultipleStates(ModuleName),
    /// A module declares checkpoints, but its factory has no `State` parameter.
    #[error("module `{0}` is checkpointed, and its factory has no `State` parameter to write; add one")]
    MissingState(ModuleName),
    /// A value of a registration is out of its range.
    #[error("module `{module}` has an invalid `{key}`: {problem}")]
    InvalidValue {
        /// The module.
        module: ModuleName,
        /// The name of the value.
        key: &'static str,
        /// The value, and its range.
        problem: String,
    },
    /// A module has a handle of a service that no module serves.
    #[error("module `{module}` depends on service `{service}`, which no registered module serves; the modules are: {}",
        .known.join(", "))]
    UnknownService {
        /// The module that has the handle.
        module: ModuleName,
        /// The full name of the service.
        service: String,
        /// The names of the registered modules.
        known: Vec<String>,
    },
    /// A factory or a command takes a resource that the program does not provide.
    #[error(
        "{user} takes a `Resource<{resource}>`, and nothing provides one before it; add `App::provide`, or move that up"
    )]
    MissingResource {
        /// The module, the resource or the command.
        user: String,
        /// The name of the type.
        resource: &'static str,
    },
    /// A resource or a command can't be registered as it is.
    #[error("{function} can't be added: {problem}")]
    InvalidFunction {
        /// The resource or the command.
        function: String,
        /// The problem, and the remedy.
        problem: String,
    },
    /// A module depends on a module that is not registered.
    #[error("module `{module}` depends on module `{dependency}`, which is not registered; the modules are: {}",
        .known.join(", "))]
    UnknownModule {
        /// The module with the dependency.
        module: ModuleName,
        /// The name that is not registered.
        dependency: String,
        /// The names of the registered modules.
        known: Vec<String>,
    },
}

/// Modules that fit together, and which of them call which.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Program {
    /// The names of the modules, in the order of registration.
    pub(crate) names: Vec<ModuleName>,
    /// The modules that each module declares as dependencies.
    pub(crate) calls: Graph,
}

impl Program {
    /// Checks the modules, and reports every fault at once.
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
            errors.extend(module.faults(&name));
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

        let known: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut calls = Graph::new();
        for module in modules {
            let Ok(name) = ModuleName::parse(&module.name) else { continue };
            let called = calls.entry(name.clone()).or_default();
            for dependency in &module.depends_on {
                match resolve(dependency, &served, &names) {
                    // A module may call itself by its own handle. That is no dependency.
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

    /// Returns cycles among the declared dependencies. Each cycle ends with its first module again. A module that is in
    /// several cycles may be in only one of those returned.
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
            ..Module::worker(name, async || Ok::<_, crate::BoxError>(()))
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
    fn every_registration_fault_names_the_modules_involved() {
        let calls = [Dependency::Service("shop.Nowhere"), Dependency::Module("nobody".into())];
        let errors = Program::check(&[
            module("cart", &["shop.Cart"], &calls),
            module("basket", &["shop.Cart"], &[]),
            module("Bad", &[], &[]),
            module("cart", &[], &[]),
        ])
        .unwrap_err();
        let text: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(text[0], "module `basket` claims service `shop.Cart`, which module `cart` serves already");
        assert!(text[1].starts_with("`Bad` can't name a module"), "{}", text[1]);
        assert_eq!(text[2], "two modules are named `cart`; rename one of them");
        assert_eq!(
            text[3],
            "module `cart` depends on service `shop.Nowhere`, which no registered module serves; \
             the modules are: cart, basket"
        );
        assert_eq!(
            text[4],
            "module `cart` depends on module `nobody`, which is not registered; the modules are: cart, basket"
        );
        assert_eq!(text.len(), 5);
    }

    #[test]
    fn call_cycle_is_found_once() {
        let edges = [("a", "b"), ("b", "c"), ("c", "a"), ("c", "d"), ("e", "a")];
        let mut calls = Graph::new();
        for (from, to) in edges {
            calls.entry(name(from)).or_default().insert(name(to));
        }
        let program = Program { names: Vec::new(), calls };
        assert_eq!(program.cycles(), [["a", "b", "c", "a"].map(name).to_vec()]);
    }

    #[test]
    fn module_calling_itself_is_no_cycle() {
        let calls = [Dependency::Service("shop.Cart")];
        let program = Program::check(&[module("cart", &["shop.Cart"], &calls)]).unwrap();
        assert_eq!(program.cycles(), Vec::<Vec<ModuleName>>::new());
    }
}
