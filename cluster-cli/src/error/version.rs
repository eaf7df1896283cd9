//! The errors of `cluster check-compat`.

use std::path::PathBuf;

/// The reason why a version can't be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadVersion {
    #[error("`{text}` is no folder of .proto files, no file with descriptors, and no address of a server: {why}")]
    Nothing { text: String, why: String },
    #[error("{} has no .proto files", .0.display())]
    Empty(PathBuf),
    #[error("{0}")]
    Proto(String),
    #[error("{} holds no descriptors: {problem}; `buf build -o FILE` and `protoc --include_imports -o FILE` write such a file",
        path.display())]
    Descriptors { path: PathBuf, problem: String },
    #[error("{0} has no services")]
    NoServices(String),
}
