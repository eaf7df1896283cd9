//! Detects conditions that make the store grow or slow down without limit, so that `outpost status` can report them.
//!
//! ```text
//! database ─▶ observe ─▶ Observations ─▶ GrowthDetector ─▶ Finding ─▶ StoreCondition::growth
//! ```
//!
//! Observations come from statistics views and index probes, so their cost does not depend on the size of any table.

mod detector;
mod finding;
mod observations;
mod queries;

pub(super) use detector::GrowthDetector;
pub(super) use finding::{Finding, summarize};
pub(super) use queries::observe;
