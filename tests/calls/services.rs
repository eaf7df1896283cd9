//! Tests for services that are defined in Rust. `parity/rust.rs` checks them on every call path.

mod commands;
mod deliveries;
mod errors;
mod jobs;
mod json;
mod modules;
mod rollouts;
mod values;
