//! Arguments of `outpost call`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use super::common::{NodeArgs, duration};
use crate::{address::Address, metadata::Header};

pub(super) const EXAMPLES: &str = "\
Examples:
  outpost call                                         # List all methods
  outpost call Catalog                                 # List a service's methods and requests
  outpost call Counter/add --key ada '{\"amount\": 2}'  # Call an entity of a Rust service
  outpost call shop.v1.Catalog/Get '{\"product_id\": \"mug\"}'
  outpost call Orders/Watch '{\"order_id\": \"ORDER-1\"}' --timeout 10s -o json
  outpost call Reviews/Upload -d @reviews.json         # Stream the messages in a file
  outpost call Support/Chat -d -                       # Send messages as you type; Ctrl-D ends
  outpost call Checkout/PlaceOrder -d @order.json -H 'authorization: Bearer TOKEN'
  outpost call --internal Payment/Refund               # Call a private method
  outpost call --address https://grpc.example.com:443  # Use another gRPC server, over TLS";

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    /// Method to call, such as shop.v1.Catalog/Get. The package is optional if the name is unambiguous.
    #[arg(value_name = "SERVICE/METHOD")]
    pub(crate) method: Option<String>,
    /// Request message, such as '{"product_id": "mug"}'. For a client-streaming method, concatenate several messages.
    #[arg(value_name = "JSON", conflicts_with = "data")]
    pub(crate) json: Option<String>,
    /// Request message as JSON, @FILE to read it from a file, or - to read it from stdin.
    #[arg(short, long, value_name = "JSON")]
    pub(crate) data: Option<String>,
    /// Key of the entity or shard, for a method that is defined in Rust. A protobuf method has its key in the request.
    #[arg(short, long, requires = "method")]
    pub(crate) key: Option<String>,

    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// Call through the node's admin API, which can also reach private methods. Requires the `admin` scope.
    #[arg(long, conflicts_with = "address")]
    pub(crate) internal: bool,
    /// Call this server directly, without contacting a node.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) address: Option<Address>,
    /// Deadline for the call, such as 500ms or 1m, which is also sent to the server. By default there is no deadline.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// Request metadata, such as 'authorization: Bearer TOKEN'. Can be repeated. Values of keys that end in -bin are
    /// base64.
    #[arg(short = 'H', long = "header", value_name = "KEY: VALUE")]
    pub(crate) headers: Vec<Header>,
    /// Output format for responses.
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: CallOutput,
    /// Also print fields that have their default value.
    #[arg(long)]
    pub(crate) emit_defaults: bool,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TlsArgs {
    /// Connect over TLS, as with an https:// address. TLS is detected automatically for a node's ingress.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Trust the CA certificates in this PEM file instead of the system roots. Implies --tls.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Name to verify the server certificate against, if it differs from the address. Implies --tls.
    #[arg(long, value_name = "NAME")]
    pub(crate) tls_name: Option<String>,
    /// Client certificate (PEM) to present if the server requests one. Implies --tls.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_certificate: Option<PathBuf>,
    /// Private key (PEM) for the client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    pub(crate) tls_key: Option<PathBuf>,
}

impl TlsArgs {
    /// Returns whether any of the flags enables TLS.
    pub(crate) fn is_set(&self) -> bool {
        self.tls || self.tls_ca.is_some() || self.tls_name.is_some() || self.tls_certificate.is_some()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum CallOutput {
    /// Indented JSON.
    #[default]
    Pretty,
    /// One line of JSON per response.
    Json,
}
