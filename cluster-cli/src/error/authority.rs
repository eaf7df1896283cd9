//! The errors of `ca`.

use std::path::PathBuf;

/// The reason why an authority can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadAuthority {
    #[error("{} exists; take another folder with --dir, or remove it: what it has signed is then believed no more", .0.display())]
    Exists(PathBuf),
    #[error("there is no authority in {}; make one with `outpost ca init --dir {}`", .0.display(), .0.display())]
    Missing(PathBuf),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("{0}")]
    Name(String),
    #[error("can't make a certificate: {0}")]
    Make(#[from] rcgen::Error),
}
