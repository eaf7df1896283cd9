//! Errors of files that hold certificates, keys or rules.

use std::{io, path::PathBuf};

/// A file of certificates, keys or rules that can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TrustError {
    /// A file can't be read.
    #[error("can't read {}, which `{key}` names: {error}", path.display())]
    Unreadable {
        /// The configuration key.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The content of a file can't be used.
    #[error("{} (`{key}`): {problem}", path.display())]
    Invalid {
        /// The configuration key.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The problem, in words.
        problem: String,
    },
}
