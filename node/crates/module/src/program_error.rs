//! Errors in the registration of an application.

use outpost_proto::id::{ModuleName, ParseModuleNameError};

/// An error in the way that an application's modules, resources or commands are registered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProgramError {
    /// A module has an invalid name.
    #[error("{0}")]
    InvalidName(#[from] ParseModuleNameError),
    /// Two modules have the same name.
    #[error("duplicate module name `{0}`; each module must have a unique name")]
    DuplicateName(ModuleName),
    /// Two modules provide the same service, or one module provides it twice.
    #[error("module `{second}` provides service `{service}`, which is already provided by module `{first}`")]
    DuplicateService {
        /// The fully qualified service name.
        service: String,
        /// The module that was registered first.
        first: ModuleName,
        /// The module that was registered later.
        second: ModuleName,
    },
    /// A module sets the same option twice, with different values.
    #[error(
        "module `{module}` has conflicting options `{first}` and `{second}`; remove one or merge them into a single \
         call"
    )]
    ConflictingOptions {
        /// The name of the module.
        module: ModuleName,
        /// The builder call that first set the option.
        first: String,
        /// The later builder call that conflicts with it.
        second: String,
    },
    /// A module's factory has a state parameter, but the module's state class does not allow state to be transferred
    /// during a move.
    #[error(
        "module `{module}` has a `State` or entities, but `{declaration}` would discard that state when the module \
         moves; remove `{declaration}`"
    )]
    StateNotTransferred {
        /// The name of the module.
        module: ModuleName,
        /// The builder call that should be removed.
        declaration: String,
    },
    /// An external module declares a state class.
    #[error("external module `{module}` cannot have state; remove `{declaration}`")]
    ExternalWithState {
        /// The name of the module.
        module: ModuleName,
        /// The builder call that should be removed.
        declaration: String,
    },
    /// A stateful module is replicated.
    #[error(
        "module `{0}` cannot be both replicated and stateful; register it with `.on_one_node()` instead of \
         `.replicated(..)` or `.on_every_node()`"
    )]
    ReplicatedWithState(ModuleName),
    /// A module has more than one `State`, or both a `State` and entities.
    #[error(
        "module `{0}` has more than one `State`, or both a `State` and entities; \
         combine them into one type or split the module in two"
    )]
    MultipleStates(ModuleName),
    /// A module option has an invalid value.
    #[error("invalid `{key}` for module `{module}`: {problem}")]
    InvalidValue {
        /// The name of the module.
        module: ModuleName,
        /// The name of the option.
        key: &'static str,
        /// A description of why the value is invalid.
        problem: String,
    },
    /// A module takes a handle to a service that no registered module provides.
    #[error(
        "module `{module}` depends on service `{service}`, which is not provided by any module (registered modules: \
         {})",
        .known.join(", "))]
    UnknownService {
        /// The module that takes the handle.
        module: ModuleName,
        /// The fully qualified service name.
        service: String,
        /// The names of all registered modules.
        known: Vec<String>,
    },
    /// A factory or command requires a resource that has not been provided.
    #[error(
        "{user} requires a `Resource<{resource}>` that has not been provided; register it with `App::provide`, before \
         any resources that depend on it"
    )]
    MissingResource {
        /// The module, resource or command that requires the resource.
        user: String,
        /// The type name of the missing resource.
        resource: &'static str,
    },
    /// A resource or command has an invalid registration.
    #[error("cannot register {function}: {problem}")]
    InvalidFunction {
        /// The resource or command that could not be registered.
        function: String,
        /// A description of the problem and how to fix it.
        problem: String,
    },
    /// A module depends on a module that is not registered.
    #[error("module `{module}` depends on module `{dependency}`, which is not registered (registered modules: {})",
        .known.join(", "))]
    UnknownModule {
        /// The module that declares the dependency.
        module: ModuleName,
        /// The name of the missing module.
        dependency: String,
        /// The names of all registered modules.
        known: Vec<String>,
    },
}
