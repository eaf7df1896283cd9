//! Removes the collection rows of deleted entities.
//!
//! Deleting an entity only detaches its collections, so the cost of that commit doesn't depend on their size. A detached
//! ID is never used again, which means that any node can remove its rows without holding a fence.

use super::{
    database::{LimitedDelete, StoreDatabase},
    engine::StoreError,
};

/// Maximum number of entities that one step covers.
const OWNERS: i64 = 200;
/// Maximum number of rows that one step deletes.
const ROWS: i64 = 2000;

/// Selects the first few detached IDs of a module.
macro_rules! detached {
    () => {
        "SELECT id FROM outpost_collections WHERE module = $1 AND key IS NULL ORDER BY id LIMIT $2"
    };
}

impl StoreDatabase {
    /// Returns a module that has detached collections, if any.
    pub(super) async fn module_with_detached_rows(&self) -> Result<Option<String>, StoreError> {
        const READ: &str = "SELECT module FROM outpost_collections WHERE key IS NULL ORDER BY module LIMIT 1";
        Ok(self.query(READ, Vec::new()).await?.pop().map(|mut row| row.text()))
    }

    /// Deletes a limited number of a module's detached rows. Returns `false` if none were left.
    pub(crate) async fn remove_detached_rows(&self, module: &str) -> Result<bool, StoreError> {
        const DELETE_ROWS: LimitedDelete = LimitedDelete {
            sqlite: concat!(
                "DELETE FROM outpost_collection_rows WHERE (id, name, entry) IN (",
                "SELECT id, name, entry FROM outpost_collection_rows WHERE id IN (",
                detached!(),
                ") LIMIT $3)"
            ),
            postgres: concat!(
                "DELETE FROM outpost_collection_rows WHERE ctid = ANY (ARRAY(",
                "SELECT ctid FROM outpost_collection_rows WHERE id = ANY (ARRAY(",
                detached!(),
                ")) LIMIT $3))"
            ),
        };
        // The scalar subquery keeps the planner from using a join.
        const DELETE_OWNERS: LimitedDelete = LimitedDelete {
            sqlite: concat!(
                "DELETE FROM outpost_collections WHERE id IN (",
                detached!(),
                ") AND NOT EXISTS (SELECT 1 FROM outpost_collection_rows AS it WHERE it.id = outpost_collections.id)"
            ),
            postgres: concat!(
                "DELETE FROM outpost_collections WHERE id = ANY (ARRAY(",
                detached!(),
                ")) AND (SELECT 1 FROM outpost_collection_rows AS it WHERE it.id = outpost_collections.id LIMIT 1) IS NULL"
            ),
        };
        if self.query(detached!(), vec![module.into(), 1.into()]).await?.is_empty() {
            return Ok(false);
        }
        self.delete(DELETE_ROWS, vec![module.into(), OWNERS.into(), ROWS.into()]).await?;
        self.delete(DELETE_OWNERS, vec![module.into(), OWNERS.into()]).await?;
        Ok(true)
    }
}
