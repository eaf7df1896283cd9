//! Lists a module's stored entities and deliveries for the admin API.

mod browser;

use std::sync::Arc;

use outpost_call::host::{
    deliveries::DeliverySelector,
    entity_admin::{DataBrowser, StoreAdmin},
};
use outpost_core::BoxError;
use outpost_module::data::CollectionDefinition;
use outpost_proto::{
    admin::v1::{DeliveriesResponse, Delivery, EntitiesRequest, EntitiesResponse, StoredCollection, StoredEntity},
    delivery::DeliveryKind,
    id::{ModuleName, Timestamp},
    shard::{HashRange, Key},
};
use outpost_store::{
    engine::StoreError,
    entry::OutboxEntry,
    node_store::NodeStore,
    outbox::EntryFilter,
    scans::{DueCursor, ListedEntity},
};
use prost::Message as _;

use self::browser::ModelBrowser;
use crate::{
    delivery::reminders::reminder::SavedReminders, metadata::EntityMetadata, model::EntityModel, query::value_text,
};

/// Maximum number of entities returned per page.
const MAX_PAGE: usize = 1000;

#[derive(Debug)]
pub struct StoreCatalog {
    store: Arc<NodeStore>,
    module: ModuleName,
    /// Access to the module's indexes and collections, or `None` if it has no entities.
    browser: Option<ModelBrowser>,
}

impl StoreCatalog {
    pub fn new(store: &Arc<NodeStore>, module: ModuleName, model: Option<&Arc<EntityModel>>) -> Self {
        Self { store: Arc::clone(store), module, browser: model.cloned().map(ModelBrowser) }
    }

    async fn page(&self, request: &EntitiesRequest) -> Result<EntitiesResponse, StoreError> {
        let database = &self.store.database;
        let module = self.module.as_str();
        let after = request.after.as_ref().map(Key::new);
        let listed = match &request.key {
            Some(key) => database.entity(module, &Key::new(key)).await?.into_iter().collect(),
            None => {
                database.entities(module, HashRange::ALL, after.as_ref(), MAX_PAGE.min(request.limit as usize)).await?
            }
        };
        // Counting a large table can time out. Ignore the error, since the page is still useful without a total.
        let total = if request.count { database.count_entities(module).await.ok() } else { None };
        let pending_calls = if request.count { database.count_entries(module).await? } else { 0 };
        let declared = self.browser.as_ref().map_or(&[][..], |browser| &browser.0.collections[..]);
        let entities = listed.into_iter().map(|entity| stored(entity, declared)).collect();
        Ok(EntitiesResponse { entities, total, pending_calls })
    }

    async fn list(&self, selection: &DeliverySelector, limit: usize) -> Result<DeliveriesResponse, StoreError> {
        let mut listed = DeliveriesResponse::default();
        // Dead-lettered reminders are listed by the shard owners instead.
        if selection.has_kind(DeliveryKind::Reminder) && !selection.only_dead_letters {
            listed = self.next_reminders(selection, limit).await?;
        }
        if selection.has_kind(DeliveryKind::Call) {
            let DeliverySelector { key, name, only_dead_letters, .. } = selection;
            let module = self.module.as_str();
            let filter = EntryFilter { module, range: HashRange::ALL, key: key.as_ref(), method: name.as_deref() };
            let (entries, total) = self.store.database.failed_entries(&filter, *only_dead_letters, limit).await?;
            listed.deliveries.extend(entries.into_iter().map(failed_call));
            listed.total += total;
        }
        Ok(listed)
    }

    async fn next_reminders(
        &self,
        selection: &DeliverySelector,
        limit: usize,
    ) -> Result<DeliveriesResponse, StoreError> {
        let database = &self.store.database;
        let module = self.module.as_str();
        let mut listed = DeliveriesResponse::default();
        if let Some(key) = &selection.key {
            let encoded = database.entity(module, key).await?.map(|entity| entity.row.reminders);
            listed.deliveries = describe_reminders(key, &encoded.unwrap_or_default(), selection);
        } else {
            // Reminder names aren't indexed, so a search by name only covers the next `MAX_PAGE` entities that are due.
            let limit = if selection.name.is_some() { MAX_PAGE } else { limit };
            for entity in database.due(module, HashRange::ALL, &DueCursor::start(), Timestamp::MAX, limit).await? {
                listed.deliveries.extend(describe_reminders(&entity.key, &entity.reminders, selection));
            }
        }
        listed.total = match selection {
            DeliverySelector { key: None, name: None, .. } => database.count_reminders(module).await?,
            _ => listed.deliveries.len() as u64,
        };
        Ok(listed)
    }
}

fn stored(
    ListedEntity { key, row, changed_at, reminder_count }: ListedEntity,
    declared: &[CollectionDefinition],
) -> StoredEntity {
    let mut collections = Vec::new();
    for (name, position) in EntityMetadata::decode(&*row.reminders).unwrap_or_default().last_positions {
        let kinds = declared.iter().find(|it| it.name == name).map(|it| it.position).unwrap_or_default();
        let last_position = value_text::format(&position, kinds);
        collections.push(StoredCollection { name, last_position, ..StoredCollection::default() });
    }
    StoredEntity {
        size: (row.state.len() + row.reminders.len()) as u64,
        collections,
        key: key.as_bytes().to_vec(),
        version: row.version,
        state: Some(String::from_utf8_lossy(&row.state).into_owned()),
        // Leave out the metadata, which only describes this store. Corrupt reminders are passed on as they are.
        reminders: SavedReminders::decode(&*row.reminders).map_or(row.reminders, |saved| saved.encode_to_vec()),
        reminder_count: reminder_count.cast_unsigned(),
        changed_ms: changed_at.0,
        ..StoredEntity::default()
    }
}

fn failed_call(entry: OutboxEntry) -> Delivery {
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

/// Decodes an entity's reminders and describes those that match `selection`.
///
/// Corrupt reminders are skipped, since the shard owner already reports them.
fn describe_reminders(key: &Key, encoded: &[u8], selection: &DeliverySelector) -> Vec<Delivery> {
    let reminders = SavedReminders::decode(encoded).unwrap_or_default().reminders;
    reminders.iter().filter(|it| it.matches(key, selection)).map(|it| it.describe(key)).collect()
}

#[async_trait::async_trait]
impl StoreAdmin for StoreCatalog {
    async fn entities(&self, request: &EntitiesRequest) -> Result<EntitiesResponse, BoxError> {
        let mut page = self.page(request).await?;
        if let Some(browser) = &self.browser
            && request.with_rows
        {
            browser.include_rows(&mut page.entities).await.map_err(|status| status.message().to_owned())?;
        }
        Ok(page)
    }

    fn browser(&self) -> Option<&dyn DataBrowser> {
        self.browser.as_ref().map(|browser| browser as &dyn DataBrowser)
    }

    fn has_delete_hook(&self) -> bool {
        self.browser.as_ref().is_some_and(|ModelBrowser(model)| model.has_delete_hook())
    }

    async fn deliveries(&self, selection: &DeliverySelector, limit: usize) -> Result<DeliveriesResponse, BoxError> {
        Ok(self.list(selection, limit).await?)
    }
}
