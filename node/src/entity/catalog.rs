//! Shows operators the entities of a module, as the node's store has them.

use std::sync::Arc;

use outpost_proto::{
    admin::v1::{DeliveriesResponse, Delivery, EntitiesRequest, EntitiesResponse, StoredEntity},
    delivery::DeliveryKind,
    id::{ModuleName, Timestamp},
    shard::{HashRange, Key},
};
use prost::Message as _;

use crate::{
    BoxError,
    delivery::reminders::reminder::SavedReminders,
    host::{census::Catalog, deliveries::Selection},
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
        let pending_calls = if request.count { database.count_entries(module).await? } else { 0 };
        Ok(EntitiesResponse { entities: listed.into_iter().map(stored).collect(), total, pending_calls })
    }

    async fn list(&self, selection: &Selection, limit: usize) -> Result<DeliveriesResponse, StoreError> {
        let mut listed = DeliveriesResponse::default();
        // The owners of the shards list the reminders that are dead letters.
        if selection.has_kind(DeliveryKind::Reminder) && !selection.only_dead_letters {
            listed = self.next_reminders(selection, limit).await?;
        }
        if selection.has_kind(DeliveryKind::Call) {
            let Selection { key, name, only_dead_letters, .. } = selection;
            let module = self.module.as_str();
            let filter = EntryFilter { module, range: HashRange::ALL, key: key.as_ref(), method: name.as_deref() };
            let (entries, total) = self.store.database.failed_entries(&filter, *only_dead_letters, limit).await?;
            listed.deliveries.extend(entries.into_iter().map(failed_call));
            listed.total += total;
        }
        Ok(listed)
    }

    async fn next_reminders(&self, selection: &Selection, limit: usize) -> Result<DeliveriesResponse, StoreError> {
        let database = &self.store.database;
        let module = self.module.as_str();
        let mut listed = DeliveriesResponse::default();
        if let Some(key) = &selection.key {
            let encoded = database.entity(module, key).await?.map(|entity| entity.row.reminders);
            listed.deliveries = described(key, &encoded.unwrap_or_default(), selection);
        } else {
            // The store has no index of names, so a name is looked for among the next page.
            let limit = if selection.name.is_some() { MAX_PAGE } else { limit };
            for entity in database.due(module, HashRange::ALL, &DueCursor::start(), Timestamp::MAX, limit).await? {
                listed.deliveries.extend(described(&entity.key, &entity.reminders, selection));
            }
        }
        listed.total = match selection {
            Selection { key: None, name: None, .. } => database.count_reminders(module).await?,
            _ => listed.deliveries.len() as u64,
        };
        Ok(listed)
    }
}

fn stored(ListedEntity { key, row, changed_at, reminder_count }: ListedEntity) -> StoredEntity {
    StoredEntity {
        key: key.as_bytes().to_vec(),
        version: row.version,
        state: Some(String::from_utf8_lossy(&row.state).into_owned()),
        reminders: row.reminders,
        reminder_count: reminder_count.cast_unsigned(),
        changed_ms: changed_at.0,
    }
}

fn failed_call(entry: Entry) -> Delivery {
    let call = Delivery {
        kind: DeliveryKind::Call.as_str().to_owned(),
        key: Key::new(&entry.key).to_string(),
        name: entry.id.idempotency_key(),
        method: entry.id.method.clone(),
        due_ms: entry.sent_at.0,
        ..Delivery::default()
    };
    entry.attempts().describe(call)
}

/// Leaves damaged reminders out. The owner of their shard reports them.
fn described(key: &Key, encoded: &[u8], selection: &Selection) -> Vec<Delivery> {
    let reminders = SavedReminders::decode(encoded).unwrap_or_default().reminders;
    reminders.iter().filter(|it| it.matches(key, selection)).map(|it| it.describe(key)).collect()
}

#[async_trait::async_trait]
impl Catalog for StoreCatalog {
    async fn entities(&self, recorded: Option<&str>, request: &EntitiesRequest) -> Result<EntitiesResponse, BoxError> {
        self.store.era_of(recorded)?;
        Ok(self.page(request).await?)
    }

    async fn deliveries(
        &self,
        recorded: Option<&str>,
        selection: &Selection,
        limit: usize,
    ) -> Result<DeliveriesResponse, BoxError> {
        self.store.era_of(recorded)?;
        Ok(self.list(selection, limit).await?)
    }
}
