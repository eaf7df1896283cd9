//! Subcommands of `outpost token`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use super::common::DataOutput;

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost token generate --out ci.token
  outpost status --token-file ci.token  # Use the token for one command
  outpost context set prod --node 10.0.0.5:7001 --ca ca.pem --cluster shop --token-file ci.token";

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Generate a token and print it with its hash.
    #[command(after_help = GENERATE_EXAMPLES)]
    Generate(TokenGenerateArgs),
}

const GENERATE_EXAMPLES: &str = "\
Examples:
  outpost token generate                           # Print a token and its `admin.operators` line
  outpost token generate --out ci.token            # Write it to a file that only you can read
  outpost token generate --out ci.token --for 90d  # Make it expire in 90 days
  outpost token generate -o json | jq -r .token_sha256

Nodes store only the token's hash, in the `admin.operators` file. The token is printed once and
can't be recovered, so save it with your other secrets.";

#[derive(Debug, Args)]
pub(crate) struct TokenGenerateArgs {
    /// Write the token to this file, which must not exist yet, and print only the hash.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// How long the token is valid, starting now. By default it is valid until its hash is removed.
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) good_for: Option<Duration>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}
