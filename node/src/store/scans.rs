//! Reads many entities of a module, a page at a time: for reminders that are due, and for operators.

use outpost_proto::{
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};

use super::{
    batch::Row,
    database::Database,
    engine::{Columns, StoreError, Value},
};

/// An entity with reminders.
#[derive(Debug, Clone)]
pub(crate) struct DueEntity {
    pub(crate) key: Key,
    pub(crate) due: Timestamp,
    /// The encoded reminders.
    pub(crate) reminders: Vec<u8>,
}

/// An entity as operators see it.
#[derive(Debug)]
pub(crate) struct ListedEntity {
    pub(crate) key: Key,
    pub(crate) row: Row,
    pub(crate) changed_at: Timestamp,
    pub(crate) reminder_count: i64,
}

/// A place in the order of the due times. A page begins behind it.
#[derive(Debug, Clone)]
pub(crate) struct DueCursor {
    /// `None` is before all times.
    due: Option<Timestamp>,
    hash: i64,
    key: Key,
}

impl DueCursor {
    /// Returns the place before all entities.
    pub(crate) fn start() -> Self {
        Self { due: None, hash: i64::MAX, key: Key::new("") }
    }

    /// Returns the place behind all entities that are due at a time.
    pub(crate) fn behind_time(due: Timestamp) -> Self {
        Self { due: Some(due), ..Self::start() }
    }

    pub(crate) fn behind(entity: &DueEntity) -> Self {
        Self { due: Some(entity.due), hash: entity.key.key_hash().into(), key: entity.key.clone() }
    }
}

impl DueEntity {
    fn read(mut row: Columns) -> Self {
        Self { key: Key::new(&row.bytes()), due: row.time(), reminders: row.bytes() }
    }
}

impl ListedEntity {
    fn read(mut row: Columns) -> Self {
        Self {
            key: Key::new(&row.bytes()),
            row: Row { version: row.number(), state: row.bytes(), reminders: row.bytes() },
            changed_at: row.time(),
            reminder_count: row.number(),
        }
    }
}

impl Database {
    /// Returns the next entities in a range of hashes that are due by `until`.
    pub(crate) async fn due(
        &self,
        module: &str,
        range: HashRange,
        cursor: &DueCursor,
        until: Timestamp,
        limit: usize,
    ) -> Result<Vec<DueEntity>, StoreError> {
        // `hash + 0` keeps the planners away from the primary key, where they would read the whole shard.
        const READ: &str = "SELECT key, due_ms, reminders FROM outpost_entities \
                            WHERE module = $1 AND (due_ms, hash, key) > ($2, $3, $4) AND due_ms <= $5 \
                            AND hash + 0 BETWEEN $6 AND $7 ORDER BY due_ms, hash, key LIMIT $8";
        let values = vec![
            module.into(),
            cursor.due.map_or(Value::Number(-1), Value::from),
            cursor.hash.into(),
            cursor.key.as_bytes().into(),
            until.into(),
            i64::from(range.first()).into(),
            i64::from(range.last()).into(),
            (limit as i64).into(),
        ];
        Ok(self.query(READ, values).await?.into_iter().map(DueEntity::read).collect())
    }

    /// Returns the entities behind a key, in the order of their hashes. A page ends once it has a megabyte.
    pub(crate) async fn entities(
        &self,
        module: &str,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<Vec<ListedEntity>, StoreError> {
        const READ: &str = "SELECT key, version, state, reminders, changed_ms, reminder_count FROM ( \
                                SELECT *, sum(length(state) + length(reminders)) OVER (ORDER BY hash, key) AS through FROM ( \
                                    SELECT * FROM outpost_entities WHERE module = $1 AND (hash, key) > ($2, $3) \
                                    ORDER BY hash, key LIMIT $4 \
                                ) AS page \
                            ) AS sized WHERE through - length(state) - length(reminders) < 1048576 ORDER BY hash, key";
        let hash = after.map_or(-1, |key| key.key_hash().into());
        let key = after.map_or(&[][..], Key::as_bytes);
        self.listed(READ, vec![module.into(), hash.into(), key.into(), (limit as i64).into()]).await
    }

    pub(crate) async fn entity(&self, module: &str, key: &Key) -> Result<Option<ListedEntity>, StoreError> {
        const READ: &str = "SELECT key, version, state, reminders, changed_ms, reminder_count FROM outpost_entities \
                            WHERE module = $1 AND hash = $2 AND key = $3";
        Ok(self.listed(READ, vec![module.into(), i64::from(key.key_hash()).into(), key.as_bytes().into()]).await?.pop())
    }

    pub(crate) async fn count_entities(&self, module: &str) -> Result<u64, StoreError> {
        self.count("SELECT count(*) FROM outpost_entities WHERE module = $1", module).await
    }

    pub(crate) async fn count_reminders(&self, module: &str) -> Result<u64, StoreError> {
        const COUNT: &str =
            "SELECT CAST(sum(reminder_count) AS BIGINT) FROM outpost_entities WHERE module = $1 AND due_ms IS NOT NULL";
        self.count(COUNT, module).await
    }

    pub(super) async fn count(&self, statement: &'static str, module: &str) -> Result<u64, StoreError> {
        Ok(self.query(statement, vec![module.into()]).await?.pop().map_or(0, |mut row| row.number().cast_unsigned()))
    }

    async fn listed(&self, statement: &'static str, values: Vec<Value>) -> Result<Vec<ListedEntity>, StoreError> {
        Ok(self.query(statement, values).await?.into_iter().map(ListedEntity::read).collect())
    }
}
