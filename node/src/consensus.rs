//! Replicates what the cluster decides: the placement log, the leases, and the leader that proposes changes.
//!
//! ```text
//! any node ─ proposal ─▶ log (Raft) ─▶ State, the same at each node
//!                         ▲
//!                         └─ changes ─ leader: looks at members, leases and the spec (`view`), asks the scheduler
//! ```
//! Each node renews its lease through the leader (`lease_renewal`), and keeps the addresses of the other nodes on its disk
//! (`known_addresses`). A voter that stops stays while the others need it (`departure`).

mod departure;
pub(crate) mod known_addresses;
pub(crate) mod leader;
pub(crate) mod lease_renewal;
pub(crate) mod log;
pub(crate) mod view;

pub(crate) use departure::Departure;
pub(crate) use leader::Leader;
pub(crate) use log::{
    Log,
    leadership::{Leadership, Role},
    requests::ProposeError,
    shared::LogLoss,
};
pub(crate) use view::{Forecast, LeaseView};
