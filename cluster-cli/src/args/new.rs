//! Defines the arguments of `new`.

use std::path::PathBuf;

use clap::Args;

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost new visits && cd visits && outpost dev --watch
  outpost new visits --checkout ../outpost
  outpost new --options-proto > proto/outpost/v1/options.proto";

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// The folder to create. Its name is that of the program: lower-case letters, digits and hyphens.
    #[arg(value_name = "NAME", required_unless_present = "options_proto")]
    pub(crate) folder: Option<PathBuf>,
    /// The checkout of Outpost whose crates the project uses; else the one that this tool was built from.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) checkout: Option<PathBuf>,
    /// Only prints outpost/v1/options.proto, which compilers of other languages need if a .proto file imports it.
    #[arg(long, conflicts_with_all = ["folder", "checkout"])]
    options_proto: bool,
}
