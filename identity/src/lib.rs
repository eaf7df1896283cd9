//! Identities and credentials for nodes, operators and clients. This crate is shared by the node and the CLI.
//!
//! - [`Identity`]: the SPIFFE ID in a certificate.
//! - [`mutual`]: mutual TLS configuration and certificate verification.
//! - [`revocation`]: certificate revocation lists (CRLs).
//! - [`secret`]: the cluster secret, from which nodes and operators can derive their credentials.
//! - [`token`]: operator bearer tokens.
//! - [`keyring`]: gossip encryption keys.
//! - [`postgres`]: verification of PostgreSQL server certificates.

mod hex;
pub mod keyring;
pub mod mutual;
mod name;
pub mod postgres;
pub mod revocation;
pub mod secret;
pub mod token;

pub use name::{Identity, ParseIdentityError, Role, is_segment};
