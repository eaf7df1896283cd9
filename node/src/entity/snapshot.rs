//! Writes and reads the entities of a shard, for moves, splits, restarts and checkpoints.
//!
//! ```text
//! │ MAGIC │ length: 4 bytes │ Record │ length │ Record │ ...        the least recently used first
//! ```
//!
//! A snapshot never has half of a call. A checkpoint waits for the writer of each entity. A move copies the entities while
//! the shard serves, and callers wait only for those that were busy or have changed meanwhile.
//!
//! Entities that the node's store has stay out of a snapshot. Only a sample has them, as the store would give them.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::{Buf as _, Bytes};
use outpost_proto::shard::{HashRange, Key};
use prost::Message;
use tokio::{task::coop::consume_budget, time::timeout};

use super::{
    error::EntityError,
    table::{Cells, Table},
    value::{Entity, EntityState},
};
use crate::{
    BoxError,
    delivery::reminders::reminder::SavedReminder,
    state::{
        format::Format,
        snapshot::{Snapshot, SnapshotReader, SnapshotWriter},
        unknown_fields::{self, Decoded},
    },
};

const MAGIC: &[u8; 8] = b"entity-2";
/// The longest wait of a checkpoint for the writer of an entity.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// All that a shard has of one key. A record replaces the earlier ones of its key.
#[derive(Message)]
struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// The encoded state. Empty if the entity is not in memory, or was deleted.
    #[prost(bytes = "bytes", tag = "2")]
    state: Bytes,
    #[prost(message, repeated, tag = "4")]
    reminders: Vec<SavedReminder>,
    /// The version of the state.
    #[prost(uint32, tag = "6")]
    version: u32,
    /// Whether the state is in JSON, and not in MessagePack.
    #[prost(bool, tag = "7")]
    is_json: bool,
    /// The fingerprint of the writer's schema, or 0 if the state has fields outside of it. A reader with the same fingerprint
    /// need not look for unknown fields.
    #[prost(fixed32, tag = "8")]
    fingerprint: u32,
}

impl Record {
    fn framed(&self) -> Result<Vec<u8>, BoxError> {
        let mut framed = Vec::with_capacity(4 + self.encoded_len());
        framed.extend(u32::try_from(self.encoded_len())?.to_le_bytes());
        self.encode(&mut framed)?;
        Ok(framed)
    }

    fn format(&self) -> Format {
        if self.is_json { Format::Json } else { Format::MessagePack }
    }
}

impl<T: EntityState> Table<T> {
    /// Returns a record that has only a key and a state.
    fn with_state(&self, key: Bytes, entity: &Entity<T>) -> Result<Record, BoxError> {
        let fingerprint = if entity.unknown().is_some() { 0 } else { self.versions.fingerprint() };
        let version = self.versions.current();
        let mut record = Record { key, version, is_json: self.is_cache(), fingerprint, ..Record::default() };
        record.state = entity.with_unknown(record.format(), record.format().encode(&entity.state)?)?.into();
        Ok(record)
    }

    fn decode(&self, record: &Record, is_sample: bool) -> Result<Decoded<T>, EntityError> {
        let format = record.format();
        // The fingerprint does not cover opaque values, and the store must not lose a field of one.
        let decoded = if format == Format::MessagePack && record.fingerprint == self.versions.fingerprint() {
            format.decode::<T>(&record.state)?.into()
        } else {
            self.versions.read(record.version.into(), format, &record.state)?
        };
        if is_sample && record.version == self.versions.current() {
            unknown_fields::check_sample(self.versions.schema(), format, &record.state, &decoded.state)?;
        }
        Ok(decoded)
    }

    /// Returns a new entity, which stands in a sample for those that only the store has. It shows a field that has changed its
    /// type, or is missing. Returns `None` if not even this version can read it.
    fn specimen(&self) -> Option<Record> {
        let key = "(any new one)";
        let specimen = self.with_state(key.into(), &Entity::empty(Key::new(key))).ok()?;
        self.decode(&specimen, false).is_ok().then_some(specimen)
    }

