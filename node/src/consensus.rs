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

mod departure;
pub(crate) mod known_addresses;
pub(crate) mod leader;
pub(crate) mod lease_renewal;
pub(crate) mod log;
pub(crate) mod view;

pub(crate) use departure::Departure;
pub(crate) use leader::PlacementPlanner;
pub(crate) use log::{
    Log,
    leadership::{Leadership, RaftRole},
    requests::ProposeError,
    shared::LogLoss,
};
pub(crate) use view::{Forecast, LeaseView};
