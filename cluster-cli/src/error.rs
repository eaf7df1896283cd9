//! The tool's errors, and the one table that maps them to exit codes.

pub(crate) mod authority;
pub(crate) mod context;
pub(crate) mod dev;
pub(crate) mod document;
pub(crate) mod new;
pub(crate) mod unreachable;
pub(crate) mod version;

use std::{io, path::PathBuf, time::Duration};

use self::{
    authority::BadAuthority, context::BadContext, dev::BadDev, document::BadDocument, new::BadProject,
    unreachable::Unreachable, version::BadVersion,
};
use crate::{address::Address, exit, json::BadJson, names::BadName, status::ServerError, tunnel::NoTunnel};

#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error("{0}")]
    Unreachable(#[from] Unreachable),
    #[error("{0}")]
    NoTunnel(#[from] NoTunnel),
    #[error(
        "{address} has no admin API ({response}); set the node's admin.listen with --node, this may be its ingress"
    )]
    NotAdmin { address: Address, response: ServerError },
    #[error("the node at {node} is {state} and has no ingress yet; try again, or set a server with --address")]
    NoIngress { node: Address, state: String },
    #[error("node {node} told `{ingress}` as its ingress, which is no address; set a server with --address")]
    BadIngress { node: Address, ingress: String },
    #[error(
        "{address} has no server reflection ({response}), which tells what its methods take; \
         turn it on there (`ingress.reflection` of an Outpost application)"
    )]
    NoReflection { address: Address, response: ServerError },
    #[error("{address} described its services wrongly: {fault}")]
    Descriptors { address: Address, fault: String },
    #[error("{0}")]
    Name(#[from] BadName),
    #[error("{0}")]
    Json(#[from] BadJson),
    #[error("`{method}` takes one message, and the input has {count}")]
    OneMessage { method: String, count: usize },
    #[error(
        "`{method}` takes a stream of messages; give them as JSON or with -d, or send each as you type it with -d -"
    )]
    NoMessages { method: String },
    #[error("{0}")]
    Document(#[from] BadDocument),
    /// The cluster rejected the request as invalid.
    #[error("{0}")]
    Refused(ServerError),
    #[error("{0}\n  nothing was done; look at it again, and try with the index that is in force now")]
    Changed(ServerError),
    #[error("{address} ended its answer without a word of the cluster; is it stopping? ask another node with --node")]
    NoCluster { address: Address },
    #[error("module `{module}` has no host: {why}; `outpost module describe {module}` tells more")]
    NoHost { module: String, why: String },
    #[error("there is no version {version} of the placement; `outpost placement history` lists them")]
    NoVersion { version: u64 },
    #[error("there is no placement before version {placement}, which is in force")]
    NothingBefore { placement: u64 },
    #[error("{0}")]
    Failed(String),
    #[error("{what} did not end within {}: {last}{}{goes_on}", humantime::format_duration(*limit), after(last))]
    WaitTimedOut { what: String, limit: Duration, last: String, goes_on: String },
    #[error("not waited for {what}; {goes_on}")]
    Interrupted { what: String, goes_on: String },
    /// The result of `placement plan` if there are changes. Not a failure.
    #[error("something would change")]
    WouldChange,
    /// The result of `status --check`.
    #[error("the cluster is not healthy: {0}")]
    Unhealthy(String),
    #[error("{0}")]
    Dev(#[from] BadDev),
    #[error("{0}")]
    New(#[from] BadProject),
    #[error("{0}")]
    Authority(#[from] BadAuthority),
    #[error("{0}")]
    Version(#[from] BadVersion),
    #[error("{0}")]
    Context(#[from] BadContext),
    /// A setting of the user can't be used.
    #[error("{0}")]
    Refusal(String),
    #[error("can't read {path}: {error}")]
    File { path: PathBuf, error: io::Error },
    #[error("can't read stdin: {0}")]
    Stdin(io::Error),
    #[error("{0}")]
    Server(ServerError),
    #[error("DEADLINE_EXCEEDED: {what} did not end within {}; {remedy}", humantime::format_duration(*limit))]
    TimedOut { what: &'static str, limit: Duration, remedy: &'static str },
    #[error("`{method}` answered without a message")]
    NoResponse { method: String },
    #[error("an answer has no JSON: {0}")]
    NotJson(String),
    #[error("can't write to stdout: {0}")]
    Stdout(io::Error),
    /// The reader of stdout has closed it.
    #[error("stdout is closed")]
    StdoutClosed,
}

/// Returns the separator after a text: a newline if the text has several lines.
fn after(text: &str) -> &'static str {
    if text.contains('\n') { "\n" } else { "; " }
}

impl CliError {
    pub(crate) fn exit_code(&self) -> u8 {
        // The match has no `_` arm, so each new variant must choose its code here.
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
            | Self::NothingBefore { .. }
            | Self::Name(_)
            | Self::Json(_)
            | Self::OneMessage { .. }
            | Self::NoMessages { .. }
            | Self::File { .. }
            | Self::Authority(_)
            | Self::Context(_)
            | Self::Version(_)
            | Self::Refusal(_)
            | Self::Stdin(_) => exit::USAGE,
            Self::Unreachable(_) | Self::NoTunnel(_) => exit::UNREACHABLE,
        }
    }
}
