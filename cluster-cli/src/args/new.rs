//! Defines the arguments of `new`.

use std::path::PathBuf;

use clap::Args;

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost new visits && cd visits && outpost dev --watch
  outpost new visits --checkout ../outpost";

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// The folder to create. Its name is that of the program: lower-case letters, digits and hyphens.
    #[arg(value_name = "NAME")]
    pub(crate) folder: PathBuf,
    /// The checkout of Outpost whose crates the project uses; else the one that this tool was built from.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) checkout: Option<PathBuf>,
}
