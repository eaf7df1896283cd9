//! Errors for `outpost cluster check-compat`.

use std::path::PathBuf;

/// An error from loading one of the program versions to compare.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CompatError {
    #[error("`{text}` is not a .proto directory, a descriptor set file or a server address: {reason}")]
    Unrecognized { text: String, reason: String },
    #[error("no .proto files found in `{}`", .0.display())]
    Empty(PathBuf),
    #[error("{0}")]
    Proto(String),
    #[error(
        "`{}` is not a valid descriptor set: {problem}; generate one with `buf build -o FILE` or `protoc \
         --include_imports -o FILE`",
        path.display())]
    Descriptors { path: PathBuf, problem: String },
    #[error("no services found in `{0}`")]
    NoServices(String),
    #[error(
        "`{0}` has services that are defined in Rust, and reflection doesn't include their types; write a descriptor set \
         with `APP descriptors > FILE`, and compare that"
    )]
    ReflectedRustService(String),
}
