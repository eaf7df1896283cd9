//! Writes the metrics of the node's store.

use std::{fmt, sync::atomic::Ordering::Relaxed};

use super::page::{Description, Page};
use crate::store::{node_store::NodeStore, stats::BATCH_BOUNDS};

pub(super) fn write(page: &mut Page<'_>, store: &NodeStore) -> fmt::Result {
    let stats = &store.database.stats;
    let condition = store.condition().borrow().clone();
    let is_up = condition.id.is_some() && condition.outage.is_none();
    page.flag(Description("store_up", "Whether the node's store answers."), is_up)?;
    let about =
        Description("store_request_duration", "The time of a batch of commits or of loads, from the node and back.");
    page.durations(about, [([("kind", "commit")], &stats.commits), ([("kind", "load")], &stats.loads)])?;
    let buckets = BATCH_BOUNDS.iter().zip(&stats.batches).map(|(bound, count)| (*bound, count.load(Relaxed)));
    let about = Description("store_batch_size", "The changes in each batch that was committed.");
    page.sizes(about, buckets.collect(), stats.changes.load(Relaxed))?;
    page.counter(
        Description("store_errors", "Requests that the store has refused, or has not answered."),
        [("rejected", &stats.refused), ("no_response", &stats.no_response)]
            .map(|(kind, count)| ([("kind", kind)], count.load(Relaxed))),
    )
}
