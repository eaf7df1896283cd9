//! Integration tests that run the `outpost` binary.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod cli;
mod cluster;
mod dev;
mod entities;
mod fake;
mod jobs;
mod json;
mod moving;
mod services;
mod tool;
mod traffic;
mod without_entities;
