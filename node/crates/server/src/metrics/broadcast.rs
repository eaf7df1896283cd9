//! Metrics for broadcast (pub/sub) topics.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use outpost_module::broadcast::{
    hub::BroadcastHub,
    topic::{BroadcastTopic, TopicStats},
};
use prometheus_client::registry::Unit;

use super::page::{Labels, MetricDescriptor, MetricsEncoder};

pub(super) fn write(page: &mut MetricsEncoder<'_>, hub: &BroadcastHub) -> fmt::Result {
    let topics = hub.topics();
    page.gauge(
        MetricDescriptor("broadcast_subscribers", "Number of active subscriptions to the topic on this node."),
        each(&topics, |it| &it.subscribers),
    )?;
    page.gauge_in(
        Unit::Bytes,
        MetricDescriptor("broadcast_unread", "Size of the broadcast messages buffered for subscribers on this node."),
        [([], hub.unread.bytes() as u64)],
    )?;
    page.counter(
        MetricDescriptor("broadcast_messages", "Total number of messages published to the topic by this node."),
        each(&topics, |it| &it.sent),
    )?;
    page.counter(
        MetricDescriptor("broadcast_copies", "Total number of message copies forwarded to other nodes."),
        each(&topics, |it| &it.forwarded),
    )?;
    page.counter(
        MetricDescriptor(
            "broadcast_gaps",
            "Total number of times a subscriber on this node was notified of missed messages.",
        ),
        each(&topics, |it| &it.gaps),
    )
}

/// Returns one labeled sample per topic.
fn each(
    topics: &[Arc<BroadcastTopic>],
    value: fn(&TopicStats) -> &AtomicU64,
) -> impl Iterator<Item = (Labels<'_, 1>, u64)> {
    topics.iter().map(move |topic| ([("topic", topic.name.as_str())], value(&topic.stats).load(Relaxed)))
}
