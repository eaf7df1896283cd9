//! Knows who listens to each key of one topic, and hands messages to them.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use outpost_proto::{
    cluster::v1::{FeedItem, TopicKey, TopicMessage, TopicSender, feed_item::Item},
    shard::Key,
};
use parking_lot::Mutex;
use slab::Slab;

use super::{
    backlog::Backlog,
    inbox::{Delivery, Gap, Inbox},
    shared_read::{ReadPacer, ReadRole, SharedRead},
    unread::{AnyMessage, Unread},
};

/// The way to another node that follows this one.
pub(super) type Feed = Arc<Backlog<FeedItem>>;

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// Reads a message from another node. Set once a module here takes the topic.
    pub(super) decode: OnceLock<fn(Bytes) -> Option<AnyMessage>>,
    keys: Mutex<HashMap<Key, Listeners>>,
    unread: Arc<Unread>,
    pub(crate) stats: TopicStats,
}

#[derive(Debug, Default)]
pub(crate) struct TopicStats {
    pub(crate) sent: AtomicU64,
    /// The copies that have gone to other nodes.
    pub(crate) forwarded: AtomicU64,
    pub(crate) gaps: AtomicU64,
    pub(crate) subscribers: AtomicU64,
}

#[derive(Debug, Default)]
struct Listeners {
    inboxes: Slab<Arc<Inbox>>,
    feeds: Vec<Feed>,
    /// The sender of the last message that the inboxes have got.
    last: Option<TopicSender>,
    read: SharedRead,
}

/// Returns whether `sender` is a former owner of what `last` has now. Their messages come by different streams.
fn is_replaced(sender: &TopicSender, last: &TopicSender) -> bool {
    let overlaps = sender.first <= last.last && last.first <= sender.last;
    sender.module == last.module && overlaps && sender.epoch < last.epoch
}

impl Topic {
    pub(super) fn new(name: &str, unread: &Arc<Unread>) -> Self {
        Self {
            name: name.to_owned(),
            decode: OnceLock::new(),
            keys: Mutex::default(),
            unread: Arc::clone(unread),
            stats: TopicStats::default(),
        }
    }

    fn address(&self, key: &Key) -> TopicKey {
        TopicKey { topic: self.name.clone(), key: key.as_bytes().to_vec() }
    }

