//! Notifies live queries and followers on all nodes of committed changes.
//!
//! Notices are broadcasts, so they can be lost or reordered. They only tell a reader when to go back to the store, or
//! save it the trip if it can prove that it has missed nothing. A lost notice is always followed by a gap or a *resync*:
//! a shard announces one when it starts serving, and after it has resolved a commit with an unknown outcome.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use outpost_call::context::reads::Changes;
use outpost_module::broadcast::{
    hub::{BroadcastHub, TopicSubscriber},
    inbox::Retention,
    topic::BroadcastTopic,
    watcher::typed,
};
use outpost_proto::shard::{AsKey as _, HashRange, Key};
use outpost_store::{
    batch::{EntityChange, IndexEdit, RowEdit},
    entry_list::ENTRY_LISTS,
    index_stamps::KEY_INDEX,
    range_read::{RangeRead, RangeSource},
};
use prost::Message;
use twox_hash::XxHash3_64;

use super::ordered::first_component;
use crate::{metadata::EntityMetadata, model::EntityModel};

/// Maximum size of the rows that a notice carries, in bytes. Followers read larger rows from the store.
const MAX_ROW_BYTES: usize = 64 << 10;
const TOPIC: &str = "outpost.entity.ChangeNotice";

#[derive(Clone, PartialEq, Message)]
pub(super) struct ChangeNotice {
    /// An index entry that was added or removed, or whose entity has changed.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) entry: Vec<u8>,
    /// The ID of the entity's collections after the change.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(crate) collections_id: Option<Vec<u8>>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) collections: Vec<CollectionNotice>,
    /// The first and last hash of the keys that a resync applies to.
    #[prost(uint32, repeated, tag = "4")]
    resync: Vec<u32>,
    /// The key of an entity whose rows were all discarded, along with their index entries.
    #[prost(bytes = "vec", optional, tag = "5")]
    discarded_rows_of: Option<Vec<u8>>,
}

/// Reports that rows of a collection were written.
#[derive(Clone, PartialEq, Message)]
pub(super) struct CollectionNotice {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// An encoded position such that `appended` contains all of the collection's rows after it.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) after: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub(super) appended: Vec<AppendedRow>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AppendedRow {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) position: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub(crate) version: i64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) json: Bytes,
}

impl ChangeNotice {
    /// Returns `true` if the change can affect a read of `range`. For an index over rows, `owners` are the entities whose
    /// rows the read has found.
    pub(super) fn affects(&self, range: &RangeRead, owners: &[Key]) -> bool {
        match (&self.discarded_rows_of, &range.source) {
            (Some(key), _) => owners.iter().any(|owner| owner.as_bytes() == key),
            (None, RangeSource::Index { .. }) => range.contains(&self.entry),
            (None, RangeSource::Collection { .. }) => true,
        }
    }
}

impl prost::Name for ChangeNotice {
    const NAME: &str = "ChangeNotice";
    const PACKAGE: &str = "outpost.entity";
}

/// Returns the broadcast key for a part of a module. A hash collision only causes an unnecessary read.
fn channel(module: &str, parts: &[&[u8]]) -> Key {
    let mut hash = XxHash3_64::oneshot(module.as_bytes());
    for part in parts {
        hash = XxHash3_64::oneshot_with_seed(hash, part);
    }
    Key::new(&hash.to_be_bytes()[..])
}

/// Returns the channel for an index. If `first` is not empty, it only covers values with that first component.
fn index_channel(module: &str, index: &str, first: &[u8]) -> Key {
    channel(module, &[index.as_bytes(), first])
}

/// Returns the channel for all keys with the same first segment as `key`, which is usually a tenant.
fn segment_channel(module: &str, key: &[u8]) -> Option<Key> {
    let end = key.iter().position(|byte| *byte == b'/')?;
    Some(channel(module, &[KEY_INDEX.as_bytes(), &key[..end], b"/"]))
}

fn collections_channel(module: &str, key: &Key) -> Key {
    channel(module, &[key.as_bytes()])
}

