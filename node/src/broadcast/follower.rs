//! Gets the messages of another node for the subscribers of this one.

use std::sync::Arc;

use futures_util::{FutureExt as _, stream};
use outpost_proto::{
    cluster::v1::{FollowRequest, TopicKey, TopicMessage, feed_item::Item, topics_client::TopicsClient},
    id::ModuleName,
    shard::Key,
};
use tonic::Status;

use super::{hub::Hub, source::Source};
use crate::{
    context::{arrival::Arrival, message::prepared},
    link::Link,
};

/// Follows a node until the stream ends. Subscribers get a gap when it begins to work, and when it ends.
///
/// # Cancel safety
/// Dropping the future ends the stream, with its gap.
pub(crate) async fn follow(hub: &Hub, link: Arc<Link>) -> Result<(), Status> {
    let source = Arc::new(Source::default());
    let requests = stream::unfold(Arc::clone(&source), |source| async move {
        Some((FollowRequest { interests: source.interests.next().await? }, source))
    });
    let transport = tower::service_fn(move |request| {
        let link = Arc::clone(&link);
        async move {
            link.send(&ModuleName::node(), prepared(request), Arrival::default(), false).await.map_err(Status::from)
        }
        .boxed()
    });
    let mut responses = TopicsClient::new(transport).follow(requests).await?.into_inner();
    hub.add_source(&source);
    let _following = Following { hub, source: &source };
    let mut first = Some(source.ask());
    while let Some(response) = source.interests.closed.run_until_cancelled(responses.message()).await {
        let Some(response) = response? else { break };
        for item in response.items.into_iter().filter_map(|item| item.item) {
            match item {
                Item::Message(TopicMessage { to, message, sender }) => {
                    let TopicKey { topic, key } = to.unwrap_or_default();
                    hub.topic(&topic).receive(&Key::new(&key), Some(message), sender);
                    hub.enforce_limit();
                }
                Item::Gap(TopicKey { topic, key }) => hub.topic(&topic).receive(&Key::new(&key), None, None),
                Item::GapInAllKeys(_) => hub.tell_gap(),
                Item::Synced(number) => {
                    // Only now does that node know all keys. What it has sent before is lost.
                    if first.is_some_and(|first| number >= first) {
                        first = None;
                        hub.tell_gap();
                    }
                    source.confirm(number);
                }
            }
        }
        // The subscribers must get their turn, or a fast sender would fill each inbox.
        tokio::task::yield_now().await;
    }
    Ok(())
}

struct Following<'a> {
    hub: &'a Hub,
    source: &'a Arc<Source>,
}

impl Drop for Following<'_> {
    fn drop(&mut self) {
        self.hub.remove_source(self.source);
    }
}