    /// Sends a message of this node. It is encoded once, and only if another node listens.
    pub(crate) fn send<M: prost::Message + 'static>(&self, key: &Key, message: M, sender: Option<TopicSender>) {
        self.stats.sent.fetch_add(1, Relaxed);
        let mut keys = self.keys.lock();
        let Some(listeners) = keys.get_mut(key) else { return };
        if !listeners.feeds.is_empty() {
            let encoded = TopicMessage { to: Some(self.address(key)), message: message.encode_to_vec().into(), sender };
            listeners.forward(&Item::Message(encoded));
            self.stats.forwarded.fetch_add(listeners.feeds.len() as u64, Relaxed);
        }
        let bytes = message.encoded_len();
        self.deliver(listeners, Ok(Arc::new(message)), bytes, sender);
    }

    /// Tells the subscribers of a key, on all nodes, that they miss a message of this node.
    pub(crate) fn send_gap(&self, key: &Key) {
        if let Some(listeners) = self.keys.lock().get_mut(key) {
            listeners.forward(&Item::Gap(self.address(key)));
            self.deliver(listeners, Err(Gap), 0, None);
        }
    }

    /// Hands on what another node has sent. A message that does not decode is a gap too.
    pub(super) fn receive(&self, key: &Key, encoded: Option<Bytes>, sender: Option<TopicSender>) {
        let bytes = encoded.as_ref().map_or(0, Bytes::len);
        let message = encoded.zip(self.decode.get()).and_then(|(encoded, decode)| decode(encoded));
        if let Some(listeners) = self.keys.lock().get_mut(key) {
            self.deliver(listeners, message.ok_or(Gap), bytes, sender);
        }
    }

    /// Tells each subscriber on this node of a gap.
    pub(super) fn tell_gap(&self) {
        for listeners in self.keys.lock().values_mut() {
            self.deliver(listeners, Err(Gap), 0, None);
        }
    }

    fn deliver(
        &self,
        listeners: &mut Listeners,
        item: Result<AnyMessage, Gap>,
        bytes: usize,
        sender: Option<TopicSender>,
    ) {
        let is_late = sender.zip(listeners.last).is_some_and(|(sender, last)| is_replaced(&sender, &last));
        let item = if is_late { Err(Gap) } else { item };
        if item.is_ok() {
            listeners.last = sender;
        }
        if listeners.inboxes.is_empty() {
            return;
        }
        let item = item.map(|message| self.unread.track(message, bytes));
        let delivery = Delivery { position: self.unread.advance(), item };
        let mut gaps = 0;
        for (_, inbox) in &listeners.inboxes {
            let is_new_gap = inbox.push(delivery.clone());
            if is_new_gap {
                gaps += 1;
            }
        }
        if gaps > 0 {
            self.stats.gaps.fetch_add(gaps, Relaxed);
        }
    }

    /// Adds a subscriber, and returns its number. `first` runs if the key has had none, in order with other such changes.
    pub(super) fn add_inbox(&self, key: &Key, inbox: Arc<Inbox>, first: impl FnOnce(TopicKey)) -> usize {
        self.stats.subscribers.fetch_add(1, Relaxed);
        let mut keys = self.keys.lock();
        let listeners = keys.entry(key.clone()).or_default();
        if listeners.inboxes.is_empty() {
            first(self.address(key));
        }
        listeners.inboxes.insert(inbox)
    }

    /// Removes a subscriber. `last` runs if the key has no other.
    pub(super) fn remove_inbox(&self, key: &Key, number: usize, last: impl FnOnce(TopicKey)) {
        self.stats.subscribers.fetch_sub(1, Relaxed);
        self.edit(key, |listeners| {
            listeners.inboxes.remove(number);
            if listeners.inboxes.is_empty() {
                last(self.address(key));
            }
        });
    }

    /// Returns the inboxes of all keys.
    pub(super) fn inboxes(&self) -> Vec<Arc<Inbox>> {
        let mut inboxes = Vec::new();
        for listeners in self.keys.lock().values() {
            inboxes.extend(listeners.inboxes.iter().map(|(_, inbox)| Arc::clone(inbox)));
        }
        inboxes
    }

    /// Replaces the unread messages of one of this topic's inboxes with a gap.
    pub(super) fn evict(&self, inbox: &Inbox) {
        inbox.evict();
        self.stats.gaps.fetch_add(1, Relaxed);
    }

    /// Joins the shared read of a key that has a subscriber.
    pub(super) fn join_read(&self, key: &Key, pacer: &ReadPacer) -> ReadRole {
        self.keys.lock().entry(key.clone()).or_default().read.join(pacer)
    }

    /// Names each key that has a subscriber here, in order with the changes of those.
    pub(super) fn each_subscribed(&self, mut name: impl FnMut(TopicKey)) {
        for (key, _) in self.keys.lock().iter().filter(|(_, listeners)| !listeners.inboxes.is_empty()) {
            name(self.address(key));
        }
    }

    pub(super) fn add_feed(&self, key: &Key, feed: &Feed) {
        self.keys.lock().entry(key.clone()).or_default().feeds.push(Arc::clone(feed));
    }

    pub(super) fn remove_feed(&self, key: &Key, feed: &Feed) {
        self.edit(key, |listeners| listeners.feeds.retain(|other| !Arc::ptr_eq(other, feed)));
    }

    /// Changes the listeners of a key, and forgets a key that has none left.
    fn edit(&self, key: &Key, change: impl FnOnce(&mut Listeners)) {
        let mut keys = self.keys.lock();
        let Entry::Occupied(mut entry) = keys.entry(key.clone()) else { return };
        change(entry.get_mut());
        if entry.get().inboxes.is_empty() && entry.get().feeds.is_empty() {
            entry.remove();
        }
    }
}

impl Listeners {
    fn forward(&self, item: &Item) {
        for feed in &self.feeds {
            feed.push(FeedItem { item: Some(item.clone()) });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::{super::inbox::Keep, *};

    /// INV-19.
    #[test]
    fn message_of_a_former_owner_that_comes_late_is_a_gap() {
        let topic = Topic::new("t", &Arc::default());
        let key = Key::new("ada");
        let inbox = Arc::new(Inbox::new(Keep::All));
        topic.add_inbox(&key, Arc::clone(&inbox), drop);
        let passes = |module, first, last, epoch| {
            topic.send(&key, (), Some(TopicSender { module, first, last, epoch }));
            matches!(inbox.poll(&Context::from_waker(Waker::noop())), Poll::Ready(Ok(_)))
        };
        assert!(passes(1, 0, 99, 5));
        assert!(!passes(1, 0, 99, 4), "the same shard");
        assert!(!passes(1, 0, 199, 3), "the shard that it was split from");
        assert!(passes(1, 100, 199, 2), "another shard");
        assert!(passes(2, 100, 199, 1), "another module");
    }
}
