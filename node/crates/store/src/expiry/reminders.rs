//! Reads the attempts of failing reminders out of their entities' rows.

use outpost_proto::{delivery::Attempts, id::Timestamp};
use prost::Message;

use crate::{database::StoreDatabase, engine::StoreError};

/// An entity with a failing reminder is due at time 0. The order makes the planner use the index on that column.
const READ: &str = "SELECT reminders FROM outpost_entities WHERE module = $1 AND due_ms <= 0 ORDER BY due_ms LIMIT $2";

/// The part of `SavedReminders` in `outpost-entity` that the expiry needs. Its tags never change.
#[derive(Message)]
struct StoredReminders {
    #[prost(message, repeated, tag = "1")]
    reminders: Vec<StoredReminder>,
}

#[derive(Message)]
struct StoredReminder {
    #[prost(uint64, tag = "5")]
    due_ms: u64,
    #[prost(message, optional, tag = "7")]
    attempts: Option<Attempts>,
}

/// Returns the due time and the attempts of each failing reminder, or `None` if at least `limit` entities have one.
pub(super) async fn read(
    database: &StoreDatabase,
    limit: usize,
) -> Result<Option<Vec<(Timestamp, Attempts)>>, StoreError> {
    let mut rows = Vec::new();
    for module in database.modules_with_fences().await? {
        let room = (limit - rows.len()) as i64;
        rows.extend(database.query(READ, vec![module.as_str().into(), room.into()]).await?);
        if rows.len() == limit {
            return Ok(None);
        }
    }
    let mut failing = Vec::new();
    for mut row in rows {
        // The entity reports a row that cannot be decoded, and its reminders never fire.
        for reminder in StoredReminders::decode(&*row.bytes()?).unwrap_or_default().reminders {
            if let Some(attempts) = reminder.attempts {
                failing.push((Timestamp(reminder.due_ms), attempts));
            }
        }
    }
    Ok(Some(failing))
}
