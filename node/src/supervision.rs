//! Decides what follows from a module's failures, and remembers them for operators.
//!
//! ```text
//! tasks, health check, panics, factory ─▶ supervisor ─▶ escalation (pure): task, module, other node, not ready
//! marks of threads ─▶ stalls (pure) ────────┤   ├─▶ history (pure): what has happened; events, `outpost module tree`
//! stores, checkpoints ──────────────────────┘   └─▶ problems (pure): what fails now; gossip, `outpost status`, metrics
//! ```
//! `module::tasks` runs the tasks, `migration::driver::restart` restarts modules, and `node::monitor` samples threads.
//!
//! **Invariant (INV-9):** each failure is counted, and leads to a restart or to a report. The failures of one module
//! never count for another.

mod escalation;
mod history;
mod lease_watch;
mod problems;
mod refusal_watch;
mod stalls;
mod starts;
mod supervisor;

pub(crate) use history::{Incident, RunTimes, TaskState};
pub(crate) use lease_watch::LeaseWatch;
pub(crate) use problems::Problem;
pub(crate) use refusal_watch::RefusalWatch;
pub(crate) use stalls::{SAMPLE_INTERVAL, Stall, Stalls};
pub(crate) use supervisor::{Supervisor, Terms};
