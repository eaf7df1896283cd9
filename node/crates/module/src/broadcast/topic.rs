//! Tracks the subscribers for each key of a topic and fans messages out to them.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{
        Arc, OnceLock,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use bytes::Bytes;
use outpost_call::context::wire::Encode;
use outpost_proto::{
    cluster::v1::{FeedItem, TopicKey, TopicMessage, TopicSender, feed_item::Item},
    shard::Key,
};
use parking_lot::Mutex;
use slab::Slab;

use super::{
    backlog::OutboundQueue,
    inbox::{Gap, InboxEntry, SubscriberInbox},
    shared_read::{ReadPacer, ReadRole, SharedRead},
    unread::{ErasedMessage, UnreadTracker},
};

/// The outgoing queue for a peer that subscribes to this node's broadcasts.
pub(super) type Feed = Arc<OutboundQueue<FeedItem>>;

#[derive(Debug)]
pub struct BroadcastTopic {
    pub name: String,
    /// Decoder for messages received from peers. Set when a local module first opens the topic.
    pub(super) decode: OnceLock<fn(Bytes) -> Option<ErasedMessage>>,
    keys: Mutex<HashMap<Key, KeyListeners>>,
    /// Whether `keys` has any entries, so that a sender can skip its lock.
    has_keys: AtomicBool,
    unread: Arc<UnreadTracker>,
    pub stats: TopicStats,
}

#[derive(Debug, Default)]
pub struct TopicStats {
    pub sent: AtomicU64,
    /// Number of message copies forwarded to peers.
    pub forwarded: AtomicU64,
    pub gaps: AtomicU64,
    pub subscribers: AtomicU64,
}

#[derive(Debug, Default)]
struct KeyListeners {
    inboxes: Slab<Arc<SubscriberInbox>>,
    feeds: Vec<Feed>,
    /// Sender of the most recently delivered message.
    last: Option<TopicSender>,
    read: SharedRead,
    /// The message that a peer receives as soon as it subscribes.
    retained: Option<Box<Item>>,
}

/// Returns `true` if `sender` is a previous owner of keys that now belong to `last`.
///
/// The two owners publish over different streams, so their messages can arrive out of order.
fn is_replaced(sender: &TopicSender, last: &TopicSender) -> bool {
    let overlaps = sender.first <= last.last && last.first <= sender.last;
    sender.module == last.module && overlaps && sender.epoch < last.epoch
}

impl BroadcastTopic {
    pub(super) fn new(name: &str, unread: &Arc<UnreadTracker>) -> Self {
        Self {
            name: name.to_owned(),
            decode: OnceLock::new(),
            keys: Mutex::default(),
            has_keys: AtomicBool::new(false),
            unread: Arc::clone(unread),
            stats: TopicStats::default(),
        }
    }

    fn address(&self, key: &Key) -> TopicKey {
        TopicKey { topic: self.name.clone(), key: key.as_bytes().to_vec() }
    }

    /// Returns `true` if the key has a subscriber on any node.
    pub fn has_listeners(&self, key: &Key) -> bool {
        self.keys.lock().contains_key(key)
    }

    #[inline]
    pub fn has_any_listeners(&self) -> bool {
        self.has_keys.load(SeqCst)
    }

