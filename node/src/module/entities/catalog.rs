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
    host::census::Catalog,
    store::{
        engine::StoreError,
        node_store::NodeStore,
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
}
