//! The per-node registry of broadcast topics and publishing peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use outpost_call::context::wire::Event;
use outpost_proto::{cluster::v1::interest::Step, id::NodeId, shard::Key};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OnceCell, broadcast, watch},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    inbox::{Gap, Retention, SubscriberInbox},
    shared_read::{ReadPacer, ReadRole},
    source::FollowedPeer,
    topic::BroadcastTopic,
    unread::{ErasedMessage, MAX_UNREAD_BYTES, UnreadTracker},
};

/// How long to wait for a peer to acknowledge a sync before closing its stream.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the node's first subscription waits for the streams from all peers to open.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between invalidation announcements. This coalesces the bursts of changes caused by an import.
const INVALIDATION_INTERVAL: Duration = Duration::from_secs(1);
/// The delays between the gaps that follow a peer's crash.
const GAP_REPEAT_DELAYS: &[Duration] =
    &[Duration::from_secs(5), Duration::from_secs(10), Duration::from_secs(15), Duration::from_secs(30)];
/// Number of bytes at the start of a key that are kept as they are. The rest of a longer key is replaced by a hash.
pub const KEPT_KEY_LEN: usize = 256;

/// The broadcast topics on this node.
///
/// Lock order: a topic's lock must be acquired before `sources`.
#[derive(Debug, Default)]
pub struct BroadcastHub {
    topics: Mutex<BTreeMap<String, Arc<BroadcastTopic>>>,
    sources: Mutex<Vec<Arc<FollowedPeer>>>,
    pub unread: Arc<UnreadTracker>,
    /// Held while evicting slow subscribers, so that only one eviction pass runs at a time.
    evicting: Mutex<()>,
    read_pacer: ReadPacer,
    pub(super) invalidations: Invalidations,
    /// Notified when the stream from a peer fails, as opposed to being closed by it.
    pub(super) on_broken_stream: Notify,
    /// Cancelled by the first call to [`BroadcastHub::connect`]. The node does not follow any peers before then.
    pub wanted: CancellationToken,
    /// Has one receiver for each [`ConnectAttempt`].
    attempts: watch::Sender<()>,
    /// Set once the first connection attempts have finished or timed out.
    connected: OnceCell<()>,
    /// Cancelled on shutdown, which closes all outgoing feeds.
    pub closed: CancellationToken,
}

/// The key prefixes whose state has changed on this node without a broadcast.
#[derive(Debug)]
pub(super) struct Invalidations {
    pending: Mutex<BTreeSet<Vec<u8>>>,
    added: Notify,
    /// Passes the prefixes to every outgoing feed.
    pub(super) announced: broadcast::Sender<BTreeSet<Vec<u8>>>,
}

impl Default for Invalidations {
    fn default() -> Self {
        Self { pending: Mutex::default(), added: Notify::new(), announced: broadcast::Sender::new(16) }
    }
}

/// Makes [`BroadcastHub::connect`] wait until this guard is dropped.
#[derive(Debug)]
pub struct ConnectAttempt {
    _pending: watch::Receiver<()>,
}

/// A subscription to one key of a topic. Dropping it unsubscribes.
#[derive(Debug)]
pub struct TopicSubscriber {
    hub: Arc<BroadcastHub>,
    topic: Arc<BroadcastTopic>,
    key: Key,
    number: usize,
    pub inbox: Arc<SubscriberInbox>,
}

impl BroadcastHub {
    /// Opens the topic for message type `M` on behalf of a local module.
    pub fn open<M: Event>(&self) -> Arc<BroadcastTopic> {
        let topic = self.topic(&M::event_name());
        topic.decode.get_or_init(|| |encoded| Some(Arc::new(M::from_wire(encoded).ok()?) as ErasedMessage));
        topic
    }

    pub(super) fn topic(&self, name: &str) -> Arc<BroadcastTopic> {
        let mut topics = self.topics.lock();
        match topics.get(name) {
            Some(topic) => Arc::clone(topic),
            None => Arc::clone(
                topics.entry(name.to_owned()).or_insert_with(|| Arc::new(BroadcastTopic::new(name, &self.unread))),
            ),
        }
    }