    /// Publishes a message from this node. The message is encoded at most once, and only if a peer is subscribed.
    pub fn send<M: prost::Message + 'static>(&self, key: &Key, message: M, sender: Option<TopicSender>) {
        let bytes = message.encoded_len();
        self.send_sized(key, message, bytes, sender);
    }

    /// Publishes a message whose encoded size is known to be `bytes`.
    pub fn send_sized<M: Encode + 'static>(&self, key: &Key, message: M, bytes: usize, sender: Option<TopicSender>) {
        self.stats.sent.fetch_add(1, Relaxed);
        let mut keys = self.keys.lock();
        let Some(listeners) = keys.get_mut(key) else { return };
        if !listeners.feeds.is_empty() {
            let to = self.address(key);
            listeners.forward(&match message.to_wire() {
                Ok(encoded) => Item::Message(TopicMessage { to: Some(to), message: encoded.into(), sender }),
                Err(_) => Item::Gap(to),
            });
            self.stats.forwarded.fetch_add(listeners.feeds.len() as u64, Relaxed);
        }
        self.deliver(listeners, Ok(Arc::new(message)), bytes, sender);
    }

    /// Sends a message to the peers that subscribe to `key`, and to those that do so later, like MQTT's retained messages.
    ///
    /// The message is kept until it is replaced, or until the key has no subscriber on this node.
    pub fn send_retained(&self, key: &Key, message: Bytes) {
        self.stats.sent.fetch_add(1, Relaxed);
        if let Some(listeners) = self.keys.lock().get_mut(key) {
            let item = Item::Message(TopicMessage { to: Some(self.address(key)), message, sender: None });
            listeners.forward(&item);
            self.stats.forwarded.fetch_add(listeners.feeds.len() as u64, Relaxed);
            listeners.retained = Some(Box::new(item));
        }
    }

    /// Notifies the key's subscribers on all nodes that they missed a message from this node.
    pub fn send_gap(&self, key: &Key) {
        if let Some(listeners) = self.keys.lock().get_mut(key) {
            listeners.forward(&Item::Gap(self.address(key)));
            self.deliver(listeners, Err(Gap), 0, None);
        }
    }

    /// Delivers a message or gap received from a peer. Messages that fail to decode are delivered as gaps.
    pub(super) fn receive(&self, key: &Key, encoded: Option<Bytes>, sender: Option<TopicSender>) {
        let bytes = encoded.as_ref().map_or(0, Bytes::len);
        // Decode before taking the lock, which is shared by all keys of the topic.
        let message = encoded.zip(self.decode.get()).and_then(|(encoded, decode)| decode(encoded));
        if let Some(listeners) = self.keys.lock().get_mut(key) {
            self.deliver(listeners, message.ok_or(Gap), bytes, sender);
        }
    }

    /// Notifies the local subscribers of all keys that start with `prefix` of a gap.
    pub(super) fn notify_gap(&self, prefix: &[u8]) {
        for (key, listeners) in self.keys.lock().iter_mut() {
            if key.as_bytes().starts_with(prefix) {
                self.deliver(listeners, Err(Gap), 0, None);
            }
        }
    }

    fn deliver(
        &self,
        listeners: &mut KeyListeners,
        item: Result<ErasedMessage, Gap>,
        bytes: usize,
        sender: Option<TopicSender>,
    ) {
        // A late message from a previous owner could be stale, so report a gap instead of delivering it (INV-19).
        let is_late = sender.zip(listeners.last).is_some_and(|(sender, last)| is_replaced(&sender, &last));
        let item = if is_late { Err(Gap) } else { item };
        if item.is_ok() {
            listeners.last = sender;
        }
        if listeners.inboxes.is_empty() {
            return;
        }
        let item = item.map(|message| self.unread.track(message, bytes));
        let delivery = InboxEntry { position: self.unread.advance(), item };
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

    /// Adds a subscriber and returns its slab index.
    ///
    /// If this is the key's first subscriber, `first` is called while holding the lock, so that subscription changes
    /// are observed in order.
    pub(super) fn add_inbox(&self, key: &Key, inbox: Arc<SubscriberInbox>, first: impl FnOnce(TopicKey)) -> usize {
        self.stats.subscribers.fetch_add(1, Relaxed);
        let mut keys = self.keys.lock();
        self.has_keys.store(true, SeqCst);
        let listeners = keys.entry(key.clone()).or_default();
        if listeners.inboxes.is_empty() {
            first(self.address(key));
        }
        listeners.inboxes.insert(inbox)
    }

    /// Removes a subscriber. Calls `last` if the key has no subscribers left.
    pub(super) fn remove_inbox(&self, key: &Key, number: usize, last: impl FnOnce(TopicKey)) {
        self.stats.subscribers.fetch_sub(1, Relaxed);
        self.edit(key, |listeners| {
            listeners.inboxes.remove(number);
            if listeners.inboxes.is_empty() {
                listeners.retained = None;
                last(self.address(key));
            }
        });
    }

    /// Returns the inboxes of all local subscribers to this topic.
    pub(super) fn inboxes(&self) -> Vec<Arc<SubscriberInbox>> {
        let mut inboxes = Vec::new();
        for listeners in self.keys.lock().values() {
            inboxes.extend(listeners.inboxes.iter().map(|(_, inbox)| Arc::clone(inbox)));
        }
        inboxes
    }

    /// Replaces the unread messages in `inbox` with a gap.
    pub(super) fn evict(&self, inbox: &SubscriberInbox) {
        inbox.evict();
        self.stats.gaps.fetch_add(1, Relaxed);
    }

    /// Joins the in-progress state read for `key`, or starts a new one. The key must have at least one subscriber.
    pub(super) fn join_read(&self, key: &Key, pacer: &ReadPacer) -> ReadRole {
        self.keys.lock().entry(key.clone()).or_default().read.join(pacer)
    }

    /// Visits each key that has a local subscriber. The lock is held throughout to block concurrent changes.
    pub(super) fn for_each_subscribed_key(&self, mut visit: impl FnMut(TopicKey)) {
        for (key, _) in self.keys.lock().iter().filter(|(_, listeners)| !listeners.inboxes.is_empty()) {
            visit(self.address(key));
        }
    }

    pub(super) fn add_feed(&self, key: &Key, feed: &Feed) {
        let mut keys = self.keys.lock();
        self.has_keys.store(true, SeqCst);
        let listeners = keys.entry(key.clone()).or_default();
        listeners.feeds.push(Arc::clone(feed));
        if let Some(retained) = &listeners.retained {
            feed.push(FeedItem { item: Some(Item::clone(retained)) });
        }
    }

    pub(super) fn remove_feed(&self, key: &Key, feed: &Feed) {
        self.edit(key, |listeners| listeners.feeds.retain(|other| !Arc::ptr_eq(other, feed)));
    }

    /// Updates the listeners for `key`, removing the entry if none remain.
    fn edit(&self, key: &Key, change: impl FnOnce(&mut KeyListeners)) {
        let mut keys = self.keys.lock();
        let Entry::Occupied(mut entry) = keys.entry(key.clone()) else { return };
        change(entry.get_mut());
        if entry.get().inboxes.is_empty() && entry.get().feeds.is_empty() {
            entry.remove();
            self.has_keys.store(!keys.is_empty(), SeqCst);
        }
    }
}

impl KeyListeners {
    fn forward(&self, item: &Item) {
        for feed in &self.feeds {
            feed.push(FeedItem { item: Some(item.clone()) });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::broadcast::inbox::Retention;

    /// Verifies that a stale message is replaced by a gap (INV-19).
    #[test]
    fn late_message_from_previous_owner_becomes_gap() {
        let topic = BroadcastTopic::new("t", &Arc::default());
        let key = Key::new("ada");
        let inbox = Arc::new(SubscriberInbox::new(Retention::All));
        topic.add_inbox(&key, Arc::clone(&inbox), drop);
        let passes = |module, first, last, epoch| {
            topic.send(&key, (), Some(TopicSender { module, first, last, epoch }));
            matches!(inbox.poll(&Context::from_waker(Waker::noop())), Poll::Ready(Ok(_)))
        };
        assert!(passes(1, 0, 99, 5));
        assert!(!passes(1, 0, 99, 4), "an older epoch of the same shard should cause a gap");
        assert!(!passes(1, 0, 199, 3), "the parent of a split shard should cause a gap");
        assert!(passes(1, 100, 199, 2), "messages from another shard should be delivered");
        assert!(passes(2, 100, 199, 1), "messages from another module should be delivered");
    }
}