/// A change that the store has responded to.
pub(crate) struct CommittedChange<'a> {
    pub(crate) change: &'a EntityChange,
    pub(crate) before: &'a EntityMetadata,
    pub(crate) after: &'a EntityMetadata,
    /// Whether the change is known to have been applied.
    pub(crate) is_applied: bool,
}

impl EntityModel {
    /// Sends the notices for a change. This is cheap if nobody is listening.
    pub(crate) fn announce(&self, committed: &CommittedChange<'_>) {
        let Some(topic) = self.hub().find_topic(TOPIC) else { return };
        if !topic.has_any_listeners() {
            return;
        }
        let CommittedChange { change, before, after, .. } = committed;
        let key = &change.key;
        send_entry(&topic, &index_channel(&self.module, KEY_INDEX, &[]), key.as_bytes());
        if let Some(channel) = segment_channel(&self.module, key.as_bytes()) {
            send_entry(&topic, &channel, key.as_bytes());
        }
        announce_key(&topic, &self.module, key);
        let removed = before.values.iter().filter(|value| !after.contains(value));
        for value in after.values.iter().chain(removed) {
            let entry = value.entry(key);
            send_entry(&topic, &index_channel(&self.module, &value.index, &[]), &entry);
            send_entry(&topic, &index_channel(&self.module, &value.index, first_component(&value.value)), &entry);
        }
        for IndexEdit { name, entry, .. } in &change.collections.index_edits {
            send_entry(&topic, &index_channel(&self.module, name, &[]), entry);
            send_entry(&topic, &index_channel(&self.module, name, first_component(entry)), entry);
        }
        // Discarding all rows doesn't read their entries, so each reader has to check whether it has seen any of them.
        if change.collections.is_new_id && before.has_entry_lists {
            let notice = ChangeNotice { discarded_rows_of: Some(key.as_bytes().to_vec()), ..ChangeNotice::default() };
            topic.send(&channel(&self.module, &[]), notice, None);
        }
        if change.collections.is_new_id || !change.collections.rows.is_empty() {
            let channel = collections_channel(&self.module, key);
            if topic.has_listeners(&channel) {
                topic.send(&channel, collections_notice(committed), None);
            }
        }
        self.hub().enforce_limit();
    }

    /// Tells readers that entities in `range` may have changed without a notice.
    pub(crate) fn announce_resync(&self, range: HashRange) {
        if let Some(topic) = self.hub().find_topic(TOPIC) {
            let notice =
                ChangeNotice { resync: vec![range.first().into(), range.last().into()], ..ChangeNotice::default() };
            topic.send(&channel(&self.module, &[]), notice, None);
        }
    }
}

pub(crate) fn open_topic(hub: &BroadcastHub) -> Arc<BroadcastTopic> {
    hub.open::<ChangeNotice>()
}

/// Notifies the readers of a single entity, which doesn't have to be durable.
pub(crate) fn announce_key(topic: &BroadcastTopic, module: &str, key: &Key) {
    send_entry(topic, &index_channel(module, KEY_INDEX, key.as_bytes()), key.as_bytes());
}

/// Returns a stream that yields whenever an entity may have changed.
pub fn entity_changes(hub: &Arc<BroadcastHub>, module: &str, key: &Key) -> Changes {
    let channel = index_channel(module, KEY_INDEX, key.as_bytes());
    ChangeListener::on(hub, module, channel, Some(key.key_hash().into()), false).into_changes(|_| true)
}

fn send_entry(topic: &BroadcastTopic, channel: &Key, entry: &[u8]) {
    if topic.has_listeners(channel) {
        topic.send(channel, ChangeNotice { entry: entry.to_vec(), ..ChangeNotice::default() }, None);
    }
}

