//! Integration tests for the store: its engines, connections, failovers and schema, and the data of earlier releases.
//!
//! `docs/releases.md` has the rules for taking over from a release (INV-18).

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod conversion;
mod conversion_messages;
mod conversion_pending_work;
mod conversion_refusals;
mod conversion_takeovers;
mod engine_parity;
mod failovers;
mod fixture;
mod growth;
mod idle;
mod migrations;
mod plans;
mod postgres_fencing;
mod random_batches;
mod random_operations;
mod release_0_3;
mod release_0_3_bank;
mod release_0_3_finish;
mod release_0_3_write;
mod release_store;
mod servers;
mod storage_errors;
mod upgrade;
mod urls;
mod values;
