//! Errors for `outpost new`.

use std::{io, path::PathBuf};

use crate::exit;

/// An error from creating a project.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NewProjectError {
    #[error(
        "invalid project name `{0}`: expected up to 40 lowercase letters, digits and hyphens, starting with a letter \
         and not ending with a hyphen, such as `my-shop`"
    )]
    Name(String),
    #[error("project name `{0}` conflicts with a cargo build directory or a dependency; choose a different name")]
    Reserved(String),
    #[error("destination `{}` already exists; remove it or choose a different name", .0.display())]
    Exists(PathBuf),
    #[error("`{}` is not an Outpost source checkout; specify one with --checkout", .0.display())]
    NoCheckout(PathBuf),
    #[error("failed to create `{}`: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
}

impl NewProjectError {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Name(_) | Self::Reserved(_) | Self::Exists(_) | Self::NoCheckout(_) => exit::USAGE,
            Self::Write { .. } => exit::FAILURE,
        }
    }
}
