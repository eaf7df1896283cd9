//! The errors of reading a placement document.

use std::path::PathBuf;

/// A document that can't be sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadDocument {
    #[error("what is {path} written in? end its name in .toml or .json, or say so with --format")]
    Format { path: PathBuf },
    #[error("what is stdin written in? say so with --format toml or --format json")]
    StdinFormat,
    #[error("{name} is not UTF-8 text")]
    NotText { name: String },
    #[error("{name} is empty; did the command fail that wrote it? To remove all rules, write a comment into it")]
    Empty { name: String },
}
