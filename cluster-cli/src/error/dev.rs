//! The errors of `dev`.

use std::{io, net::SocketAddr, path::PathBuf};

use crate::exit;

/// The reason why a local cluster can't start or go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadDev {
    #[error("there is no program {program}{hint}")]
    NoProgram { program: String, hint: String },
    #[error("{program} is not a program: {why}")]
    NotAProgram { program: String, why: &'static str },
    #[error(
        "--bin, --features and --release are for a build, and {program} is built already; leave out one or the other"
    )]
    BuiltAlready { program: String },
    #[error("can't run cargo: {0}; install Rust, or name a program that is built: outpost dev -- PROGRAM")]
    NoCargo(io::Error),
    #[error("{0}\n  run this in a project (`outpost new NAME` creates one), or name a program: outpost dev -- PROGRAM")]
    NoProject(String),
    #[error("the project builds no program; give it a src/main.rs, or go to the folder of a package that has one")]
    OnlyLibraries,
    #[error("the project builds {programs}; name one program with --bin")]
    SeveralPrograms { programs: String },
    #[error("the build failed")]
    BuildFailed,
    #[error("can't copy {} to the cluster's folder: {error}; make room there, or name another with --dir", path.display())]
    Copy { path: PathBuf, error: io::Error },
    #[error("no five free ports in a row are left from {from} on; choose others with --base-port")]
    NoPorts { from: u16 },
    #[error("can't listen on {address}: {error}; choose other ports with --base-port")]
    Listen { address: SocketAddr, error: io::Error },
    #[error("can't use the folder {}: {error}; name another with --dir", path.display())]
    Dir { path: PathBuf, error: io::Error },
    #[error(
        "`outpost dev` already runs with the data in {path}; end it, or name another folder with --dir\n  \
         if it was killed, end its nodes: pkill -f '{path}/node-'"
    )]
    DirInUse { path: String },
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
            Self::NoProgram { .. }
            | Self::NotAProgram { .. }
            | Self::BuiltAlready { .. }
            | Self::NoCargo(_)
            | Self::NoProject(_)
            | Self::OnlyLibraries
            | Self::SeveralPrograms { .. }
            | Self::NoPorts { .. }
            | Self::DirInUse { .. }
            | Self::Path { .. } => exit::USAGE,
            Self::BuildFailed
            | Self::Listen { .. }
            | Self::Copy { .. }
            | Self::Dir { .. }
            | Self::Signals(_)
            | Self::NoneLeft => exit::FAILURE,
            Self::Killed => exit::INTERRUPTED,
        }
    }
}