    /// Returns a topic if any node has ever subscribed to it.
    pub fn find_topic(&self, name: &str) -> Option<Arc<BroadcastTopic>> {
        self.topics.lock().get(name).cloned()
    }

    pub fn topics(&self) -> Vec<Arc<BroadcastTopic>> {
        self.topics.lock().values().cloned().collect()
    }

    pub fn begin_attempt(&self) -> ConnectAttempt {
        ConnectAttempt { _pending: self.attempts.subscribe() }
    }

    /// Makes the node follow its peers, and waits until it has tried to reach each of them once.
    ///
    /// A stream that opens later is reported to subscribers as a gap. This method is cancel safe.
    pub async fn connect(&self) {
        self.connected
            .get_or_init(async || {
                self.wanted.cancel();
                let _ = timeout(CONNECT_TIMEOUT, self.attempts.closed()).await;
            })
            .await;
    }

    /// Subscribes to a key. Call [`BroadcastHub::sync`] to wait until peers have registered the subscription.
    pub fn subscribe(self: &Arc<Self>, topic: &Arc<BroadcastTopic>, key: Key, retention: Retention) -> TopicSubscriber {
        let inbox = Arc::new(SubscriberInbox::new(retention));
        let number = topic.add_inbox(&key, Arc::clone(&inbox), |key| self.send_interest(&Step::Add(key)));
        TopicSubscriber { hub: Arc::clone(self), topic: Arc::clone(topic), key, number, inbox }
    }

    fn send_interest(&self, step: &Step) {
        for source in self.sources.lock().iter() {
            source.send_interest(step.clone());
        }
    }

    /// Waits until every peer has registered this node's subscriptions and all messages that the peer sent before then
    /// have arrived.
    ///
    /// If a peer is disconnected or too slow to respond, subscribers are notified of a gap instead. This method is
    /// cancel safe.
    pub async fn sync(&self) {
        self.connect().await;
        // Request all syncs before waiting for any, so that the round trips overlap and share one deadline.
        let pending: Vec<_> =
            self.sources.lock().iter().map(|source| (Arc::clone(source), source.request_sync())).collect();
        let deadline = Instant::now() + SYNC_TIMEOUT;
        for (source, number) in pending {
            let mut synced = source.synced.subscribe();
            if timeout_at(deadline, synced.wait_for(|synced| *synced >= number)).await.is_err() {
                // Closing the stream notifies subscribers of a gap, which covers anything that they missed.
                source.interests.closed.cancel();
            }
        }
    }

    /// Notifies all local subscribers of a gap.
    pub fn notify_gap(&self) {
        self.notify_gap_in(&[]);
    }

    /// Notifies the local subscribers of all keys that start with `prefix` of a gap.
    pub(super) fn notify_gap_in(&self, prefix: &[u8]) {
        for topic in self.topics() {
            topic.notify_gap(prefix);
        }
    }

    /// Signals that state on this node changed without a corresponding broadcast.
    ///
    /// Only the application knows which topics depend on that state, so the subscribers of all keys in the cluster that
    /// start with `prefix` will be notified of a gap.
    pub fn invalidate(&self, prefix: &[u8]) {
        self.invalidations.pending.lock().insert(prefix[..prefix.len().min(KEPT_KEY_LEN)].to_vec());
        self.invalidations.added.notify_one();
    }

    /// Runs the task that sends the gap notifications requested by [`BroadcastHub::invalidate`]. Never returns.
    pub async fn announce_invalidations(&self) {
        loop {
            self.invalidations.added.notified().await;
            let prefixes = mem::take(&mut *self.invalidations.pending.lock());
            for prefix in &prefixes {
                self.notify_gap_in(prefix);
            }
            // This only fails if no peer follows this node.
            let _ = self.invalidations.announced.send(prefixes);
            sleep(INVALIDATION_INTERVAL).await;
        }
    }

