//! Arguments of `outpost dashboard`.

use clap::Args;

use super::common::NodeArgs;

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost dashboard
  outpost dashboard --context production
  outpost dashboard --no-open --port 8080  # For use with `ssh -L 8080:127.0.0.1:8080`";

#[derive(Debug, Args)]
pub(crate) struct DashboardArgs {
    /// Port to listen on at 127.0.0.1, or 0 to pick a free one.
    #[arg(long, default_value_t = 0)]
    pub(crate) port: u16,
    /// Print the URL without opening a browser.
    #[arg(long)]
    pub(crate) no_open: bool,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}
