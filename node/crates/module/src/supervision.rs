//! Module supervision: decides how to respond to failures and records them for operators.
//!
//! ```text
//! tasks, health check, panics, factory ─▶ supervisor ─▶ escalation (pure): task, module, other node, not ready
//! thread samples ─▶ stalls (pure) ──────────┤   ├─▶ history (pure): past incidents; events, `outpost module tree`
//! stores ───────────────────────────────────┘   └─▶ problems (pure): active problems; gossip, `outpost status`, metrics
//! ```
//!
//! The decisions are carried out elsewhere: `module::tasks` runs tasks, `moves::driver::restart` restarts modules,
//! and `node::monitor` samples threads.
//!
//! **Invariant (INV-9):** every failure is counted and results in either a restart or a report. Failures of one module
//! are never attributed to another.

mod escalation;
mod history;
mod lease_watch;
mod live_routes;
mod problems;
mod rejection_watch;
mod stalls;
mod starts;
mod supervisor;

pub use history::{Incident, RunTimes, TaskState};
pub use lease_watch::LeaseWatch;
pub use live_routes::{LiveRoutes, RouteCounters};
pub use problems::Problem;
pub use rejection_watch::RejectionWatch;
pub use stalls::{SAMPLE_INTERVAL, Stall, StallDetector};
pub use supervisor::{ActiveBudget, Supervisor};
