//! Reads the attempts of failing reminders out of their entities' rows.

use outpost_proto::{delivery::Attempts, id::Timestamp};
use prost::Message;

use crate::{database::StoreDatabase, engine::StoreError};

/// An entity with a failing reminder is due at time 0. The order makes the planner use the index on that column.
const READ: &str = "SELECT reminders FROM outpost_entities WHERE module = $1 AND due_ms <= 0 ORDER BY due_ms LIMIT $2";
const MEASURE: &str = "SELECT coalesce(sum(length(reminders)), 0) FROM ( \
    SELECT reminders FROM outpost_entities WHERE module = $1 AND due_ms <= 0 ORDER BY due_ms LIMIT $2 \
) AS failing";
/// Maximum size of the reminders to read, which include their arguments.
const MAX_BYTES: i64 = 64 << 20;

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

/// Returns the due time and the attempts of each failing reminder, or `None` if at least `limit` entities have one, or
/// if they are too large.
pub(super) async fn read(
    database: &StoreDatabase,
    limit: usize,
) -> Result<Option<Vec<(Timestamp, Attempts)>>, StoreError> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for module in database.modules_with_fences().await? {
        let room = (limit - rows.len()) as i64;
        let parameters = || vec![module.as_str().into(), room.into()];
        for mut sum in database.query(MEASURE, parameters()).await? {
            bytes += sum.number()?;
        }
        if bytes > MAX_BYTES {
            return Ok(None);
        }
        rows.extend(database.query(READ, parameters()).await?);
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
