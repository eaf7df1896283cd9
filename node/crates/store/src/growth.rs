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

pub(crate) use detector::GrowthDetector;
pub(crate) use finding::{Finding, summarize};
pub(crate) use queries::observe;
