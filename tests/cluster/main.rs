//! Integration tests for startup, membership, placement, failover and rollouts.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod deployment_fixture;
#[cfg(target_os = "linux")]
mod deployment_networks;
mod deployments;
mod examples;
mod failed_moves;
mod failover;
mod faults;
mod hanging_factories;
mod links;
mod operators;
mod placement;
mod process;
mod readiness;
mod registrations;
mod retirement;
mod rollbacks;
mod rollout_fixture;
mod rollouts;
mod secrets;
mod settings;
mod shop_saga;
mod start;
mod state;
mod state_faults;
mod state_faults_long;
#[cfg(target_os = "linux")]
mod state_faults_networks;
mod status;
mod suspicions;
mod suspicions_long;
mod testkit;
mod trust;
mod versions;
