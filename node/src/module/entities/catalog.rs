//! Shows operators the entities of a module, as the node's store has them.

use std::sync::Arc;

use outpost_proto::{
    admin::v1::{EntitiesRequest, EntitiesResponse, Reminder, StoredEntity},
    id::ModuleName,
    shard::{HashRange, Key},
};
use prost::Message as _;

use super::reminder::SavedReminders;
use crate::{
    host::census::{Catalog, Selection},
    outbox::attempts::Attempts,
    store::{
        engine::StoreError,
        entry::Entry,
        node_store::NodeStore,
        outbox::EntryFilter,
        scans::{DueCursor, ListedEntity},
    },
};

/// The most entities of a page.
const MAX_PAGE: usize = 1000;

#[derive(Debug)]
pub(crate) struct StoreCatalog {
    pub(crate) store: Arc<NodeStore>,
    pub(crate) module: ModuleName,
}

impl StoreCatalog {
    async fn page(&self, request: &EntitiesRequest) -> Result<EntitiesResponse, StoreError> {
        let database = &self.store.database;
        let module = self.module.as_str();
        let after = request.after.as_ref().map(Key::new);
        let listed = match &request.key {
            Some(key) => database.entity(module, &Key::new(key)).await?.into_iter().collect(),
            None => database.entities(module, after.as_ref(), MAX_PAGE.min(request.limit as usize)).await?,
        };
        // The count of a large table may take too long, and the page is useful without it.
        let total = if request.count { database.count_entities(module).await.ok() } else { None };
        Ok(EntitiesResponse { entities: listed.into_iter().map(stored).collect(), total })
    }

    async fn next_reminders(&self, key: Option<&Key>, limit: usize) -> Result<(Vec<Reminder>, u64), StoreError> {
        let database = &self.store.database;
        let module = self.module.as_str();
        if let Some(key) = key {
            let encoded = database.entity(module, key).await?.map(|entity| entity.row.reminders);
            let reminders = described(key, &encoded.unwrap_or_default());
            let total = reminders.len() as u64;
            return Ok((reminders, total));
        }
        let due = database.due(module, HashRange::ALL, &DueCursor::behind_time(-1), i64::MAX, limit).await?;
        let reminders = due.iter().flat_map(|entity| described(&entity.key, &entity.reminders)).collect();
        Ok((reminders, database.count_reminders(module).await?))
    }
}

fn stored(ListedEntity { key, row, changed_ms, reminder_count }: ListedEntity) -> StoredEntity {
    StoredEntity {
        key: key.as_bytes().to_vec(),
        version: row.version,
        state: Some(String::from_utf8_lossy(&row.state).into_owned()),
        reminders: row.reminders,
        reminder_count: reminder_count.cast_unsigned(),
        changed_ms: changed_ms.cast_unsigned(),
    }
}

fn failed_call(Entry { id, at_ms, attempts, .. }: Entry) -> Reminder {
    let call = Reminder {
        key: Key::new(&id.key).to_string(),
        name: id.idempotency_key(),
        method: id.method,
        due_ms: at_ms.cast_unsigned(),
        ..Reminder::default()
    };
    Attempts::decode(&*attempts).unwrap_or_default().describe(call)
}

/// Leaves damaged reminders out. The owner of their shard reports them.
fn described(key: &Key, encoded: &[u8]) -> Vec<Reminder> {
    SavedReminders::decode(encoded).unwrap_or_default().reminders.iter().map(|it| it.describe(key)).collect()
}

#[async_trait::async_trait]
impl Catalog for StoreCatalog {
    async fn entities(&self, recorded: Option<&str>, request: &EntitiesRequest) -> Result<EntitiesResponse, String> {
        self.store.era_of(recorded).map_err(|error| error.to_string())?;
        self.page(request).await.map_err(|error| error.to_string())
    }

    async fn reminders(
        &self,
        recorded: Option<&str>,
        key: Option<&Key>,
        limit: usize,
    ) -> Result<(Vec<Reminder>, u64), String> {
        self.store.era_of(recorded).map_err(|error| error.to_string())?;
        self.next_reminders(key, limit).await.map_err(|error| error.to_string())
    }

    async fn failed_calls(
        &self,
        recorded: Option<&str>,
        Selection { key, name, only_parked }: &Selection,
        limit: usize,
    ) -> Result<(Vec<Reminder>, u64), String> {
        self.store.era_of(recorded).map_err(|error| error.to_string())?;
        let module = self.module.as_str();
        let filter = EntryFilter { module, range: HashRange::ALL, key: key.as_ref(), method: name.as_deref() };
        let failed = self.store.database.failed_entries(&filter, *only_parked, limit).await;
        let (entries, total) = failed.map_err(|error| error.to_string())?;
        Ok((entries.into_iter().map(failed_call).collect(), total))
    }
}
