//! Errors for `outpost ca`.

use std::path::PathBuf;

/// An error from creating or using a certificate authority.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaError {
    #[error(
        "`{}` already exists and replacing it would invalidate the certificates issued by this CA; choose a different \
         directory with --dir", .0.display())]
    Exists(PathBuf),
    #[error("no CA found in `{}`; create one with `outpost ca init --dir {}`", .0.display(), .0.display())]
    Missing(PathBuf),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("{0}")]
    Name(String),
    #[error("failed to generate certificate: {0}")]
    Generate(#[from] rcgen::Error),
}
