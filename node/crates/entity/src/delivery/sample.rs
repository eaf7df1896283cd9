//! Reads a sample of the stored reminders, so that a new version can check that it understands them (INV-18).

use outpost_jobs::sample::StoredCall;
use outpost_proto::{id::Timestamp, shard::HashRange};
use outpost_store::{database::StoreDatabase, engine::StoreError, scans::DueCursor};
use prost::Message as _;

use super::reminders::reminder::SavedReminders;

/// Number of entities whose reminders are read for each module.
const ENTITIES: usize = 500;

/// Returns the reminders of `module` that are due next, apart from dead letters.
pub async fn stored_reminders(database: &StoreDatabase, module: &str) -> Result<Vec<StoredCall>, StoreError> {
    let mut calls = Vec::new();
    for entity in database.due(module, HashRange::ALL, &DueCursor::start(), Timestamp::MAX, ENTITIES).await? {
        for reminder in SavedReminders::decode(&*entity.reminders).unwrap_or_default().reminders {
            if !reminder.is_dead_letter() {
                calls.push(StoredCall { method: reminder.method, request: reminder.request, is_reply: false });
            }
        }
    }
    Ok(calls)
}
