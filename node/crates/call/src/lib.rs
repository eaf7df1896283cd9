//! Routes calls between modules, and runs them.
//!
//! | Module | Contents |
//! |---|---|
//! | [`executor`] | Runs a connection and its short calls on one task |
//! | [`auth`] | Client identities, tokens and authorization policies |
//! | [`context`] | The deadline, caller, trace and errors of a call |
//! | [`observe`] | Metrics, spans and interceptors |
//! | [`link`] | Connections to other nodes and external servers |
//! | [`host`] | Gates, budgets and threads of a local instance |
//! | [`web`] | HTTP requests as calls to a module's router |
//! | [`routing`] | Handles, slots, shards, retries and pools |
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
pub mod context;
pub mod executor;
pub mod host;
pub mod link;
pub mod observe;
pub mod routing;
pub mod web;
