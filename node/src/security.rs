//! Authentication and authorization for nodes, operators and clients.
//!
//! ```text
//! PEM files ─▶ files: load, validate, reload ─▶ tls: rustls configs ─┬─▶ NodeTls: connects to other nodes
//!                                                                    └─▶ Acceptor: accepts nodes, operators, clients
//! secret ────▶ GossipKeys ─▶ gossip_crypto: encrypts gossip
//! policies ──▶ files ─▶ OperatorAdmission, CallPolicy: authorize requests
//! JWK Set ───▶ files or issuer_keys ─▶ tokens: verifies clients' JWTs
//! ```
//!
//! A node derives its CA and certificate from `cluster.secret`, unless `[trust]` names the files of the user's own CA.
//! In that case the derived CA is not trusted, so the secret grants no access to the cluster port or the admin API.
//!
//! Each node certificate contains the node's identity (see `outpost_identity::Identity`). The connecting side checks
//! that it reached the node it intended to, and the accepting side checks that the peer belongs to the same cluster.
//!
//! **Invariant:** when TLS is enabled, a node only exchanges data with peers whose certificates were signed by one of
//! the cluster's CAs. Operators need either such a certificate or a token.

mod acceptor;
pub(crate) mod caller_policy;
pub(crate) mod callers;
mod cert_expiry;
mod certificates;
mod client;
mod error;
mod expiring_stream;
mod external_trust;
mod files;
#[cfg_attr(outpost_simulation, expect(dead_code, reason = "gossip is not encrypted in the simulation"))]
pub(crate) mod gossip_crypto;
mod gossip_keys;
mod http_get;
mod issuer_keys;
mod node_tls;
mod operator_admission;
pub(crate) mod operators;
mod public_methods;
#[cfg(test)]
pub(crate) mod test_ca;
#[cfg(test)]
mod tests;
mod tls;
pub(crate) mod tokens;

pub(crate) use acceptor::{Acceptor, RemoteEnd};
pub(crate) use callers::{CallDenial, CallPolicy, CallingModule, ClientAccess, ClientCertificate, KeyCheck};
pub(crate) use cert_expiry::{ConnectionLifetime, LifetimeEvent};
pub(crate) use certificates::TrustSummary;
pub(crate) use client::MAX_IDENTITY_SIZE;
pub use client::{ClientIdentity, Token};
pub use error::TrustError;
pub(crate) use external_trust::ExternalTrust;
pub(crate) use files::{Reloadable, watch_files};
pub(crate) use gossip_crypto::DatagramStats;
pub(crate) use gossip_keys::GossipKeys;
pub(crate) use issuer_keys::IssuerKeys;
pub(crate) use node_tls::{NodeTls, Peer, verify_peer_node, verify_sender};
pub(crate) use operator_admission::OperatorAdmission;
pub(crate) use operators::{Operator, OperatorDenial};
pub(crate) use public_methods::PublicMethods;
