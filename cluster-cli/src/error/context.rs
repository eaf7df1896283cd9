//! The errors of contexts.

use std::path::PathBuf;

/// The reason why contexts can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadContext {
    #[error("there is no context `{name}`{}", list_of(.known))]
    Unknown { name: String, known: Vec<String> },
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("can't tell where contexts are kept: neither OUTPOST_CONTEXTS nor XDG_CONFIG_HOME nor HOME is set")]
    NoHome,
    #[error("`{0}` can't name a context; `none` is what no context is called")]
    Name(String),
    #[error(
        "context `{0}` names some of what goes together, and not all: certificate, key and ca; or, to show a token, \
         ca and cluster; `outpost context set` mends it"
    )]
    Half(String),
    #[error(
        "a context of the name `{0}` is there, and not a local cluster's; remove it with `outpost context remove {0}`, or choose another --base-port"
    )]
    Taken(String),
    #[error("several local clusters run: {}; name one with --context", .0.join(", "))]
    Several(Vec<String>),
}

fn list_of(names: &[String]) -> String {
    match names {
        [] => "; `outpost context set` makes one".to_owned(),
        names => format!("; there are {}", names.join(", ")),
    }
}
