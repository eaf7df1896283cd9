//! Integration tests for the shop. They share a single test binary because each binary that links a node is slow to
//! build.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod architecture;
mod cluster;
mod payments;