fn collections_notice(committed: &CommittedChange<'_>) -> ChangeNotice {
    let CommittedChange { change, before, after, is_applied } = committed;
    let edits = &change.collections;
    let has_rows =
        *is_applied && !edits.is_new_id && edits.rows.iter().map(RowEdit::size).sum::<usize>() <= MAX_ROW_BYTES;
    let mut collections = Vec::new();
    for rows in edits.rows.chunk_by(|one, other| one.name == other.name) {
        let name = rows[0].name;
        if name == ENTRY_LISTS {
            continue;
        }
        let last = if has_rows { before } else { after }.last_positions.get(name).cloned().unwrap_or_default();
        let mut appended = Vec::new();
        for RowEdit { entry, value, .. } in rows {
            if let Some(value) = value
                && *entry > last
            {
                appended.push(AppendedRow {
                    position: entry.clone(),
                    version: value.version,
                    json: value.json.clone(),
                });
            }
        }
        collections.push(CollectionNotice { name: name.to_owned(), after: last, appended });
    }
    ChangeNotice { collections_id: edits.id.clone(), collections, ..ChangeNotice::default() }
}

/// Receives the notices that can affect a query.
#[derive(Debug)]
pub(super) struct ChangeListener {
    changes: TopicSubscriber,
    resyncs: TopicSubscriber,
    /// The hash of the only entity that is read, or `None` for an index.
    hash: Option<u32>,
    is_row_index: bool,
}

impl ChangeListener {
    /// Subscribes to the notices for a read whose values all start with the components in `prefix`.
    ///
    /// Call [`BroadcastHub::sync`] before reading from the store.
    pub(crate) fn new(hub: &Arc<BroadcastHub>, read: &RangeRead, prefix: &[u8]) -> Self {
        let mut hash = None;
        let changes = match &read.source {
            // A watcher of one entity must not be woken by the changes to all others.
            RangeSource::Index { .. } if read.name == KEY_INDEX && read.to.strip_suffix(&[0]) == Some(&read.from) => {
                index_channel(&read.module, KEY_INDEX, &read.from)
            }
            RangeSource::Index { .. } if read.name == KEY_INDEX => {
                segment_channel(&read.module, &read.from).unwrap_or_else(|| index_channel(&read.module, KEY_INDEX, &[]))
            }
            RangeSource::Index { .. } => index_channel(&read.module, read.name, first_component(prefix)),
            RangeSource::Collection { key } => {
                hash = Some(key.key_hash().into());
                collections_channel(&read.module, key)
            }
        };
        Self::on(hub, &read.module, changes, hash, read.is_row_index())
    }

    fn on(hub: &Arc<BroadcastHub>, module: &str, changes: Key, hash: Option<u32>, is_row_index: bool) -> Self {
        let topic = open_topic(hub);
        Self {
            changes: hub.subscribe(&topic, changes, Retention::All),
            resyncs: hub.subscribe(&topic, channel(module, &[]), Retention::All),
            hash,
            is_row_index,
        }
    }

    /// Waits for the next notice. Returns `None` if changes may have been missed. This method is cancel safe.
    pub(crate) async fn recv(&self) -> Option<Arc<ChangeNotice>> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    fn poll_recv(&self, cx: &Context<'_>) -> Poll<Option<Arc<ChangeNotice>>> {
        while let Poll::Ready(message) = self.resyncs.poll(cx) {
            let Ok(notice) = message.and_then(typed::<ChangeNotice>) else { return Poll::Ready(None) };
            if notice.discarded_rows_of.is_some() {
                if self.is_row_index {
                    return Poll::Ready(Some(notice));
                }
                continue;
            }
            match (&notice.resync[..], self.hash) {
                (&[first, last], Some(hash)) if !(first..=last).contains(&hash) => {}
                _ => return Poll::Ready(None),
            }
        }
        self.changes.poll(cx).map(|message| message.and_then(typed).ok())
    }

    /// Returns a stream that yields for each relevant notice, and whenever changes may have been missed.
    pub(super) fn into_changes(self, is_relevant: impl Fn(&ChangeNotice) -> bool + Send + 'static) -> Changes {
        let changes = stream::poll_fn(move |cx| {
            while ready!(self.poll_recv(cx)).is_some_and(|notice| !is_relevant(&notice)) {}
            Poll::Ready(Some(()))
        });
        changes.boxed()
    }

    /// Discards the notices that have arrived, because a read is about to see their changes.
    pub(crate) fn clear(&self) {
        self.changes.inbox.clear();
        self.resyncs.inbox.clear();
    }
}
