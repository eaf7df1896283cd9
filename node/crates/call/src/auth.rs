//! Authenticates clients, and decides which calls they and other modules may make.
//!
//! ```text
//! issuers ─▶ a file or issuer_keys ─▶ tokens: verifies JWTs ─▶ client: identity ─▶ callers: applies the policy
//! ```

pub mod caller_policy;
pub mod callers;
mod claim_paths;
pub mod client;
mod http_get;
pub mod issuer_keys;
mod issuers;
mod key_space;
pub mod public_methods;
pub mod tokens;
