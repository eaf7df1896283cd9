//! Integration tests for calls between modules, and their supervision and observation.
//!
//! The `rust_` files cover Rust services.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod budgets;
mod calls;
mod codegen;
mod delivery_modes;
mod external;
mod lost_hosts;
mod messages;
mod metrics;
mod outliers;
mod parity;
mod parity_observed;
mod parity_rust;
mod pools;
mod private;
mod resources;
mod restarts;
mod rust_commands;
mod rust_deliveries;
mod rust_errors;
mod rust_json;
mod rust_modules;
mod rust_rollouts;
mod rust_values;
mod stalls;
mod supervision_fixture;
mod tasks;
mod traces;