    async fn write(&self, mut keys: Vec<Key>, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        if self.is_cache() && !out.is_sample {
            keys.retain(|key| self.cells().get(key).is_some_and(|cell| cell.is_unsaved.load(Relaxed)));
        }
        for key in keys {
            let record = self
                .record(&key, out.is_precopy)
                .await
                .map_err(|error| format!("can't write entity {key:?}: {error}"))?;
            out.write(record.framed()?).await?;
            consume_budget().await;
        }
        Ok(())
    }

    async fn record(&self, key: &Key, is_precopy: bool) -> Result<Record, BoxError> {
        let record = Record { key: Bytes::copy_from_slice(key.as_bytes()), ..Record::default() };
        let cell = self.cells().get(key);
        let Some(cell) = cell else { return Ok(record) };
        let entity = match cell.entity.try_read() {
            Ok(entity) => entity,
            Err(_) if is_precopy => {
                cell.is_changed.store(true, Relaxed);
                return Ok(record);
            }
            Err(_) => {
                timeout(MAX_WAIT, cell.entity.read()).await.map_err(|_| format!("it is busy for {MAX_WAIT:?}"))?
            }
        };
        match &*entity {
            Some(entity) if entity.exists => {
                Ok(Record { reminders: entity.reminders().to_vec(), ..self.with_state(record.key, entity)? })
            }
            _ => Ok(record),
        }
    }

    fn put(&self, record: Record, is_sample: bool) -> Result<(), BoxError> {
        let key = Key::new(&record.key);
        self.schedule.set(&key, &record.reminders);
        self.cells().remove(&key);
        if record.state.is_empty() {
            return Ok(());
        }
        let remedy = "give new fields `#[serde(default)]`, or the state a new version";
        let decoded =
            self.decode(&record, is_sample).map_err(|error| format!("can't read entity {key:?}: {error}; {remedy}"))?;
        let entity = Entity::restored(key.clone(), decoded, record.reminders);
        let size = record.state.len() + entity.rare_size();
        self.cells().insert(key, Some(entity), size).is_unsaved.store(true, Relaxed);
        Ok(())
    }
}

impl<T: EntityState> Snapshot for Table<T> {
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        out.write(&MAGIC[..]).await?;
        if out.is_sample
            && let Some(specimen) = self.specimen()
        {
            out.write(specimen.framed()?).await?;
        }
        let keys: Vec<Key> = Cells::by_use(self.cells(), u64::MAX).into_iter().map(|(_, key)| key).collect();
        self.write(keys, out).await
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        if from.take(MAGIC.len()).await?.as_deref() != Some(MAGIC) {
            return Err("the state was not written by `Entities`".into());
        }
        self.cells().retain(|_| false);
        self.schedule.retain(|_| false);
        self.apply(from).await
    }

    fn track_changes(&self, track: bool) -> bool {
        let mut cells = self.cells();
        cells.removed = track.then(Vec::new);
        if track {
            // A writer that has set its mark already still holds its lock, or has ended. So the snapshot has its change.
            for cell in cells.iter() {
                cell.is_changed.store(false, Relaxed);
            }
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
            self.put(record, from.is_sample)?;
            consume_budget().await;
        }
        Ok(())
    }

    fn retain(&self, range: HashRange) {
        self.cells().retain(|cell| range.contains(&cell.key));
        self.schedule.retain(|key| range.contains(key));
    }

    fn size(&self) -> u64 {
        self.cells().memory.bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use super::*;
    use crate::state::snapshot::ErasedState;

    #[tokio::test(start_paused = true)]
    async fn snapshot_keeps_what_json_would_not_and_names_a_stuck_entity() {
        let table = Arc::new(Table::default());
        let state = BTreeMap::from([((1, 2), f64::INFINITY), ((3, 4), 0.1 + 0.2)]);
        table.cells().insert(
            Key::new("ada"),
            Some(Entity::restored(Key::new("ada"), state.clone().into(), Vec::new())),
            0,
        );
        let held = ErasedState::of(Arc::clone(&table), None);
        held.load(held.save().await.unwrap()).await.unwrap();
        let cell = table.cells().get(&Key::new("ada")).unwrap();
        let writer = cell.entity.write().await;
        assert_eq!(**writer.as_ref().unwrap(), state);
        assert_eq!(held.save().await.unwrap_err().to_string(), r#"can't write entity "ada": it is busy for 10s"#);
    }
}
