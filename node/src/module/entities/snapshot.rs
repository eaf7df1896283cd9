//! Writes and reads the entities of a shard, for moves, splits, restarts and checkpoints.
//!
//! ```text
//! │ MAGIC │ epoch: 8 bytes │ length: 4 bytes │ Record │ length │ Record │ ...        the least recently used first
//! ```
//!
//! A snapshot waits for the writer of each entity, so it never has half of a call. A move copies all entities while the
//! shard serves. Callers wait only for the entities that have changed meanwhile.

use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf as _, Bytes};
use outpost_proto::shard::{HashRange, Key};
use prost::Message;
use tokio::task::coop::consume_budget;

use super::{
    Entity, EntityState,
    reminder::Kept,
    table::{Cells, Table},
};
use crate::{
    BoxError,
    module::{Snapshot, SnapshotReader, SnapshotWriter},
};

const MAGIC: &[u8; 8] = b"entity-1";

/// All that a shard has of one key. A record replaces the earlier ones of its key.
#[derive(Message)]
struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// The state as JSON. Empty if the entity is not in memory, or was deleted.
    #[prost(bytes = "bytes", tag = "2")]
    state: Bytes,
    #[prost(bool, tag = "3")]
    is_unsaved: bool,
    #[prost(message, repeated, tag = "4")]
    reminders: Vec<Kept>,
}

impl<T: EntityState> Table<T> {
    async fn write(&self, keys: Vec<Key>, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        for key in keys {
            let record = self.record(&key).await.map_err(|error| format!("can't write entity {key:?}: {error}"))?;
            let mut framed = Vec::with_capacity(4 + record.encoded_len());
            framed.extend(u32::try_from(record.encoded_len())?.to_le_bytes());
            record.encode(&mut framed)?;
            out.write(framed).await?;
        }
        Ok(())
    }

    async fn record(&self, key: &Key) -> serde_json::Result<Record> {
        let mut record = Record { key: Bytes::copy_from_slice(key.as_bytes()), ..Record::default() };
        let cell = self.cells().get(key);
        let Some(cell) = cell else { return Ok(Record { reminders: self.schedule.of(key), ..record }) };
        let entity = cell.entity.read().await;
        if entity.exists {
            record.state = serde_json::to_vec(&entity.state)?.into();
        }
        let reminders = if entity.is_loaded { entity.reminders().to_vec() } else { self.schedule.of(key) };
        Ok(Record { is_unsaved: entity.is_unsaved, reminders, ..record })
    }

    fn put(&self, Record { key, state, is_unsaved, reminders }: Record, size: usize) -> Result<(), String> {
        let key = Key::new(&key);
        self.schedule.set(&key, &reminders);
        let mut entity = Entity::<T>::empty(key.clone(), true);
        (entity.exists, entity.is_unsaved) = (!state.is_empty(), is_unsaved);
        if entity.exists {
            entity.state =
                serde_json::from_slice(&state).map_err(|error| format!("can't read entity {key:?}: {error}"))?;
            entity.set_reminders(reminders);
        }
        let mut cells = self.cells();
        cells.remove(&key);
        if entity.exists || is_unsaved {
            cells.insert(entity, size);
        }
        Ok(())
    }
}

impl<T: EntityState> Snapshot for Table<T> {
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        out.write([*MAGIC, self.epoch.load(Relaxed).to_le_bytes()].concat()).await?;
        let awake: Vec<Key> = Cells::by_use(self.cells(), u64::MAX).into_iter().map(|(_, key, _)| key).collect();
        let mut asleep: std::collections::BTreeSet<Key> = self.schedule.keys().into_iter().collect();
        for key in &awake {
            asleep.remove(key);
        }
        self.write(asleep.into_iter().chain(awake).collect(), out).await
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let header = from.take(16).await?.filter(|header| header.starts_with(MAGIC));
        self.epoch.store(header.ok_or("the state was not written by `Entities`")?.split_off(8).get_u64_le(), Relaxed);
        self.cells().retain(|_| false);
        self.schedule.retain(|_| false);
        self.apply(from).await
    }

    fn track_changes(&self, track: bool) -> bool {
        let mut cells = self.cells();
        cells.removed = track.then(Vec::new);
        if track {
            // A writer that has set its mark already still holds its lock, or has ended. So the snapshot has its change.
            cells.iter().for_each(|cell| cell.is_changed.store(false, Relaxed));
        }
        true
    }

    async fn changes(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        let keys = {
            let cells = self.cells();
            let changed = cells.iter().filter(|cell| cell.is_changed.load(Relaxed)).map(|cell| &cell.key);
            cells.removed.iter().flatten().chain(changed).cloned().collect()
        };
        self.write(keys, out).await
    }

    async fn apply(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        while let Some(mut length) = from.take(4).await? {
            let length = length.get_u32_le() as usize;
            let record = Record::decode(from.take(length).await?.ok_or("the state ends within an entity")?)?;
            let size = record.state.len() + record.reminders.iter().map(Kept::size).sum::<usize>();
            self.put(record, size)?;
            consume_budget().await;
        }
        Ok(())
    }

    fn retain(&self, range: HashRange) {
        self.cells().retain(|cell| range.contains(&cell.key));
        self.schedule.retain(|key| range.contains(key));
    }

    fn size(&self) -> u64 {
        self.cells().bytes
    }
}
