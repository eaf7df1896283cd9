//! Error types and their mapping to exit codes.

pub(crate) mod context;
pub(crate) mod dev;
pub(crate) mod document;
pub(crate) mod new;
pub(crate) mod unreachable;
pub(crate) mod version;

use std::{io, path::PathBuf, time::Duration};

use self::{
    context::ContextError, dev::DevError, document::ReadDocumentError, new::NewProjectError, unreachable::Unreachable,
    version::CompatError,
};
use crate::{
    address::Address, exit, json::ParseJsonError, names::LookupError, status::ServerError, tunnel::TunnelError,
};

/// An error that causes a command to fail.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error("{0}")]
    Unreachable(#[from] Unreachable),
    #[error("{0}")]
    TunnelError(#[from] TunnelError),
    #[error(
        "{address} does not serve the admin API ({response}); check that --node is the node's `admin.listen` address \
         and not its ingress"
    )]
    NotAdmin { address: Address, response: ServerError },
    #[error(
        "node {node} is {state} and its ingress is not listening yet; try again, or specify a server with --address"
    )]
    NoIngress { node: Address, state: String },
    #[error("node {node} reported an invalid ingress address `{ingress}`; specify a server with --address")]
    BadIngress { node: Address, ingress: String },
    #[error(
        "{address} does not support server reflection ({response}), which is needed to encode requests; enable it on \
         the server (`ingress.reflection` for an Outpost application)"
    )]
    NoReflection { address: Address, response: ServerError },
    #[error("invalid reflection response from {address}: {fault}")]
    Descriptors { address: Address, fault: String },
    #[error("{0}")]
    Name(#[from] LookupError),
    #[error("{0}")]
    Json(#[from] ParseJsonError),
    #[error("`{method}` expects exactly one request message, but the input contains {count}")]
    OneMessage { method: String, count: usize },
    #[error("`{method}` is called for a key; add --key")]
    MissingKey { method: String },
    #[error("`{method}` does not take a key outside of its request; remove --key")]
    UnusedKey { method: String },
    #[error(
        "`{method}` expects a stream of request messages; pass them as a JSON argument or with -d, or use `-d -` to \
         read them from stdin"
    )]
    NoMessages { method: String },
    #[error("{0}")]
    Document(#[from] ReadDocumentError),
    /// The cluster rejected the request as invalid.
    #[error("{0}")]
    Refused(ServerError),
    /// A `--check-index` precondition failed because of a concurrent change.
    #[error("{0}\n  no changes were made; review the current state and retry with the current index")]
    Changed(ServerError),
    #[error(
        "{address} closed the stream without sending the cluster status, possibly because it is shutting down; try \
         another node with --node"
    )]
    NoCluster { address: Address },
    #[error("module `{module}` has no host: {reason}; run `outpost module describe {module}` for details")]
    NoHost { module: String, reason: String },
    #[error("placement version {version} not found; run `outpost placement history` to list the available versions")]
    NoVersion { version: u64 },
    #[error("cannot roll back: no placement version exists before the current version {placement}")]
    NoPreviousVersion { placement: u64 },
    #[error("{0}")]
    Failed(String),
    #[error("{what} did not complete within {}: {last}{}{progress_hint}", humantime::format_duration(*limit), after(last))]
    WaitTimedOut { what: String, limit: Duration, last: String, progress_hint: String },
    #[error("stopped waiting for {what}; {progress_hint}")]
    Interrupted { what: String, progress_hint: String },
    /// `placement plan` found changes. This only sets the exit code and is not printed.
    #[error("the plan contains changes")]
    WouldChange,
    /// `status --check` found a problem.
    #[error("cluster is unhealthy: {0}")]
    Unhealthy(String),
    #[error("{0}")]
    Dev(#[from] DevError),
    #[error("{0}")]
    New(#[from] NewProjectError),
    #[error("{0}")]
    Version(#[from] CompatError),
    #[error("{0}")]
    Context(#[from] ContextError),
    /// The user supplied an invalid setting or credential.
    #[error("{0}")]
    InvalidInput(String),
    #[error("failed to read `{path}`: {error}")]
    File { path: PathBuf, error: io::Error },
    #[error("failed to read from stdin: {0}")]
    Stdin(io::Error),
    #[error("{0}")]
    Server(ServerError),
    #[error("DEADLINE_EXCEEDED: {what} timed out after {}; {remedy}", humantime::format_duration(*limit))]
    TimedOut { what: &'static str, limit: Duration, remedy: &'static str },
    #[error("`{method}` completed without returning a response message")]
    NoResponse { method: String },
    #[error("failed to convert the response to JSON: {0}")]
    NotJson(String),
    #[error("failed to write to stdout: {0}")]
    Stdout(io::Error),
    /// The reading end of the stdout pipe was closed.
    #[error("stdout is closed")]
    StdoutClosed,
}

/// Returns the separator to print after `text`: a newline if it spans multiple lines, and a semicolon otherwise.
fn after(text: &str) -> &'static str {
    if text.contains('\n') { "\n" } else { "; " }
}

impl CliError {
    /// Turns a `NOT_FOUND` response into a usage error, like any other unknown name.
    pub(crate) fn not_found_as_usage(self) -> Self {
        match self {
            Self::Server(error) if error.code() == tonic::Code::NotFound => Self::Refused(error),
            other => other,
        }
    }

    /// Returns `true` if the server responded with `code`.
    pub(crate) fn has_code(&self, code: tonic::Code) -> bool {
        matches!(self, Self::Server(error) | Self::Refused(error) if error.code() == code)
    }

    pub(crate) fn exit_code(&self) -> u8 {
        // There is deliberately no wildcard arm, so that every new variant has to be assigned an exit code.
        match self {
            Self::StdoutClosed => exit::OK,
            Self::NotAdmin { .. }
            | Self::NoIngress { .. }
            | Self::BadIngress { .. }
            | Self::NoReflection { .. }
            | Self::Descriptors { .. }
            | Self::Server(_)
            | Self::TimedOut { .. }
            | Self::NoResponse { .. }
            | Self::NotJson(_)
            | Self::Stdout(_)
            | Self::NoCluster { .. }
            | Self::NoHost { .. }
            | Self::Failed(_) => exit::FAILURE,
            Self::WaitTimedOut { .. } => exit::TIMED_OUT,
            Self::Changed(_) => exit::CHANGED,
            Self::WouldChange => exit::WOULD_CHANGE,
            Self::Unhealthy(_) => exit::UNHEALTHY,
            Self::Interrupted { .. } => exit::INTERRUPTED,
            Self::Dev(error) => error.exit_code(),
            Self::New(error) => error.exit_code(),
            Self::Document(_)
            | Self::Refused(_)
            | Self::NoVersion { .. }
            | Self::NoPreviousVersion { .. }
            | Self::Name(_)
            | Self::Json(_)
            | Self::OneMessage { .. }
            | Self::MissingKey { .. }
            | Self::UnusedKey { .. }
            | Self::NoMessages { .. }
            | Self::File { .. }
            | Self::Context(_)
            | Self::Version(_)
            | Self::InvalidInput(_)
            | Self::Stdin(_) => exit::USAGE,
            Self::Unreachable(_) | Self::TunnelError(_) => exit::UNREACHABLE,
        }
    }
}
