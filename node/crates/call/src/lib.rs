//! Routes calls between modules, and runs them.
//!
//! | Module | Contents |
//! |---|---|
//! | [`auth`] | Client identities, tokens and authorization policies |
//! | [`context`] | The deadline, caller, trace and errors of a call |
//! | [`observe`] | Metrics, spans and interceptors |
//! | [`link`] | Connections to other nodes and external servers |
//! | [`broadcast`] | Pub/sub across nodes |
//! | [`host`] | Gates, budgets and threads of a local instance |
//! | [`call`] | Handles, slots, shards, retries and pools |
//! | [`supervision`] | Failures and stalls, and the response to them |
//!
//! Each of these modules only uses those above it in the table.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-security` and `outpost-rs-core`, and knows nothing about gossip, the log or the store.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

pub mod auth;
pub mod broadcast;
pub mod call;
pub mod context;
pub mod host;
pub mod link;
pub mod observe;
pub mod supervision;
