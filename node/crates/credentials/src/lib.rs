//! Identities and credentials for nodes, operators and clients. This crate is shared by the node and the CLI.
//!
//! - [`Identity`]: the SPIFFE ID in a certificate.
//! - [`mutual`]: mutual TLS configuration and certificate verification.
//! - [`secret`]: the cluster secret, from which nodes and operators can derive their credentials.
//! - [`owner`]: the check that a store belongs to a cluster.
//! - [`token`]: operator bearer tokens.
//! - [`gossip`]: gossip encryption keys.
//! - [`postgres`]: verification of PostgreSQL server certificates.
//! - [`crypto`]: the choice of cryptography library.

pub mod crypto;
pub mod gossip;
mod hex;
pub mod mutual;
mod name;
pub mod owner;
pub mod postgres;
pub mod secret;
pub mod token;

pub use name::{Identity, ParseIdentityError, Role, is_segment};
