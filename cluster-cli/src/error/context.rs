//! Errors for `outpost context`.

use std::path::PathBuf;

/// An error from loading, selecting or modifying a context.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContextError {
    #[error("context `{name}` not found{}", list_of(.known))]
    Unknown { name: String, known: Vec<String> },
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("cannot locate the contexts file; set OUTPOST_CONTEXTS, XDG_CONFIG_HOME or HOME")]
    NoHome,
    #[error("invalid context name `{0}`: the name cannot be empty or `none`")]
    Name(String),
    #[error(
        "context `{0}` has incomplete credentials; set `certificate`, `key` and `ca` for a client certificate, or \
         `ca` and `cluster` for a token"
    )]
    IncompleteCredentials(String),
    #[error(
        "context `{0}` already exists and was not created by `outpost dev`; remove it with `outpost context remove \
         {0}`, or choose a different --base-port"
    )]
    Taken(String),
    #[error("multiple local clusters are running ({}); select one with --context", .0.join(", "))]
    Ambiguous(Vec<String>),
}

fn list_of(names: &[String]) -> String {
    match names {
        [] => "; create one with `outpost context set`".to_owned(),
        names => format!("; available contexts: {}", names.join(", ")),
    }
}
