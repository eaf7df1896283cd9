//! Subcommands of `outpost ca`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::common::DataOutput;

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost ca init
  outpost ca issue node-1 node-2 node-3 --cluster shop
  outpost ca issue --operator alice --cluster shop
  outpost ca revoke node-3

Point each node at its files with trust.certificate, trust.key, trust.ca (ca.pem), trust.gossip_keys
(gossip.keys) and trust.crl (crl.pem). Keep ca.key off the nodes: anyone who has it can impersonate
any node.";

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Create a certificate authority (CA) and a gossip key.
    #[command(after_help = INIT_EXAMPLES)]
    Init(CaInitArgs),
    /// Issue certificates for nodes or an operator.
    #[command(after_help = ISSUE_EXAMPLES)]
    Issue(CaIssueArgs),
    /// Revoke certificates by adding them to the revocation list (CRL).
    ///
    /// Nodes read the CRL from `trust.crl`. Existing entries are kept, and all certificates issued for the same key are
    /// revoked together.
    #[command(after_help = REVOKE_EXAMPLES)]
    Revoke(CaRevokeArgs),
}

const INIT_EXAMPLES: &str = "\
Examples:
  outpost ca init  # Create the CA and the gossip key in ./trust
  outpost ca init --dir /etc/shop/trust --domain example.org";

#[derive(Debug, Args)]
pub(crate) struct CaInitArgs {
    /// Directory to create the CA in.
    #[arg(long, value_name = "DIR", default_value = "trust")]
    pub(crate) dir: PathBuf,
    /// Trust domain, the first part of every identity that this CA issues.
    #[arg(long, value_name = "NAME", default_value = "outpost.local")]
    pub(crate) domain: String,
    /// Validity period of the CA, in days.
    #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36500))]
    pub(crate) days: u32,
}

const ISSUE_EXAMPLES: &str = "\
Examples:
  outpost ca issue node-1 node-2 node-3 --cluster shop  # Write trust/NODE.pem and trust/NODE.key
  outpost ca issue --operator alice --cluster shop      # For the CLI; see `outpost context`
  outpost ca issue node-1 --cluster shop --days 1       # Renew with the same key

A running node reloads its certificate automatically.";

#[derive(Debug, Args)]
pub(crate) struct CaIssueArgs {
    /// Node names, as set by `node.name`.
    #[arg(value_name = "NODE", required_unless_present = "operator")]
    pub(crate) nodes: Vec<String>,
    /// Issue a certificate for the operator with this name.
    #[arg(long, value_name = "NAME", conflicts_with = "nodes")]
    pub(crate) operator: Option<String>,
    /// Cluster name: the value of `cluster.name`, which defaults to the application name.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: String,
    /// Directory that contains the CA.
    #[arg(long, value_name = "DIR", default_value = "trust")]
    pub(crate) dir: PathBuf,
    /// Validity period of the certificates, in days.
    #[arg(long, value_name = "DAYS", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
}

const REVOKE_EXAMPLES: &str = "\
Examples:
  outpost ca revoke node-3                  # Add node-3 to trust/crl.pem
  outpost ca revoke old/node-3.pem -o json  # Revoke by certificate file
  outpost ca revoke --days 90               # Renew the CRL, or create an empty one";

#[derive(Debug, Args)]
pub(crate) struct CaRevokeArgs {
    /// Node names, operator names or certificate files to revoke. With none, the CRL is only renewed.
    #[arg(value_name = "NAME|FILE")]
    pub(crate) names: Vec<String>,
    /// Directory that contains the CA.
    #[arg(long, value_name = "DIR", default_value = "trust")]
    pub(crate) dir: PathBuf,
    /// Days until the CRL is due for renewal. Nodes report an overdue CRL but keep using it.
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: DataOutput,
}