    /// Repeats the gap that a peer's crash has caused a few times. Never returns.
    ///
    /// The database may still be working on a commit of that peer, which nobody is going to announce.
    pub async fn repeat_gaps_after_crashes(&self) {
        let mut delays = [].iter();
        loop {
            let delay = delays.next();
            tokio::select! {
                () = self.on_broken_stream.notified() => delays = GAP_REPEAT_DELAYS.iter(),
                () = sleep(delay.copied().unwrap_or_default()), if delay.is_some() => self.notify_gap(),
            }
        }
    }

    /// Enforces the memory limit for unread messages by discarding the backlogs of the slowest subscribers and
    /// notifying them of a gap.
    ///
    /// The caller must not hold any topic lock.
    pub fn enforce_limit(&self) {
        if self.unread.bytes() <= MAX_UNREAD_BYTES {
            return;
        }
        let _evicting = self.evicting.lock();
        // Another sender may have freed memory while we were waiting for the lock.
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
        // The subscribers with the oldest unread messages are the furthest behind, so evict them first.
        behind.sort_by_key(|(position, ..)| *position);
        for (_, topic, inbox) in behind {
            // Evict down to 75% of the limit, so that this scan doesn't have to run often.
            if self.unread.bytes() <= MAX_UNREAD_BYTES / 4 * 3 {
                return;
            }
            topic.evict(&inbox);
        }
    }

    /// Returns `true` if this node is receiving the broadcasts of `node`.
    pub fn is_following(&self, node: &NodeId) -> bool {
        self.sources.lock().iter().any(|source| source.node == *node)
    }

    /// Registers a peer and sends it all current subscriptions. Later changes are sent as they happen.
    pub(super) fn add_source(&self, source: &Arc<FollowedPeer>) {
        // Register first so that no concurrent subscription is missed. The peer ignores duplicates.
        self.sources.lock().push(Arc::clone(source));
        for topic in self.topics() {
            topic.for_each_subscribed_key(|key| source.send_interest(Step::Add(key)));
        }
    }

    pub(super) fn remove_source(&self, source: &Arc<FollowedPeer>) {
        self.sources.lock().retain(|other| !Arc::ptr_eq(other, source));
        source.interests.closed.cancel();
        self.notify_gap();
        // Release any tasks waiting in `sync`. This comes last so that they find the gap in their inbox.
        source.synced.send_replace(u64::MAX);
    }
}

impl TopicSubscriber {
    /// Polls the inbox. A closure that calls this captures the whole subscriber, which keeps it subscribed.
    pub fn poll(&self, cx: &Context<'_>) -> Poll<Result<ErasedMessage, Gap>> {
        self.inbox.poll(cx)
    }

    pub(super) fn hub(&self) -> &BroadcastHub {
        &self.hub
    }

    /// Joins the in-progress state read for this subscriber's key, or starts a new one.
    pub(super) fn join_read(&self) -> ReadRole {
        self.topic.join_read(&self.key, &self.hub.read_pacer)
    }
}

impl Drop for TopicSubscriber {
    fn drop(&mut self) {
        self.topic.remove_inbox(&self.key, self.number, |key| self.hub.send_interest(&Step::Remove(key)));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn peers_are_only_wanted_once_a_subscriber_syncs() {
        let hub = BroadcastHub::default();
        hub.open::<String>();
        assert!(!hub.wanted.is_cancelled(), "a node that only publishes shouldn't follow its peers");

        let attempt = hub.begin_attempt();
        let started_at = Instant::now();
        let connect_to_peer = async {
            hub.wanted.cancelled().await;
            sleep(CONNECT_TIMEOUT / 4).await;
            drop(attempt);
        };
        let (waited, ()) = tokio::join!(hub.sync().map(|()| started_at.elapsed()), connect_to_peer);
        assert_eq!(waited, CONNECT_TIMEOUT / 4);
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_peer_only_delays_the_first_subscription() {
        let hub = BroadcastHub::default();
        let _attempt = hub.begin_attempt();
        let started_at = Instant::now();
        hub.sync().await;
        hub.sync().await;
        assert_eq!(started_at.elapsed(), CONNECT_TIMEOUT);
    }
}
