//! Atomic updates to a single entity.
//!
//! **Invariant (INV-15):** a method operates on a copy of its entity, which also buffers the method's outgoing
//! messages. The original is only replaced on commit. Errors, panics and cancellation therefore all roll back in the
//! same way, by dropping the copy.

use futures_util::FutureExt as _;
use tonic::Status;

use super::{
    live::{EntityRuntime, EntityWriteGuard},
    storage::EntityStorage,
    table::EntityCell,
    value::{Entity, EntityState},
};
use crate::{
    context::{
        chain::{AfterCommit, CommitOutcome},
        error::CallError,
        error_marks::is_committed,
    },
    machine::probes::{self, SafetyRule},
    store::{batch::StoredResponse, entry::OutboxReport},
};

/// Returns `true` if a method that returned `result` should have its changes committed.
#[inline]
pub(super) fn commits<R>(result: &Result<R, Status>) -> bool {
    let Err(status) = result else { return true };
    is_committed(status) || probes::is_broken(SafetyRule::ErrorRollsBack)
}

/// Records that are committed along with a change, so that a retry of the same call can be detected.
#[derive(Debug, Default)]
pub(super) struct DedupeRecords {
    /// Response to cache for a call with an idempotency key or a call ID.
    pub(super) response: Option<StoredResponse>,
    /// Outbox entry that triggered the call, which the commit deletes or turns into a reply.
    pub(super) taken: Option<OutboxReport>,
}

/// An in-progress update to one entity. The update is rolled back if this is dropped without being committed.
pub(super) struct EntityTransaction<'a, T> {
    entities: &'a EntityRuntime<T>,
    cell: &'a EntityCell<T>,
    committed: EntityWriteGuard<'a, T>,
    /// Working copy of the entity that the method modifies.
    pub(super) entity: Entity<T>,
}

impl<'a, T: EntityState> EntityTransaction<'a, T> {
    /// Starts a transaction on an entity that has already been loaded.
    #[inline]
    pub(super) fn begin(
        entities: &'a EntityRuntime<T>,
        cell: &'a EntityCell<T>,
        committed: EntityWriteGuard<'a, T>,
    ) -> Self {
        let entity =
            committed.as_ref().expect("the entity must be loaded before starting a transaction").working_copy();
        Self { entities, cell, committed, entity }
    }

    /// Starts a transaction that overwrites an entity, including its collections. The existing entity does not need to
    /// be loaded, or even readable.
    ///
    /// This method is cancel safe.
    pub(super) async fn replace(
        entities: &'a EntityRuntime<T>,
        cell: &'a EntityCell<T>,
        mut committed: EntityWriteGuard<'a, T>,
        mut entity: Entity<T>,
    ) -> Result<Self, CallError> {
        if let Some(storage) = &entities.storage {
            entity.metadata = match committed.take() {
                Some(old) => old.metadata,
                None => storage.load_metadata(&cell.key, entities.max_wait).boxed().await?,
            };
            entity.attach(&storage.model);
            entity.discard_stored_rows();
        }
        entity.is_changed = true;
        Ok(Self { entities, cell, committed, entity })
    }

    /// Commits the transaction and sends its broadcasts.
    ///
    /// # Errors
    ///
    /// If the state cannot be encoded, a unique value is taken or the key has been deleted, the transaction is rolled
    /// back. If the store request fails, the outcome is unknown until the entity is next loaded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the outcome is unknown until the entity is next loaded.
    #[inline]
    pub(super) async fn commit(
        self,
        dedupe_records: DedupeRecords,
        broadcasts: Vec<AfterCommit>,
    ) -> Result<(), CallError> {
        self.try_commit(dedupe_records, broadcasts).await.map(drop)
    }

    /// Commits like [`EntityTransaction::commit`], but returns `false` if the call's outbox entry was already gone.
    #[inline]
    pub(super) async fn try_commit(
        mut self,
        dedupe_records: DedupeRecords,
        broadcasts: Vec<AfterCommit>,
    ) -> Result<bool, CallError> {
        // Even if the method changed nothing, a call from the outbox needs a commit to delete its entry.
        if self.entity.has_effect() || dedupe_records.taken.is_some() {
            self.entity.prepare_commit(|| self.entities.context.clock.now());
            if let Some(storage) = &self.entities.storage {
                return self.save(storage, dedupe_records, broadcasts).boxed().await;
            }
            let has_reminders = self.committed.iter().chain([&self.entity]).any(|it| !it.reminders().is_empty());
            if has_reminders {
                self.entities.table.schedule.set(&self.cell.key, self.entity.reminders());
            }
            self.entities.table.changed(self.cell);
            *self.committed = Some(self.entity);
        }
        // Send the broadcasts while still holding the lock, so that no reader can see the change before they are sent.
        for broadcast in broadcasts {
            broadcast(CommitOutcome::Succeeded);
        }
        Ok(true)
    }

    async fn save(
        self,
        storage: &EntityStorage,
        dedupe_records: DedupeRecords,
        broadcasts: Vec<AfterCommit>,
    ) -> Result<bool, CallError> {
        let Self { entities: EntityRuntime { table, .. }, cell, mut committed, mut entity } = self;
        let DedupeRecords { response, taken } = dedupe_records;
        let sent = entity.take_sent();
        if entity.exists || !sent.is_empty() {
            storage.check_not_deleted(&cell.key).await?;
        }
        let mut prepared = storage.prepare(&mut entity, committed.as_ref(), &table.versions)?;
        prepared.change.response = response;
        prepared.change.taken = taken;

        // Until the store responds, we don't know which version it holds. Unload the entity so that it is reloaded
        // after a failure, and keep the reminders of both versions in the schedule.
        let previous = committed.take();
        let mut broadcasts = InDoubtBroadcasts(broadcasts);
        table.schedule.add(&cell.key, entity.reminders());
        table.changed(cell);
        let saved = storage.save(prepared, sent).await;
        if matches!(saved, Err(CallError::UniqueViolation { .. })) {
            // The store is known to be unchanged, so this is an ordinary rollback.
            broadcasts.0.clear();
            if let Some(previous) = previous {
                table.schedule.set(&cell.key, committed.insert(previous).reminders());
            }
        }
        let is_applied = saved?;
        if !is_applied {
            // The outbox entry was already gone. It could have been deleted by an earlier delivery, or by this very
            // commit if the response was lost and the write was retried. Leave the entity unloaded so that the next
            // call reads whichever version is stored.
            return Ok(false);
        }

        table.schedule.set(&cell.key, entity.reminders());
        // Calls to a deleted key must fail, which they do when they try to load it.
        if entity.exists || !storage.rows.is_deleted(&cell.key) {
            *committed = Some(entity);
        }
        for broadcast in broadcasts.0.drain(..) {
            broadcast(CommitOutcome::Succeeded);
        }
        Ok(true)
    }
}

/// Broadcasts that are waiting on a commit with an unknown outcome. Any that remain on drop are resolved as
/// [`CommitOutcome::Unknown`].
struct InDoubtBroadcasts(Vec<AfterCommit>);

impl Drop for InDoubtBroadcasts {
    fn drop(&mut self) {
        for broadcast in self.0.drain(..) {
            broadcast(CommitOutcome::Unknown);
        }
    }
}
