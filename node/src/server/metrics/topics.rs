//! Writes the metrics of live topics.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use prometheus_client::registry::Unit;

use super::page::{Description, Page};
use crate::topics::{hub::Hub, topic::TopicFigures};

pub(super) fn write(page: &mut Page<'_>, hub: &Hub) -> fmt::Result {
    let topics = hub.topics();
    let each = |figure: fn(&TopicFigures) -> &AtomicU64| {
        topics.iter().map(move |topic| ([("topic", topic.name.as_str())], figure(&topic.figures).load(Relaxed)))
    };
    page.gauge(Description("live_subscribers", "The subscriptions on this node."), each(|it| &it.subscribers))?;
    page.gauge_in(
        Unit::Bytes,
        Description("live_unread", "The size of the messages that subscribers on this node have not read yet."),
        [([], hub.unread.bytes() as u64)],
    )?;
    page.counter(Description("live_messages", "The messages that this node has sent."), each(|it| &it.sent))?;
    page.counter(
        Description("live_copies", "The copies of those that went to other nodes."),
        each(|it| &it.forwarded),
    )?;
    page.counter(Description("live_gaps", "The gaps that subscribers on this node were told."), each(|it| &it.gaps))
}
