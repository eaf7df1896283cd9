//! Errors that can occur while starting a node.

use std::time::Duration;

use outpost_proto::{
    id::ModuleName,
    text::{chain, lines},
};

/// Error returned when a node fails to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The registered modules failed validation. Contains all errors that were found.
    #[error("{}", lines(.0))]
    Program(Vec<crate::ProgramError>),
    /// The configuration is invalid. Contains an error for each invalid setting.
    #[error("{}", lines(.0))]
    Config(Vec<outpost_core::config::ConfigError>),
    /// An OpenTelemetry environment variable is invalid.
    #[error("failed to set up trace export: {0}")]
    Traces(String),
    /// The node failed to bind a listening address.
    #[error("failed to listen on {address} (`{key}`, {origin}): {error}; {remedy}")]
    Listen {
        /// The configured address.
        address: String,
        /// The configuration key for the address.
        key: &'static str,
        /// The configuration source that set the address.
        origin: String,
        /// The underlying I/O error.
        error: std::io::Error,
        /// A suggestion for fixing the problem.
        remedy: &'static str,
    },
    /// A certificate or key is invalid or could not be loaded.
    #[error("{0}")]
    Trust(#[from] outpost_security::TrustError),
    /// A module's factory returned an error.
    #[error("module `{module}` did not start: {error}")]
    Factory {
        /// The name of the module.
        module: ModuleName,
        /// The error returned by the factory, including its source chain.
        error: String,
    },
    /// A resource's factory failed.
    #[error("failed to create resource `{name}`: {error}")]
    Resource {
        /// The name that was passed to `App::provide`.
        name: String,
        /// The error returned by the factory, including its source chain.
        error: String,
    },
    /// A module's factory panicked.
    #[error("module `{module}` did not start: factory panicked: {message}")]
    FactoryPanicked {
        /// The name of the module.
        module: ModuleName,
        /// The panic message.
        message: String,
    },
    /// A module's factory did not complete within the startup timeout.
    #[error(
        "module `{module}` did not start within {}{}; check whether its factory is stuck, or increase \
         `node.start_timeout`",
        humantime::format_duration(*limit), waiting(.awaited_by))]
    FactoryTimeout {
        /// The name of the module.
        module: ModuleName,
        /// The configured `node.start_timeout`.
        limit: Duration,
        /// The modules whose factories were waiting on a call to this module.
        awaited_by: Vec<ModuleName>,
    },
    /// Two or more factories are deadlocked because each one calls the other's module.
    #[error("deadlock between module factories: {}; remove one of these calls or make it after startup", chain(.0))]
    FactoryCycle(Vec<ModuleName>),
    /// The node was assigned a module that is not registered in this application.
    #[error("module `{module}` is not registered in this application")]
    UnknownModule {
        /// The name of the module.
        module: ModuleName,
    },
    /// A module is registered as sharded, but some of its calls cannot be routed to a shard.
    #[error("cannot shard module `{module}`: {problem}")]
    Sharding {
        /// The name of the module.
        module: ModuleName,
        /// A description of the problem and how to fix it.
        problem: String,
    },
    /// A web module's mount point conflicts with another route.
    #[error("cannot mount web module `{module}` at `{mount}`: {problem}; choose a different path with `.at(..)`")]
    Mount {
        /// The name of the module.
        module: ModuleName,
        /// The module's host and path prefix.
        mount: String,
        /// A description of the conflicting route.
        problem: String,
    },
    /// The node failed to create or join a cluster.
    #[error("{0}")]
    Cluster(String),
    /// The store is misconfigured or unreachable.
    #[error("failed to open the store (`store.url`): {0}")]
    Store(String),
    /// The application's database cannot be used, or one of its migrations has failed or was refused.
    #[error("{0}")]
    Database(String),
    /// This version of a module is incompatible with the version running in the cluster.
    #[error(
        "this version of the application is incompatible with the cluster: {problems}. Make the change backward \
         compatible, or set `cluster.allow_incompatible = [{overrides}]` to deploy it anyway. If a node that ran the \
         other version is permanently gone, remove it with `outpost node remove NODE`"
    )]
    Incompatible {
        /// A description of each incompatibility.
        problems: String,
        /// The `cluster.allow_incompatible` values that would permit these incompatibilities, as a comma-separated list
        /// of quoted strings.
        overrides: String,
    },
    /// The protobuf descriptors of the application's services are conflicting or incomplete.
    #[error(
        "invalid service descriptors: {0}; make sure that the descriptor set passed to `Module::descriptors` includes \
         all imports"
    )]
    Descriptors(String),
}

fn waiting(modules: &[ModuleName]) -> String {
    let names: Vec<String> = modules.iter().map(|module| format!("`{module}`")).collect();
    if names.is_empty() { String::new() } else { format!(" (awaited by {})", names.join(", ")) }
}
