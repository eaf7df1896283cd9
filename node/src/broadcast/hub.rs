//! Holds the topics of a node, and the nodes that it follows.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_proto::{cluster::v1::interest::Step, shard::Key};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    inbox::{Inbox, Keep},
    shared_read::{ReadPacer, ReadRole},
    source::Source,
    topic::Topic,
    unread::{AnyMessage, MAX_UNREAD_BYTES, Unread},
};

/// The longest wait for another node's `synced`. Then its stream is given up.
const SYNC_LIMIT: Duration = Duration::from_secs(2);
/// The least time between two announcements of changes without a message. An import makes many such changes in a row.
const INVALIDATION_INTERVAL: Duration = Duration::from_secs(1);

/// The live topics of a node. A topic's lock comes before that of `sources`.
#[derive(Debug, Default)]
pub(crate) struct Hub {
    topics: Mutex<BTreeMap<String, Arc<Topic>>>,
    sources: Mutex<Vec<Arc<Source>>>,
    pub(crate) unread: Arc<Unread>,
    /// Held while slow subscribers are evicted.
    evicting: Mutex<()>,
    read_pacer: ReadPacer,
    invalidated: Notify,
    /// Changes whenever each node that follows this one must get a gap for all keys.
    pub(super) invalidations: watch::Sender<()>,
    /// Cancelled once a module here takes a topic. Until then, the node follows nobody.
    pub(crate) used: CancellationToken,
    /// Cancelled when the node stops. That ends its feeds.
    pub(crate) closed: CancellationToken,
}

/// A subscription. Dropping it ends it.
#[derive(Debug)]
pub(crate) struct Subscriber {
    hub: Arc<Hub>,
    topic: Arc<Topic>,
    key: Key,
    number: usize,
    pub(crate) inbox: Arc<Inbox>,
}

impl Hub {
    /// Returns a topic for a module of this node.
    pub(crate) fn open<M: prost::Name + Default + 'static>(&self) -> Arc<Topic> {
        let topic = self.topic(&M::full_name());
        topic.decode.get_or_init(|| |encoded| Some(Arc::new(M::decode(encoded).ok()?) as AnyMessage));
        self.used.cancel();
        topic
    }

    pub(super) fn topic(&self, name: &str) -> Arc<Topic> {
        let mut topics = self.topics.lock();
        match topics.get(name) {
            Some(topic) => Arc::clone(topic),
            None => {
                Arc::clone(topics.entry(name.to_owned()).or_insert_with(|| Arc::new(Topic::new(name, &self.unread))))
            }
        }
    }

    pub(crate) fn topics(&self) -> Vec<Arc<Topic>> {
        self.topics.lock().values().cloned().collect()
    }

    /// Adds a subscriber. Other nodes know of it after the next [`Hub::sync`].
    pub(crate) fn subscribe(self: &Arc<Self>, topic: &Arc<Topic>, key: Key, keep: Keep) -> Subscriber {
        let inbox = Arc::new(Inbox::new(keep));
        let number = topic.add_inbox(&key, Arc::clone(&inbox), |key| self.tell(&Step::Add(key)));
        Subscriber { hub: Arc::clone(self), topic: Arc::clone(topic), key, number, inbox }
    }

    fn tell(&self, step: &Step) {
        for source in self.sources.lock().iter() {
            source.tell(step.clone());
        }
    }

    /// Waits until each node knows all subscribers of this one, and its earlier messages have come. A node that is not
    /// followed now, or that takes too long, causes a gap instead. Cancel safe.
    pub(crate) async fn sync(&self) {
        let asked: Vec<_> = self.sources.lock().iter().map(|source| (Arc::clone(source), source.ask())).collect();
        let deadline = Instant::now() + SYNC_LIMIT;
        for (source, number) in asked {
            let mut synced = source.synced.subscribe();
            if timeout_at(deadline, synced.wait_for(|synced| *synced >= number)).await.is_err() {
                source.interests.closed.cancel();
            }
        }
    }

    /// Tells each subscriber on this node of a gap.
    pub(crate) fn tell_gap(&self) {
        for topic in self.topics() {
            topic.tell_gap();
        }
    }

    /// Reports that state on this node has changed without a message. Soon every subscriber in the cluster gets a gap, since
    /// only the application knows which keys of which topics show that state.
    pub(crate) fn invalidate(&self) {
        self.invalidated.notify_one();
    }

    /// Sends the gaps of [`Hub::invalidate`]. Never returns.
    pub(crate) async fn announce_invalidations(&self) {
        loop {
            self.invalidated.notified().await;
            self.invalidations.send_replace(());
            self.tell_gap();
            sleep(INVALIDATION_INTERVAL).await;
        }
    }

    /// Keeps the unread messages within their limit: the subscribers that are furthest behind get a gap instead. The caller
    /// must hold no topic's lock.
    pub(crate) fn enforce_limit(&self) {
        if self.unread.bytes() <= MAX_UNREAD_BYTES {
            return;
        }
        let _evicting = self.evicting.lock();
        // Another sender may have made room meanwhile.
        if self.unread.bytes() <= MAX_UNREAD_BYTES {
            return;
        }
        let topics = self.topics();
        let mut behind = Vec::new();
        for topic in &topics {
            for inbox in topic.inboxes() {
                if let Some(position) = inbox.oldest_message() {
                    behind.push((position, topic, inbox));
                }
            }
        }
        behind.sort_by_key(|(position, ..)| *position);
        for (_, topic, inbox) in behind {
            // Freeing a quarter keeps this scan rare.
            if self.unread.bytes() <= MAX_UNREAD_BYTES / 4 * 3 {
                return;
            }
            topic.evict(&inbox);
        }
    }

    /// Tells a node all keys that have subscribers here, and each change from now on.
    pub(super) fn add_source(&self, source: &Arc<Source>) {
        self.sources.lock().push(Arc::clone(source));
        for topic in self.topics() {
            topic.each_subscribed(|key| source.tell(Step::Add(key)));
        }
    }

    pub(super) fn remove_source(&self, source: &Arc<Source>) {
        self.sources.lock().retain(|other| !Arc::ptr_eq(other, source));
        source.interests.closed.cancel();
        self.tell_gap();
        source.synced.send_replace(u64::MAX);
    }
}

impl Subscriber {
    pub(super) fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Joins the shared read of this subscriber's key.
    pub(super) fn join_read(&self) -> ReadRole {
        self.topic.join_read(&self.key, &self.hub.read_pacer)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.topic.remove_inbox(&self.key, self.number, |key| self.hub.tell(&Step::Remove(key)));
    }
}
