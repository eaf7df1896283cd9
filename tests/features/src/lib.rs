//! This crate is intentionally empty. See its `Cargo.toml` for details.
