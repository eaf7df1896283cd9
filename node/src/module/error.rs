//! Defines [`StartError`].

use std::time::Duration;

use outpost_proto::{
    id::ModuleName,
    text::{chain, lines},
};

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The modules do not fit together. Holds an error for each fault.
    #[error("{}", lines(.0))]
    Program(Vec<crate::module::ProgramError>),
    /// Settings are wrong. Holds an error for each of them.
    #[error("{}", lines(.0))]
    Config(Vec<crate::config::ConfigError>),
    /// An environment variable of OpenTelemetry is wrong.
    #[error("can't export traces: {0}")]
    Traces(String),
    /// The node can't listen on an address.
    #[error("can't listen on {address} (`{key}`, {origin}): {error}; {remedy}")]
    Listen {
        /// The address as configured.
        address: String,
        /// The configuration key that holds it.
        key: &'static str,
        /// The place where the address was set.
        origin: String,
        /// The operating system's error.
        error: std::io::Error,
        /// The remedy.
        remedy: &'static str,
    },
    /// A certificate or key can't be used.
    #[error("{0}")]
    Trust(#[from] crate::security::TrustError),
    /// A module's factory returned an error.
    #[error("module `{module}` did not start: {error}")]
    Factory {
        /// The module.
        module: ModuleName,
        /// The factory's error, with its causes.
        error: String,
    },
    /// A resource could not be built.
    #[error("resource `{name}` can't be built: {error}")]
    Resource {
        /// The name that [`App::provide`](crate::App::provide) has given it.
        name: String,
        /// The error of its function, with its causes.
        error: String,
    },
    /// A module's factory panicked.
    #[error("module `{module}` did not start: its factory panicked: {message}")]
    FactoryPanicked {
        /// The module.
        module: ModuleName,
        /// The text of the panic.
        message: String,
    },
    /// A module's factory took too long.
    #[error("module `{module}` did not start within {}{}; see what its factory does, or raise `node.start_timeout`",
        humantime::format_duration(*limit), waiting(.awaited_by))]
    FactoryTimeout {
        /// The module.
        module: ModuleName,
        /// The limit, `node.start_timeout`.
        limit: Duration,
        /// The modules whose factories were calling this module.
        awaited_by: Vec<ModuleName>,
    },
    /// Factories call each other's modules, so none of them can finish.
    #[error("factories wait for each other: {}; a factory may only call modules whose factories do not call it", chain(.0))]
    FactoryCycle(Vec<ModuleName>),
    /// The cluster wants the node to run a module that its program lacks.
    #[error("module `{module}` is not part of this program")]
    UnknownModule {
        /// The module.
        module: ModuleName,
    },
    /// A module is registered as sharded, and a call could not find its shard.
    #[error("module `{module}` can't be sharded: {problem}")]
    Sharding {
        /// The module.
        module: ModuleName,
        /// The problem, and what to write.
        problem: String,
    },
    /// The requests of a web module would go elsewhere.
    #[error("web module `{module}` can't be at `{mount}`: {problem}; give it another place with `.at(..)`")]
    Mount {
        /// The module.
        module: ModuleName,
        /// Its host and its prefix.
        mount: String,
        /// The other taker of that place.
        problem: String,
    },
    /// The node could not become part of a cluster.
    #[error("{0}")]
    Cluster(String),
    /// The cluster that the node was about to join has lost its placement log for good.
    #[error("{reason}")]
    LogLost {
        /// The state of the log, and the remedy.
        reason: String,
        /// The highest epoch of the cluster. The next cluster has to begin above it: `cluster.epoch_offset`.
        epoch: u64,
    },
    /// The node can't use its store.
    #[error("`store.url` can't be used: {0}")]
    Store(String),
    /// Checkpoints can't be kept where `checkpoints.url` says.
    #[error("checkpoints can't be kept at {url} (`checkpoints.url`): {error}")]
    Checkpoints {
        /// The setting, without credentials.
        url: String,
        /// The problem.
        error: String,
    },
    /// The program's version of a module is incompatible with the version that the cluster runs.
    #[error(
        "this version of the program is incompatible with the cluster: {problems}. Make the change compatible; if a \
         node with the other version is gone for good, remove it with `outpost node remove`. To allow these differences in this \
         rollout, add to the settings: `cluster.allow_incompatible = [{overrides}]`"
    )]
    Incompatible {
        /// The differences.
        problems: String,
        /// The values of `cluster.allow_incompatible` that allow them, in quotes and separated by commas.
        overrides: String,
    },
    /// The descriptors of the program's services contradict each other, or are incomplete.
    #[error(
        "can't use the descriptors of the program's services: {0}; give `Module::descriptors` a set that includes all \
         imports"
    )]
    Descriptors(String),
}

fn waiting(modules: &[ModuleName]) -> String {
    let names: Vec<String> = modules.iter().map(|module| format!("`{module}`")).collect();
    if names.is_empty() { String::new() } else { format!(" (awaited by {})", names.join(", ")) }
}
