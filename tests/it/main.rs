//! Integration tests. They share one binary because every binary that links a full node is slow to build.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod broadcast;
mod callers;
mod calls;
mod cluster;
mod codegen;
mod delivery;
mod diskless;
mod dns;
mod examples;
mod external;
mod failover;
mod faults;
mod faults_state;
mod histories;
mod ingress;
mod jobs;
mod json;
mod linear;
mod lost_hosts;
mod majority;
mod metrics;
mod outliers;
mod parity;
mod pools;
mod private;
mod process;
mod query_histories;
mod readiness;
mod resources;
mod rollouts;
mod rooms;
mod saga_histories;
mod secrets;
mod shards;
mod shop_saga;
mod start;
mod state;
mod status;
mod supervision;
mod testkit;
mod traces;
mod trust;
mod versions;
mod web;
