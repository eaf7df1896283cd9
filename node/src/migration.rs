//! Runs this node's modules as the placement log says: starts them, opens and closes their gates, moves them to other
//! nodes.
//!
//! ```text
//! placement state ─┐
//! leases, starts ──┼─▶ core (pure) ─▶ commands ─▶ driver ─▶ instances, gates, slots
//! answers ─────────┘                                  └────▶ proposals to the placement log
//! ```
//!
//! The source and the target of a move each decide from the assignment in the log, and from nothing else. So whatever
//! crashes, the log shows how far the move is. The module's state and its release go directly from the source to the target
//! (`transfer`).

pub(crate) mod checkpoint;
pub(crate) mod driver;
mod error;
pub(crate) mod transfer;
mod trial;

pub(crate) use checkpoint::{CheckpointStore, Checkpoints};
pub(crate) use driver::{Deps, Driver, Order, Runnable};
pub(crate) use outpost_placement::destination::Preference;
pub(crate) use transfer::{Offers, Source};
pub(crate) use trial::Trial;
