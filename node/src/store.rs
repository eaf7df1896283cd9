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

#![cfg_attr(
    not(all(feature = "postgres", feature = "sqlite")),
    allow(dead_code, reason = "some request fields are only read by one of the engines")
)]

pub(crate) mod batch;
pub(crate) mod cluster_record;
mod collections;
mod committer;
pub(crate) mod condition;
pub(crate) mod database;
mod deletions;
pub(crate) mod dialect;
pub(crate) mod engine;
pub(crate) mod entry;
pub(crate) mod entry_list;
mod envelope;
mod expiry;
pub(crate) mod fence;
mod growth;
pub(crate) mod index_stamps;
pub(crate) mod indexes;
pub(crate) mod location;
mod maintenance;
mod mark;
mod measure;
pub(crate) mod migrations;
pub(crate) mod node_store;
pub(crate) mod outbox;
pub(crate) mod outbox_pages;
mod pacing;
#[cfg(feature = "postgres")]
mod postgres;
mod queue;
pub(crate) mod range_read;
pub(crate) mod scans;
pub(crate) mod shard_store;
#[cfg(outpost_simulation)]
pub(crate) mod simulated;
#[cfg(feature = "sqlite")]
mod sqlite;
pub(crate) mod stats;
#[cfg(test)]
#[cfg(feature = "sqlite")]
mod tests;
pub(crate) mod tombstones;
