//! Serializes a shard's entities for moves, splits and restarts.
//!
//! ```text
//! │ MAGIC │ length: 4 bytes │ Record │ length │ Record │ ...        least recently used first
//! ```
//!
//! A snapshot never contains the partial effects of a call, because it takes each entity's lock. Moves pre-copy the
//! entities while the shard is still serving, so callers are only blocked while the entities that were busy or have
//! since changed are transferred.
//!
//! Entities that are already in the store are omitted from snapshots. The exception is a state sample, which includes
//! them in the same format that the store uses.
//!
//! Transferring stored entities could drop fields that an older version cannot preserve.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::{Buf as _, Bytes};
use outpost_core::BoxError;
use outpost_module::state::{
    chunks::{SnapshotReader, SnapshotWriter},
    format::StateFormat,
    snapshot::Snapshot,
    unknown_fields,
};
use outpost_proto::shard::{HashRange, Key};
use prost::Message;
use tokio::{task::coop::consume_budget, time::timeout};

use crate::{
    delivery::reminders::reminder::SavedReminder,
    erased::BoxedEntity,
    error::EntityError,
    table::{EntityCells, EntityTable},
};

const MAGIC: &[u8; 8] = b"entity-2";
/// Maximum time that a snapshot waits for an entity's write lock to be released.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The snapshot record for a single key. A later record replaces any earlier record with the same key.
#[derive(Message)]
struct EntityRecord {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// Encoded state, or empty if the entity was deleted or is not loaded.
    #[prost(bytes = "bytes", tag = "2")]
    state: Bytes,
    #[prost(message, repeated, tag = "4")]
    reminders: Vec<SavedReminder>,
    /// Version number of the encoded state.
    #[prost(uint32, tag = "6")]
    version: u32,
    /// Whether the state is encoded as JSON rather than MessagePack.
    #[prost(bool, tag = "7")]
    is_json: bool,
    /// Fingerprint of the schema that the state was written with, or 0 if the state contains unknown fields.
    ///
    /// A reader with the same fingerprint can skip the check for unknown fields.
    #[prost(fixed32, tag = "8")]
    fingerprint: u32,
}

impl EntityRecord {
    fn framed(&self) -> Result<Vec<u8>, BoxError> {
        let mut framed = Vec::with_capacity(4 + self.encoded_len());
        framed.extend(u32::try_from(self.encoded_len())?.to_le_bytes());
        self.encode(&mut framed)?;
        Ok(framed)
    }

    fn format(&self) -> StateFormat {
        if self.is_json { StateFormat::Json } else { StateFormat::MessagePack }
    }
}

impl EntityTable {
    /// Creates a record containing the entity's key and state, but not its reminders.
    fn with_state(&self, key: Bytes, entity: &BoxedEntity) -> Result<EntityRecord, BoxError> {
        let fingerprint = if entity.unknown().is_some() { 0 } else { self.codec.fingerprint() };
        let version = self.codec.version();
        let mut record =
            EntityRecord { key, version, is_json: self.is_cache(), fingerprint, ..EntityRecord::default() };
        record.state = entity.with_unknown(record.format(), entity.state.encode_as(record.format())?)?.into();
        Ok(record)
    }

    fn decode(&self, record: &EntityRecord, is_sample: bool) -> Result<BoxedEntity, EntityError> {
        let key = Key::new(&record.key);
        let format = record.format();
        // Always check JSON for unknown fields. The fingerprint doesn't cover opaque values, and their fields must not
        // be lost from the store.
        let decoded = if format == StateFormat::MessagePack && record.fingerprint == self.codec.fingerprint() {
            self.codec.decode_known_fields(key, record.version.into(), format, &record.state)?
        } else {
            self.codec.decode(key, record.version.into(), format, &record.state)?
        };
        if is_sample && record.version == self.codec.version() {
            unknown_fields::check_sample(self.codec.schema(), format, &record.state, &decoded.state)?;
        }
        Ok(decoded)
    }

    /// Creates a record for a default entity. State samples use this record as a stand-in for entities that are not
    /// loaded.
    ///
    /// This lets another version detect missing fields and type changes. Returns `None` if the current version cannot
    /// read the record back.
    fn default_record(&self) -> Option<EntityRecord> {
        let key = "(any new one)";
        let default_record = self.with_state(key.into(), &self.codec.empty(Key::new(key))).ok()?;
        self.decode(&default_record, false).is_ok().then_some(default_record)
    }

    async fn write(&self, mut keys: Vec<Key>, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        if self.is_cache() && !out.is_sample {
            // The store already has every other entity, so the receiver can load those on demand.
            keys.retain(|key| self.cells().get(key).is_some_and(|cell| cell.is_unsaved.load(Relaxed)));
        }
        for key in keys {
            let record = self
                .record(&key, out.is_precopy)
                .await
                .map_err(|error| format!("failed to serialize entity {key:?}: {error}"))?;
            out.write(record.framed()?).await?;
            consume_budget().await;
        }
        Ok(())
    }

