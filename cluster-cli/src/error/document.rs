//! Errors for reading placement documents.

use std::path::PathBuf;

/// An error from reading a placement document before it is sent to the cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadDocumentError {
    #[error("cannot infer the format of `{path}`; use a .toml or .json extension, or pass --format")]
    Format { path: PathBuf },
    #[error("cannot infer the format of stdin; pass --format toml or --format json")]
    StdinFormat,
    #[error("{name} is not valid UTF-8")]
    NotText { name: String },
    #[error("{name} is empty; to remove all placement rules, apply a document that contains only a comment")]
    Empty { name: String },
}
