//! Writes the metrics of live topics.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use prometheus_client::registry::Unit;

use super::page::{Description, Labels, Page};
use crate::broadcast::{
    hub::Hub,
    topic::{Topic, TopicStats},
};

pub(super) fn write(page: &mut Page<'_>, hub: &Hub) -> fmt::Result {
    let topics = hub.topics();
    page.gauge(
        Description("broadcast_subscribers", "The subscriptions on this node."),
        each(&topics, |it| &it.subscribers),
    )?;
    page.gauge_in(
        Unit::Bytes,
        Description("broadcast_unread", "The size of the messages that subscribers on this node have not read yet."),
        [([], hub.unread.bytes() as u64)],
    )?;
    page.counter(
        Description("broadcast_messages", "The messages that this node has sent."),
        each(&topics, |it| &it.sent),
    )?;
    page.counter(
        Description("broadcast_copies", "The copies of those that went to other nodes."),
        each(&topics, |it| &it.forwarded),
    )?;
    page.counter(
        Description("broadcast_gaps", "The gaps that subscribers on this node were told."),
        each(&topics, |it| &it.gaps),
    )
}

/// Returns one value for each topic.
fn each(topics: &[Arc<Topic>], value: fn(&TopicStats) -> &AtomicU64) -> impl Iterator<Item = (Labels<'_, 1>, u64)> {
    topics.iter().map(move |topic| ([("topic", topic.name.as_str())], value(&topic.stats).load(Relaxed)))
}
