//! Runs the local node's modules according to the placement log. This covers starting instances, opening and closing
//! their gates, and moves to other nodes.
//!
//! ```text
//! placement state ─┐
//! leases, starts ──┼─▶ core (pure) ─▶ commands ─▶ driver ─▶ instances, gates, slots
//! responses ───────┘                                  └────▶ proposals to the placement log
//! ```
//!
//! The source and target of a move both act solely on the assignment in the log, so the log always records how far a
//! move has progressed, no matter which node crashes. The module's state and the final release are sent directly from
//! the source to the target (see the `transfer` module).

pub(crate) mod driver;
mod error;
mod state_check;
pub(crate) mod transfer;

pub use driver::{DriverCommand, DriverDeps, ModuleDriver, ModuleRuntime};
pub use outpost_placement::destination::LocalityPreference;
pub use state_check::StateCheck;
pub use transfer::{HandoffService, MoveOffers};
