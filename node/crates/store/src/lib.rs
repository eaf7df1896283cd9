//! Durable storage for module state, backed by SQLite or PostgreSQL.
//!
//! ```text
//! shard ─┬─ raise ─▶ queue ─▶ fence updates for many shards ───────────┐
//!        ├─ save ──▶ queue ─▶ batch: position, fences, rows, outbox ───┼─▶ engine
//!        └─ load ──▶ queue ─▶ many keys, checked against the position ─┤
//! query ────────────▶ queue ─▶ ranges of indexes and collections ───────┘
//! ```
//!
//! All queues use group commit. Requests from any shard or module that arrive while a database request is in
//! flight are sent together in the next one, so no batching timer is needed.
//!
//! **Invariant (INV-12):** each batch is a single transaction. It modifies a shard only if the shard's fence still
//! identifies this node as the owner, the store contains every previously confirmed batch, and no later batch has been
//! applied. Every read checks that it sees the node's last confirmed batch.
//!
//! **Invariant (INV-20):** a node only commits to the instance of the store that the cluster has agreed on.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-rs-core`. The engines are separate crates.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

pub mod batch;
mod collections;
mod committer;
pub mod condition;
pub mod database;
pub mod deletions;
pub mod delivery;
pub mod dialect;
pub mod engine;
pub mod entity_views;
pub mod entry;
pub mod entry_list;
mod envelope;
pub mod expiry;
pub mod fence;
mod group_commit;
mod growth;
pub mod index_stamps;
pub mod indexes;
pub mod jobs;
mod maintenance;
mod measure;
pub mod migrations;
pub mod node_store;
pub mod outbox;
mod outbox_claims;
pub mod outbox_pages;
pub mod pacing;
mod pending_work;
pub mod placement_log;
pub mod range_read;
pub mod row_scan;
pub mod scans;
pub mod schema;
pub mod shard_store;
pub mod stats;
pub mod tombstones;
