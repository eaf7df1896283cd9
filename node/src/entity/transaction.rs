//! Changes one entity as a whole, or not at all.
//!
//! **Invariant (INV-15):** a method works on a copy of its entity, which also collects what the method sends. Only a commit
//! replaces the entity. So an error, a panic and a cut all roll back in the same way: the copy is dropped.

use futures_util::FutureExt as _;
use tonic::Status;

use super::{
    live::{LiveEntities, Locked},
    storage::Storage,
    table::Cell,
    value::{Entity, EntityState},
};
use crate::{
    context::{
        chain::{AfterCommit, Commit},
        error::CallError,
        error_marks::is_committed,
    },
    machine::probes::{self, Rule},
    store::{
        batch::{Change, StoredResponse},
        entry::EntryId,
    },
};

/// Returns whether a method's result commits.
#[inline]
pub(super) fn commits<R>(result: &Result<R, Status>) -> bool {
    let Err(status) = result else { return true };
    is_committed(status) || probes::is_broken(Rule::ErrorRollsBack)
}

/// The records by which the store recognizes a call that has had its effect. They are committed with the change.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    /// The response of a `DEDUPE` call.
    pub(super) response: Option<StoredResponse>,
    /// The outbox entry that has made the call. The commit deletes it.
    pub(super) taken: Option<EntryId>,
}

/// A change of one entity. Dropping it rolls the change back.
pub(super) struct Transaction<'a, T> {
    entities: &'a LiveEntities<T>,
    cell: &'a Cell<T>,
    committed: Locked<'a, T>,
    /// The copy that the method changes.
    pub(super) entity: Entity<T>,
}

impl<'a, T: EntityState> Transaction<'a, T> {
    /// Starts a change of an entity that is loaded.
    #[inline]
    pub(super) fn begin(entities: &'a LiveEntities<T>, cell: &'a Cell<T>, committed: Locked<'a, T>) -> Self {
        let entity = committed.as_ref().expect("the entity is loaded").working_copy();
        Self { entities, cell, committed, entity }
    }

    /// Starts a change that replaces an entity, even one that can't be loaded.
    pub(super) fn replace(
        entities: &'a LiveEntities<T>,
        cell: &'a Cell<T>,
        committed: Locked<'a, T>,
        mut entity: Entity<T>,
    ) -> Self {
        entity.is_changed = true;
        Self { entities, cell, committed, entity }
    }

    /// Commits the change, and sends its broadcasts.
    ///
    /// # Errors
    /// The state can't be saved, and the change is rolled back. Or the store has failed, and the next load shows whether it has
    /// the change. The same holds if the future is dropped.
    #[inline]
    pub(super) async fn commit(mut self, receipts: Receipts, broadcasts: Vec<AfterCommit>) -> Result<(), CallError> {
        if self.entity.has_effect() || receipts.taken.is_some() {
            self.entity.prepare_commit(|| self.entities.context.clock.now());
            if let Some(storage) = &self.entities.storage {
                return self.save(storage, receipts, broadcasts).boxed().await;
            }
            let has_reminders = self.committed.iter().chain([&self.entity]).any(|it| !it.reminders().is_empty());
            if has_reminders {
                self.entities.table.schedule.set(&self.cell.key, self.entity.reminders());
            }
            self.entities.table.changed(self.cell);
            *self.committed = Some(self.entity);
        }
        // The lock is still held. So whoever reads the change next finds its messages sent.
        for broadcast in broadcasts {
            broadcast(Commit::Succeeded);
        }
        Ok(())
    }

    async fn save(self, storage: &Storage, receipts: Receipts, broadcasts: Vec<AfterCommit>) -> Result<(), CallError> {
        let Self { entities: LiveEntities { table, .. }, cell, mut committed, mut entity } = self;
        let Receipts { response, taken } = receipts;
        let sent = entity.take_sent();
        let change = Change { response, taken, ..storage.change(&mut entity, &table.versions)? };

        // Until the store responds, it may have either version, and either version's reminders.
        *committed = None;
        let mut broadcasts = InDoubt(broadcasts);
        table.schedule.add(&cell.key, entity.reminders());
        table.changed(cell);
        let is_applied = storage.save(change, sent).await?;
        if !is_applied {
            // The event's entry was gone. An earlier delivery may have deleted it, but so may this very change, if the store's
            // response was lost and the write was retried. So only the next load can tell which version the store has.
            return Ok(());
        }

        table.schedule.set(&cell.key, entity.reminders());
        *committed = Some(entity);
        for broadcast in broadcasts.0.drain(..) {
            broadcast(Commit::Succeeded);
        }
        Ok(())
    }
}

/// The broadcasts of a change that the store may or may not have.
struct InDoubt(Vec<AfterCommit>);

impl Drop for InDoubt {
    fn drop(&mut self) {
        for broadcast in self.0.drain(..) {
            broadcast(Commit::Unknown);
        }
    }
}
