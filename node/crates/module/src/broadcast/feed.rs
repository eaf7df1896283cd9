//! The publishing side of a broadcast stream, which forwards messages to a peer based on its subscriptions.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use outpost_proto::{
    cluster::v1::{
        FeedItem, FollowRequest, FollowResponse, TopicKey,
        feed_item::Item,
        interest::Step,
        topics_server::{Topics, TopicsServer},
    },
    shard::Key,
};
use tokio::sync::broadcast;
use tonic::{Request, Response, Status, Streaming};

use super::{backlog::OutboundQueue, hub::BroadcastHub, topic::Feed};

pub fn server(hub: Arc<BroadcastHub>) -> TopicsServer<impl Topics> {
    TopicsServer::new(FeedService(hub))
}

struct FeedService(Arc<BroadcastHub>);

#[tonic::async_trait]
impl Topics for FeedService {
    type FollowStream = BoxStream<'static, Result<FollowResponse, Status>>;

    async fn follow(&self, request: Request<Streaming<FollowRequest>>) -> Result<Response<Self::FollowStream>, Status> {
        if self.0.closed.is_cancelled() {
            return Err(Status::unavailable("node is shutting down"));
        }
        let feed = Arc::new(OutboundQueue::new(self.0.closed.child_token()));
        let open = OpenFeed {
            hub: Arc::clone(&self.0),
            requests: request.into_inner(),
            invalidations: self.0.invalidations.announced.subscribe(),
            feed,
            keys: BTreeSet::new(),
        };
        let responses = stream::unfold(open, async |mut open| Some((Ok(open.next().await?), open)));
        Ok(Response::new(responses.boxed()))
    }
}

/// An open stream to a peer. Dropping it removes all of the peer's subscriptions.
struct OpenFeed {
    hub: Arc<BroadcastHub>,
    requests: Streaming<FollowRequest>,
    invalidations: broadcast::Receiver<BTreeSet<Vec<u8>>>,
    feed: Feed,
    keys: BTreeSet<(String, Key)>,
}

impl OpenFeed {
    async fn next(&mut self) -> Option<FollowResponse> {
        loop {
            tokio::select! {
                items = self.feed.next() => return Some(FollowResponse { items: items? }),
                prefixes = self.invalidations.recv() => {
                    // The empty prefix stands for any that this feed has fallen too far behind to learn of.
                    for prefix in prefixes.unwrap_or_else(|_| BTreeSet::from([Vec::new()])) {
                        self.feed.push(FeedItem { item: Some(Item::GapInPrefix(prefix)) });
                    }
                }
                request = self.requests.message() => {
                    // If the peer disconnects or sends a step that we don't recognize, end the stream.
                    for interest in request.ok()??.interests {
                        self.apply(interest.step?);
                    }
                }
            }
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Add(TopicKey { topic, key }) => {
                let key = Key::new(&key);
                if self.keys.insert((topic.clone(), key.clone())) {
                    self.hub.topic(&topic).add_feed(&key, &self.feed);
                }
            }
            Step::Remove(TopicKey { topic, key }) => {
                if let Some((topic, key)) = self.keys.take(&(topic, Key::new(&key))) {
                    self.hub.topic(&topic).remove_feed(&key, &self.feed);
                }
            }
            // The acknowledgement goes through the same queue as messages, so it arrives after all earlier ones.
            Step::Sync(number) => self.feed.push(FeedItem { item: Some(Item::Synced(number)) }),
        }
    }
}

impl Drop for OpenFeed {
    fn drop(&mut self) {
        for (topic, key) in &self.keys {
            self.hub.topic(topic).remove_feed(key, &self.feed);
        }
    }
}
