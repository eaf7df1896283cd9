//! Recognizes entities that share a unique value, which can happen while an index is being changed.
//!
//! The first of them keeps the entry. The others are left out of the index and reported, but don't keep it from being
//! queried. The sweep keeps returning to them until the conflict has been resolved.

use std::collections::BTreeSet;

use outpost_core::BoxError;
use outpost_proto::shard::Key;

use super::{Inspection, SweepPass};
use crate::{instance::EntityRuntime, metadata::IndexedValue, transaction::storage::EntityStorage};

impl EntityRuntime {
    /// Describes the conflict if another entity holds `value`, and will still do so after its own sweep.
    pub(super) async fn find_duplicate(
        &self,
        storage: &EntityStorage,
        key: &Key,
        value: &IndexedValue,
    ) -> Result<Option<String>, BoxError> {
        let database = &storage.rows.node.database;
        let module = &storage.model.module;
        let Some(holder) = database.holder(module, &value.index, &value.entry(key)).await? else { return Ok(None) };
        let Some(entity) = database.entity(module, &holder).await? else { return Ok(None) };
        let is_duplicate = holder != *key && self.inspect(storage, &holder, &entity.row).correct.contains(value);
        let describe = || format!("entities {holder:?} and {key:?} have the same value; change or delete one of them");
        Ok(is_duplicate.then(describe))
    }

    /// Drops the values that an entity cannot have from `inspection`, so that they don't take a complete index offline.
    ///
    /// The indexes in `outdated` are going offline anyway.
    pub(super) async fn skip_duplicates(
        &self,
        pass: &mut SweepPass<'_>,
        key: &Key,
        inspection: &mut Inspection,
        outdated: &BTreeSet<String>,
    ) -> Result<(), BoxError> {
        let Inspection { stored, correct, .. } = inspection;
        let claims: Vec<_> = correct.values.iter().filter(|it| it.is_unique && !stored.contains(it)).cloned().collect();
        for value in claims {
            let is_complete = pass.stamps.iter().any(|stamp| stamp.name == value.index && stamp.is_complete);
            if is_complete
                && !outdated.contains(&value.index)
                && let Some(text) = self.find_duplicate(pass.storage, key, &value).await?
            {
                correct.values.retain(|other| *other != value);
                pass.problems.duplicates.entry(value.index).or_insert(text);
            }
        }
        Ok(())
    }
}
