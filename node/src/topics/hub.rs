//! Holds the topics of a node, and the nodes that it follows.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_proto::{
    cluster::v1::{Interest, interest::Step},
    shard::Key,
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    backlog::Backlog,
    inbox::{AnyMessage, Inbox},
    topic::Topic,
};

/// The longest wait for another node's `synced`. Then its stream is given up.
const SYNC_LIMIT: Duration = Duration::from_secs(2);

/// The live topics of a node. A topic's lock comes before that of `sources`.
#[derive(Debug, Default)]
pub(crate) struct Hub {
    topics: Mutex<BTreeMap<String, Arc<Topic>>>,
    sources: Mutex<Vec<Arc<Source>>>,
    /// Cancelled once a module here takes a topic. Until then, the node follows nobody.
    pub(crate) used: CancellationToken,
    /// Cancelled when the node stops. That ends its feeds.
    pub(crate) closed: CancellationToken,
}

/// Another node, while this one follows it.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) interests: Backlog<Interest>,
    asked: Mutex<u64>,
    pub(super) synced: watch::Sender<u64>,
}

impl Source {
    pub(super) fn new() -> Self {
        Self { interests: Backlog::new(CancellationToken::new()), asked: Mutex::new(0), synced: watch::Sender::new(0) }
    }

    fn tell(&self, step: Step) {
        self.interests.push(Interest { step: Some(step) });
    }

    /// Asks for a `synced`, and returns its number.
    pub(super) fn ask(&self) -> u64 {
        let mut asked = self.asked.lock();
        *asked += 1;
        self.tell(Step::Sync(*asked));
        *asked
    }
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
            None => Arc::clone(topics.entry(name.to_owned()).or_insert_with(|| Arc::new(Topic::new(name)))),
        }
    }

    pub(crate) fn topics(&self) -> Vec<Arc<Topic>> {
        self.topics.lock().values().cloned().collect()
    }

    /// Adds a subscriber. Other nodes know of it after the next [`Hub::sync`].
    pub(crate) fn subscribe(self: &Arc<Self>, topic: &Arc<Topic>, key: Key) -> Subscriber {
        let inbox = Arc::default();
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
    pub(crate) fn hub(&self) -> &Hub {
        &self.hub
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.topic.remove_inbox(&self.key, self.number, |key| self.hub.tell(&Step::Remove(key)));
    }
}
