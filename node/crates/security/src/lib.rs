//! Authentication and authorization for nodes, operators and clients.
//!
//! ```text
//! PEM files ─▶ files: load, validate, reload ─▶ tls: rustls configs ─┬─▶ NodeTls: connects to other nodes
//!                                                                    └─▶ Acceptor: accepts nodes, operators, clients
//! secret ────▶ GossipKeys ─▶ gossip_crypto: encrypts gossip
//! policies ──▶ files ─▶ OperatorAdmission, CallPolicy: authorize requests
//! ```
//!
//! A node derives its CA and certificate from `cluster.secret`, unless `[trust]` names the files of the user's own CA.
//! In that case the derived CA is not trusted, so the secret grants no access to the cluster port or the admin API.
//!
//! Each node certificate contains the node's identity (see `outpost_credentials::Identity`). The connecting side checks
//! that it reached the node it intended to, and the accepting side checks that the peer belongs to the same cluster.
//!
//! **Invariant:** when TLS is enabled, a node only exchanges data with peers whose certificates were signed by one of
//! the cluster's CAs. Operators need either such a certificate or a token.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-rs-core`.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

mod acceptor;
mod cert_expiry;
mod certificates;
mod error;
mod expiring_stream;
pub mod external_trust;
pub mod files;
pub mod gossip_crypto;
mod gossip_keys;
mod node_tls;
mod operator_admission;
pub mod operators;
#[cfg(any(test, feature = "testing"))]
pub mod test_ca;
#[cfg(test)]
mod tests;
mod tls;

pub use acceptor::{Acceptor, RemoteEnd};
pub use cert_expiry::{ConnectionLifetime, LifetimeEvent};
pub use certificates::TrustSummary;
pub use error::TrustError;
pub use external_trust::ExternalTrust;
pub use files::{Reloadable, watch_files};
pub use gossip_crypto::DatagramStats;
pub use gossip_keys::GossipKeys;
pub use node_tls::{NodeTls, Peer, verify_peer_node, verify_sender};
pub use operator_admission::OperatorAdmission;
pub use operators::{Operator, OperatorDenial};
