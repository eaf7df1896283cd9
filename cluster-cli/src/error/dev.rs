//! The errors of `dev`.

use std::{io, path::PathBuf};

use crate::exit;

/// The reason why a local cluster can't start or go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadDev {
    #[error("there is no program {program}{hint}")]
    NoProgram { program: String, hint: String },
    #[error("{program} is not a program: {why}")]
    NotAProgram { program: String, why: &'static str },
    #[error("no three free ports in a row are left from {from} on; choose others with --base-port")]
    NoPorts { from: u16 },
    #[error("can't make the folder {}: {error}", path.display())]
    Folder { path: PathBuf, error: io::Error },
    #[error("the path {} is not UTF-8, and can't be a setting", path.display())]
    Path { path: PathBuf },
    #[error("can't listen for signals: {0}")]
    Signals(io::Error),
    #[error("no node is left")]
    NoneLeft,
    #[error("the nodes were killed")]
    Killed,
}

impl BadDev {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::NoProgram { .. } | Self::NotAProgram { .. } | Self::NoPorts { .. } | Self::Path { .. } => exit::USAGE,
            Self::Folder { .. } | Self::Signals(_) | Self::NoneLeft => exit::ANSWERED,
            Self::Killed => exit::INTERRUPTED,
        }
    }
}
