//! Authenticates clients, and decides which calls they and other modules may make.
//!
//! ```text
//! JWK Set ─▶ file or issuer_keys ─▶ tokens: verifies JWTs ─▶ client: identity ─▶ callers: applies the policy
//! ```

pub mod caller_policy;
pub mod callers;
pub mod client;
pub(crate) mod http_get;
pub mod issuer_keys;
pub mod public_methods;
pub mod tokens;
