//! The errors of `new`.

use std::{io, path::PathBuf};

use crate::exit;

/// The reason why no project was created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadProject {
    #[error(
        "`{0}` can't name a program; write up to 40 lower-case letters, digits and hyphens, with a letter first and no \
         hyphen last, such as my-shop"
    )]
    Name(String),
    #[error("cargo, or a crate that the project uses, has the name `{0}` already; choose another")]
    Reserved(String),
    #[error("{} exists already; choose another name, or remove it", .0.display())]
    Exists(PathBuf),
    #[error("{} is no checkout of Outpost; name one with --checkout", .0.display())]
    NoCheckout(PathBuf),
    #[error("can't create {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
}

impl BadProject {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Name(_) | Self::Reserved(_) | Self::Exists(_) | Self::NoCheckout(_) => exit::USAGE,
            Self::Write { .. } => exit::FAILURE,
        }
    }
}
