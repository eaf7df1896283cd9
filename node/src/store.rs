//! Keeps the durable state of a node's modules in SQLite or in PostgreSQL.
//!
//! ```text
//! shard ─┬─ raise ─▶ queue ─▶ the fences of many shards ──────────────┐
//!        ├─ save ──▶ queue ─▶ a batch: number, fences, rows, outbox ──┼─▶ engine
//!        └─ load ──▶ queue ─▶ many keys, and the last batch's number ─┘
//! ```
//!
//! Each queue sends what has gathered during its last request, across shards and modules. It has no timer.
//!
//! **Invariant:** a batch is one transaction. It changes a shard only while that shard's fence names this node, and only if
//! the store has each batch that it has confirmed, and no later one (INV-12).

#![cfg_attr(
    not(all(feature = "postgres", feature = "sqlite")),
    allow(dead_code, reason = "only an engine reads some parts of a request")
)]

pub(crate) mod batch;
pub(crate) mod checkpoints;
mod committer;
pub(crate) mod condition;
pub(crate) mod database;
pub(crate) mod dialect;
pub(crate) mod engine;
pub(crate) mod entry;
mod expiry;
pub(crate) mod location;
mod mark;
mod migrations;
pub(crate) mod node_store;
pub(crate) mod outbox;
#[cfg(feature = "postgres")]
mod postgres;
mod queue;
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
