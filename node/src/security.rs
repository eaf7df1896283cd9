//! Authenticates nodes, operators and clients, and decides what each may do.
//!
//! ```text
//! PEM files ─▶ files: reads, checks, reloads ─▶ tls: configurations ─┬─▶ NodeTls: connects to other nodes
//!                                                                    └─▶ Acceptor: accepts nodes, operators, clients
//! key file ──▶ files ─▶ GossipKeys ─▶ gossip_crypto: encrypts gossip
//! rules ─────▶ files ─▶ OperatorAdmission, CallPolicy: who may do what
//! ```
//!
//! A certificate names its node (see `outpost_identity::Identity`). A node that connects compares this name with the node
//! that it means. A node that accepts a connection compares the certificate's cluster with its own.
//!
//! **Invariant:** with certificates, a node exchanges data with another node only if an authority of the cluster has signed
//! the other one's certificate. An operator needs such a certificate, or a token.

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
#[cfg_attr(outpost_simulation, expect(dead_code, reason = "a simulated machine hands on messages as they are"))]
pub(crate) mod gossip_crypto;
mod gossip_keys;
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
pub(crate) use callers::{CallDenial, CallPolicy, CallingModule, ClientCertificate};
pub(crate) use cert_expiry::{ConnectionLifetime, LifetimeEvent};
pub(crate) use certificates::TrustSummary;
pub use client::{ClientIdentity, Token};
pub use error::TrustError;
pub(crate) use external_trust::ExternalTrust;
pub(crate) use files::{FileFollower, follow};
pub(crate) use gossip_crypto::Datagrams;
pub(crate) use gossip_keys::GossipKeys;
pub(crate) use node_tls::{NodeTls, Peer, may_speak_for, speaks_for};
pub(crate) use operator_admission::OperatorAdmission;
pub(crate) use operators::{Operator, OperatorDenial};
pub(crate) use public_methods::PublicMethods;
