//! The subscribing side of a broadcast stream, which receives messages from a peer for local subscribers.

use std::sync::Arc;

use futures_util::{FutureExt as _, stream};
use outpost_call::{
    context::{arrival::ForwardedContext, message::prepared},
    link::Link,
};
use outpost_proto::{
    cluster::v1::{FollowRequest, TopicKey, TopicMessage, feed_item::Item, topics_client::TopicsClient},
    id::ModuleName,
    shard::Key,
};
use tonic::Status;

use super::{
    hub::{BroadcastHub, ConnectAttempt},
    source::FollowedPeer,
};

/// Receives broadcasts from a peer until the stream closes.
///
/// Local subscribers are notified of a gap once the stream is established, and again when it closes. `attempt` is
/// dropped after the first of those notifications.
///
/// # Cancel safety
/// Dropping the future closes the stream and notifies subscribers of the gap.
pub async fn follow(hub: &BroadcastHub, link: Arc<Link>, mut attempt: Option<ConnectAttempt>) -> Result<(), Status> {
    let source = Arc::new(FollowedPeer::new(link.node.clone()));
    let requests = stream::unfold(Arc::clone(&source), |source| async move {
        Some((FollowRequest { interests: source.interests.next().await? }, source))
    });
    let transport = tower::service_fn(move |request| {
        let link = Arc::clone(&link);
        async move {
            link.send(&ModuleName::node(), prepared(request), ForwardedContext::default(), false)
                .await
                .map_err(Status::from)
        }
        .boxed()
    });
    let mut responses = TopicsClient::new(transport).follow(requests).await?.into_inner();
    hub.add_source(&source);
    let _following = FollowGuard { hub, source: &source };
    // This sync is queued behind the keys that `add_source` just sent, so its acknowledgement covers all of them.
    let mut first = Some(source.request_sync());
    while let Some(response) = source.interests.closed.run_until_cancelled(responses.message()).await {
        let Some(response) = response.inspect_err(|_| hub.on_broken_stream.notify_one())? else { break };
        for item in response.items.into_iter().filter_map(|item| item.item) {
            match item {
                Item::Message(TopicMessage { to, message, sender }) => {
                    let TopicKey { topic, key } = to.unwrap_or_default();
                    hub.topic(&topic).receive(&Key::new(&key), Some(message), sender);
                    hub.enforce_limit();
                }
                Item::Gap(TopicKey { topic, key }) => hub.topic(&topic).receive(&Key::new(&key), None, None),
                Item::GapInPrefix(prefix) => hub.notify_gap_in(&prefix),
                Item::Synced(number) => {
                    // The peer has only now registered all of our keys, so we may have missed anything it published
                    // earlier.
                    if first.is_some_and(|first| number >= first) {
                        first = None;
                        hub.notify_gap();
                        drop(attempt.take());
                    }
                    source.confirm(number);
                }
            }
        }
        // Let subscribers run between batches. Otherwise, a fast publisher could overflow every inbox.
        tokio::task::yield_now().await;
    }
    Ok(())
}

struct FollowGuard<'a> {
    hub: &'a BroadcastHub,
    source: &'a Arc<FollowedPeer>,
}

impl Drop for FollowGuard<'_> {
    fn drop(&mut self) {
        self.hub.remove_source(self.source);
    }
}
