//! Subcommands of `outpost context`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::common::DataOutput;
use crate::address::{Address, node_address};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost context set prod --node 10.0.0.5:7001 --certificate alice.pem --key alice.key --ca ca.pem
  outpost context use prod
  outpost context list
  outpost status --context prod";

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List the saved contexts, marking the current one with an asterisk.
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// Output format.
        #[arg(short, long, value_enum, default_value_t)]
        output: DataOutput,
    },
    /// Create or replace a context.
    #[command(after_help = SET_EXAMPLES)]
    Set(Box<ContextSetArgs>),
    /// Set the current context.
    #[command(after_help = USE_EXAMPLES)]
    Use {
        /// Context name, or `none` to use no context.
        name: String,
    },
    /// Remove a context, without deleting the files it refers to.
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// Context name.
        name: String,
    },
}

const LIST_EXAMPLES: &str = "\
Examples:
  outpost context list";

const USE_EXAMPLES: &str = "\
Examples:
  outpost context use prod
  outpost context use none";

const REMOVE_EXAMPLES: &str = "\
Examples:
  outpost context remove stage";

const SET_EXAMPLES: &str = "\
Examples:
  outpost context set shop --kubernetes deployment/shop --secret-file shop.secret
  outpost context set prod --node 10.0.0.5:7001 --certificate alice.pem --key alice.key --ca ca.pem
  outpost context set stage --kubernetes deployment/shop --namespace shop \\
      --certificate alice.pem --key alice.key --ca ca.pem
  outpost context set ci --node 10.0.0.5:7001 --ca ca.pem --cluster shop --token-file ci.token";

#[derive(Debug, Args)]
pub(crate) struct ContextSetArgs {
    /// Context name.
    pub(crate) name: String,
    /// Admin API address (`admin.listen`) of a node.
    #[arg(long, value_name = "ADDRESS", value_parser = node_address, required_unless_present = "kubernetes")]
    pub(crate) node: Option<Address>,
    /// Connect through `kubectl port-forward` to this target, such as deployment/shop.
    #[arg(long, value_name = "TARGET", conflicts_with = "node")]
    pub(crate) kubernetes: Option<String>,
    /// Kubernetes namespace. Defaults to the namespace of the kubectl context.
    #[arg(long, value_name = "NAMESPACE", requires = "kubernetes", conflicts_with = "node")]
    pub(crate) namespace: Option<String>,
    /// kubectl context to use. Defaults to the current one.
    #[arg(long, value_name = "NAME", requires = "kubernetes", conflicts_with = "node")]
    pub(crate) kube_context: Option<String>,
    /// File that contains the cluster secret (`cluster.secret`). It is read each time the secret is needed.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate", "ca"])]
    pub(crate) secret_file: Option<PathBuf>,
    /// Operator certificate (PEM).
    #[arg(long, value_name = "FILE", requires_all = ["key", "ca"])]
    pub(crate) certificate: Option<PathBuf>,
    /// Private key for the operator certificate.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub(crate) key: Option<PathBuf>,
    /// CA certificates for verifying the nodes' certificates.
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Cluster name (`cluster.name`) that the nodes' certificates must contain. Only for contexts without
    /// --certificate.
    #[arg(long, value_name = "NAME", requires = "ca", conflicts_with = "certificate")]
    pub(crate) cluster: Option<String>,
    /// File that contains the operator token. It is read each time the token is needed.
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}