    async fn record(&self, key: &Key, is_precopy: bool) -> Result<EntityRecord, BoxError> {
        let record = EntityRecord { key: Bytes::copy_from_slice(key.as_bytes()), ..EntityRecord::default() };
        let cell = self.cells().get(key);
        let Some(cell) = cell else { return Ok(record) };
        let entity = match cell.entity.try_read() {
            Ok(entity) => entity,
            Err(_) if is_precopy => {
                // Don't wait for a busy entity during the pre-copy. Mark it as changed so that the final pass picks it
                // up.
                cell.is_changed.store(true, Relaxed);
                return Ok(record);
            }
            Err(_) => timeout(MAX_WAIT, cell.entity.read())
                .await
                .map_err(|_| format!("timed out after {MAX_WAIT:?} waiting for its lock"))?,
        };
        match &*entity {
            Some(entity) if entity.exists => {
                Ok(EntityRecord { reminders: entity.reminders().to_vec(), ..self.with_state(record.key, entity)? })
            }
            _ => Ok(record),
        }
    }

    fn put(&self, record: EntityRecord, is_sample: bool) -> Result<(), BoxError> {
        let key = Key::new(&record.key);
        self.schedule.set(&key, &record.reminders);
        self.cells().remove(&key);
        // An empty state is a tombstone that only removes an earlier record for the key.
        if record.state.is_empty() {
            return Ok(());
        }
        let remedy = "add `#[serde(default)]` to new fields, or declare a new state version";
        let mut entity = self
            .decode(&record, is_sample)
            .map_err(|error| format!("failed to decode entity {key:?}: {error}; {remedy}"))?;
        entity.restore_reminders(record.reminders);
        let size = record.state.len() + entity.extras_size();
        self.cells().insert(key, Some(entity), size).is_unsaved.store(true, Relaxed);
        Ok(())
    }
}

impl Snapshot for EntityTable {
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        out.write(&MAGIC[..]).await?;
        if out.is_sample
            && let Some(default_record) = self.default_record()
        {
            out.write(default_record.framed()?).await?;
        }
        // The reader inserts entities in the order they arrive, so this preserves the LRU order.
        let keys: Vec<Key> = EntityCells::lru_keys(self.cells(), u64::MAX).into_iter().map(|(_, key)| key).collect();
        self.write(keys, out).await
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        if from.take(MAGIC.len()).await?.as_deref() != Some(MAGIC) {
            return Err("invalid snapshot header: the state was not written by a module with entities".into());
        }
        self.cells().retain(|_| false);
        self.schedule.retain(&|_| false);
        self.apply(from).await
    }

    fn track_changes(&self, track: bool) -> bool {
        let mut cells = self.cells();
        cells.removed = track.then(Vec::new);
        if track {
            // Clearing the flags can't lose an update. A writer that already set its flag has either finished or still
            // holds the lock, so the snapshot will include its change.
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
            let record = EntityRecord::decode(
                from.take(length).await?.ok_or("snapshot is truncated in the middle of an entity")?,
            )?;
            self.put(record, from.is_sample)?;
            consume_budget().await;
        }
        Ok(())
    }

    fn retain(&self, range: HashRange) {
        self.cells().retain(|cell| range.contains(&cell.key));
        self.schedule.retain(&|key| range.contains(key));
    }

    fn size(&self) -> u64 {
        self.cells().memory.bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use outpost_module::{EntityLimits, state::snapshot::ErasedState};

    use super::*;
    use crate::{Entity, Versions};

    type Grid = BTreeMap<(u8, u8), f64>;

    #[tokio::test(start_paused = true)]
    async fn snapshot_preserves_non_json_values_and_reports_a_stuck_entity() {
        let versions = Arc::new(Versions::<Grid>::default());
        let table = Arc::new(EntityTable::new(versions, EntityLimits::default()));
        let state = Grid::from([((1, 2), f64::INFINITY), ((3, 4), 0.1 + 0.2)]);
        table.cells().insert(
            Key::new("ada"),
            Some(BoxedEntity::new(Entity::restored(Key::new("ada"), state.clone().into()))),
            0,
        );
        let held = ErasedState::of(Arc::clone(&table), None);
        held.load(held.save().await.unwrap()).await.unwrap();
        let cell = table.cells().get(&Key::new("ada")).unwrap();
        let writer = cell.entity.write().await;
        assert_eq!(**writer.as_ref().unwrap().downcast_ref::<Grid>(), state);
        assert_eq!(
            held.save().await.unwrap_err().to_string(),
            r#"failed to serialize entity "ada": timed out after 10s waiting for its lock"#
        );
    }
}
