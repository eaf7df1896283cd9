//! Metrics for the durable store.

use std::{fmt, sync::atomic::Ordering::Relaxed};

use outpost_store::{node_store::NodeStore, stats::BATCH_BOUNDS};

use super::page::{MetricDescriptor, MetricsEncoder};

pub(super) fn write(page: &mut MetricsEncoder<'_>, store: &NodeStore) -> fmt::Result {
    let stats = &store.database.stats;
    let condition = store.condition().borrow().clone();
    let is_up = condition.identity.is_some() && condition.outage.is_none();
    page.flag(MetricDescriptor("store_up", "Whether the store is reachable from this node."), is_up)?;
    let descriptor = MetricDescriptor(
        "store_request_duration",
        "Round-trip latency of batched commit and load requests to the store.",
    );
    page.durations(descriptor, [([("kind", "commit")], &stats.commits), ([("kind", "load")], &stats.loads)])?;
    let buckets = BATCH_BOUNDS.iter().zip(&stats.batches).map(|(bound, count)| (*bound, count.load(Relaxed)));
    let descriptor = MetricDescriptor("store_batch_size", "Number of changes per committed batch.");
    page.sizes(descriptor, buckets.collect(), stats.changes.load(Relaxed))?;
    page.counter(
        MetricDescriptor("store_errors", "Total number of store requests that were rejected or received no response."),
        [("rejected", &stats.rejected), ("no_response", &stats.no_response)]
            .map(|(kind, count)| ([("kind", kind)], count.load(Relaxed))),
    )
}
