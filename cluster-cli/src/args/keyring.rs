//! Subcommands of `outpost keyring`.

use clap::{Args, Subcommand};

use super::common::{DataOutput, NodeArgs};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost keyring list
  outpost keyring generate

To rotate the key of a running cluster, edit the `trust.gossip_keys` file on every node in three
steps. After each step, wait until `outpost keyring list` shows the change on all nodes.
  1. Append the same new key to every file.
  2. Move the new key to the top.
  3. Remove the old key.";

#[derive(Debug, Subcommand)]
pub(crate) enum KeyringCommand {
    /// Generate and print a new gossip key.
    #[command(after_help = GENERATE_EXAMPLES)]
    Generate,
    /// List each node's gossip keys.
    ///
    /// A node encrypts with its first key, and decrypts with any of them.
    #[command(after_help = LIST_EXAMPLES)]
    List(KeyringListArgs),
}

const GENERATE_EXAMPLES: &str = "\
Examples:
  outpost keyring generate  # Add the same key to every node's file";

const LIST_EXAMPLES: &str = "\
Examples:
  outpost keyring list
  outpost keyring list -o json";

#[derive(Debug, Args)]
pub(crate) struct KeyringListArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}
