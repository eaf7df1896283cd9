//! Integration tests for startup, membership, placement, failover and rollouts.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod cluster;
mod deployments;
mod examples;
mod failover;
mod faults;
mod faults_state;
mod process;
mod readiness;
mod rollouts;
mod secrets;
mod shop_saga;
mod start;
mod state;
mod status;
mod testkit;
mod trust;
mod versions;
