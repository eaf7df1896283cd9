//! Cluster consensus: the replicated placement log, leases, and the placement planner that runs on the leader.
//!
//! ```text
//! any node ─ proposal ─▶ log (Raft) ─▶ State, identical on every node
//!                         ▲
//!                         └─ changes ─ leader: runs the scheduler on the members, leases and spec (`view`)
//! ```
//!
//! Every node renews its lease with the leader (`lease_renewal`) and caches the addresses of its peers on disk
//! (`known_addresses`). A voter that is shutting down delays its exit until the other voters no longer depend on it
//! (`departure`).
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-cluster` and the crates below that.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

mod departure;
pub mod known_addresses;
pub mod leader;
pub mod lease_renewal;
pub mod log;
pub mod view;

pub use departure::Departure;
pub use leader::PlacementPlanner;
pub use log::{
    Log,
    leadership::{Leadership, RaftRole},
    requests::ProposeError,
    shared::LogLoss,
};
pub use view::{Forecast, LeaseView};
