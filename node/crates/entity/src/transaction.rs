//! Atomic updates to a single entity.
//!
//! **Invariant (INV-15):** a method operates on a copy of its entity, which also buffers the method's outgoing
//! messages. The original is only replaced on commit. Errors, panics and cancellation therefore all roll back in the
//! same way, by dropping the copy.
//!
//! In-memory entities are copied too. Rolling back by reloading would cost a read per rejected request, and make `Err`
//! behave differently for durable entities. Decoding saved JSON would be slower than cloning, and would reset skipped
//! fields.
//!
//! A change that the store may skip, because it consumes an outbox entry or claims a unique value, keeps the lock until
//! it is committed. Otherwise, one caller's conflict would fail the calls behind it. A group of changes is saved by the
//! call that started it, so an uncontended write never changes tasks.

pub(crate) mod method;
pub(crate) mod output_gate;
pub(crate) mod recall;
pub(crate) mod run_to_end;
pub(crate) mod sizes;
pub(crate) mod storage;
pub(crate) mod store_health;
pub(crate) mod turn;

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::context::{
    chain::{AfterCommit, CommitOutcome},
    error::CallError,
    error_marks::is_committed,
};
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_store::{batch::StoredResponse, delivery::DeliveryReport};
use tonic::Status;

use crate::{
    erased::BoxedEntity,
    instance::{EntityRuntime, EntityWriteGuard},
    query::notices::announce_key,
    table::EntityCell,
};
use output_gate::{ChangeGroup, GroupRole};
use recall::IdentifiedCall;
use storage::EntityStorage;

/// Returns `true` if a method that returned `result` should have its changes committed.
#[inline]
pub(crate) fn commits<R>(result: &Result<R, Status>) -> bool {
    let Err(status) = result else { return true };
    is_committed(status) || probes::is_broken(SafetyRule::ErrorRollsBack)
}

/// Records that are committed along with a change, so that a retry of the same call can be detected.
#[derive(Debug, Default)]
pub(crate) struct DedupeRecords {
    /// Response to cache for a call with an idempotency key or a call ID.
    pub(crate) response: Option<StoredResponse>,
    /// The call that `response` belongs to, for which a refusal is stored instead if a unique value is taken.
    pub(crate) call: Option<Box<IdentifiedCall>>,
    /// Outbox entry that triggered the call, which the commit deletes or turns into a reply.
    pub(crate) taken: Option<DeliveryReport>,
}

/// The point at which a commit releases the entity's lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unlock {
    AfterCommit,
    /// The lock is released as soon as the change is queued. The caller must then run to completion, since other calls
    /// may depend on its commit.
    WhenQueued,
}

/// An in-progress update to one entity. The update is rolled back if this is dropped without being committed.
pub(crate) struct EntityTransaction<'a> {
    entities: &'a EntityRuntime,
    cell: &'a EntityCell,
    locked: EntityWriteGuard<'a>,
    /// Working copy of the entity that the method modifies.
    pub(crate) entity: BoxedEntity,
    /// Whether this transaction removes an entity of a deleted prefix. No other one may send calls on its behalf.
    pub(crate) is_purge: bool,
}

impl<'a> EntityTransaction<'a> {
    /// Starts a transaction on an entity that has already been loaded.
    #[inline]
    pub(crate) fn begin(entities: &'a EntityRuntime, cell: &'a EntityCell, locked: EntityWriteGuard<'a>) -> Self {
        let mut entity =
            locked.as_ref().expect("the entity must be loaded before starting a transaction").working_copy();
        entity.preserve_row_fields();
        Self { entities, cell, locked, entity, is_purge: false }
    }

    /// Starts a transaction that overwrites an entity, including its collections. The existing entity does not need to
    /// be loaded, or even readable.
    ///
    /// This method is cancel safe.
    pub(crate) async fn replace(
        entities: &'a EntityRuntime,
        cell: &'a EntityCell,
        mut locked: EntityWriteGuard<'a>,
        mut entity: BoxedEntity,
    ) -> Result<Self, CallError> {
        if let Some(storage) = &entities.storage {
            entity.metadata = match locked.take() {
                Some(mut old) => old.metadata.take(),
                None => storage.load_metadata(&cell.key, entities.max_wait).boxed().await?,
            };
            entity.attach(&storage.model);
            entity.discard_stored_rows();
        }
        entity.is_changed = true;
        Ok(Self { entities, cell, locked, entity, is_purge: false })
    }

    /// Checks that the reminders which this transaction has added call the entity's own module.
    ///
    /// Older ones are exempt, since their service may only be missing from this version. An expiry calls no method.
    #[inline]
    pub(crate) fn check_reminders(&self) -> Result<(), Status> {
        for reminder in self.entity.reminders() {
            let module = self.entities.context.module().module();
            if reminder.is_expiry() || self.entities.context.channel().module_of(&reminder.method) == Some(module) {
                continue;
            }
            let is_old = self.locked.iter().flat_map(|entity| entity.reminders()).any(|old| old.id == reminder.id);
            if !is_old {
                return Err(Status::internal(format!(
                    "invalid reminder `{}`: `{}` is not a method of module `{module}`; to call another module later, \
                     pass the call to `Outbox::send`",
                    reminder.name, reminder.method
                )));
            }
        }
        Ok(())
    }

    /// Commits the transaction and sends its broadcasts.
    ///
    /// # Errors
    ///
    /// If the state cannot be encoded, a unique value is taken or cannot be checked, or the key has been deleted, the
    /// transaction is rolled back. If the store request fails, the outcome is unknown until the entity is next loaded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the outcome is unknown until the entity is next loaded.
    #[inline]
    pub(crate) async fn commit(
        self,
        dedupe_records: DedupeRecords,
        broadcasts: Vec<AfterCommit>,
    ) -> Result<(), CallError> {
        self.try_commit(dedupe_records, broadcasts, Unlock::AfterCommit).await.map(drop)
    }

    /// Commits like [`EntityTransaction::commit`], but returns `false` if the call's outbox entry was already gone.
    #[inline]
    pub(crate) async fn try_commit(
        mut self,
        dedupe_records: DedupeRecords,
        broadcasts: Vec<AfterCommit>,
        unlock: Unlock,
    ) -> Result<bool, CallError> {
        // Even if the method changed nothing, a call from the outbox needs a commit to delete its entry.
        if self.entity.has_effect() || dedupe_records.taken.is_some() {
            self.entity.prepare_commit(|| self.entities.context.clock.now());
            if let Some(storage) = &self.entities.storage {
                return self.save(storage, dedupe_records, broadcasts, unlock).boxed().await;
            }
            let has_reminders = self.locked.iter().chain([&self.entity]).any(|it| !it.reminders().is_empty());
            if has_reminders {
                self.entities.table.schedule.set(&self.cell.key, self.entity.reminders());
            }
            self.entities.table.changed(self.cell);
            *self.locked = Some(self.entity);
            if self.entities.notices.has_any_listeners() {
                announce_key(&self.entities.notices, self.entities.context.module().module(), &self.cell.key);
            }
        } else if let Some(response) = dedupe_records.response {
            // A retry could find a state in which the method does have an effect.
            self.save_only(response).await?;
        } else if broadcasts.is_empty() {
            return self.roll_back().await.map(|()| true);
        } else if let Some(base) = self.entities.last_commit(self.cell) {
            base.wait().boxed().await?;
        }
        // Send the broadcasts while still holding the lock, so that no reader can see the change before they are sent.
        for broadcast in broadcasts {
            broadcast(CommitOutcome::Succeeded);
        }
        Ok(true)
    }

    /// Stores the result of a call without any of its changes.
    ///
    /// Such a call never runs ahead of a commit, and the entity stays locked, so that a duplicate finds the result.
    pub(crate) fn save_only(&self, response: StoredResponse) -> BoxFuture<'_, Result<(), CallError>> {
        let storage = self.entities.storage.as_ref().expect("only calls to durable entities are identified");
        storage.save_response(&self.cell.key, response).boxed()
    }

    /// Discards the working copy, and waits until the state that the transaction has seen is durable.
    ///
    /// This method is cancel safe.
    #[inline]
    pub(crate) async fn roll_back(self) -> Result<(), CallError> {
        let entities = self.entities;
        let base = entities.last_commit(self.cell);
        drop(self);
        match (&entities.storage, base) {
            (Some(storage), Some(base)) => storage.wait_for(base).boxed().await,
            _ => Ok(()),
        }
    }

    async fn save(
        mut self,
        storage: &EntityStorage,
        dedupe_records: DedupeRecords,
        broadcasts: Vec<AfterCommit>,
        unlock: Unlock,
    ) -> Result<bool, CallError> {
        let EntityRuntime { table, context, .. } = self.entities;
        let sent = self.entity.take_sent();
        if self.entity.exists || (!sent.is_empty() && !self.is_purge) {
            storage.check_not_deleted(&self.cell.key).await?;
        }
        let mut prepared = storage.prepare(&mut self.entity, self.locked.as_ref(), &*table.codec);
        if let Ok(encoded) = &mut prepared
            && encoded.change.collections.rows.iter().any(|row| storage.model.is_indexed(row.name))
            && let Err(error) = storage.index_rows(encoded, self.cell.output_gate.last_commit()).boxed().await
        {
            prepared = Err(error);
        }
        if let Ok(encoded) = &prepared
            && encoded.change.is_conditional()
            && !storage.model.are_indexes_settled()
            && let Err(error) = storage.model.check_claims(&encoded.change).boxed().await
        {
            prepared = Err(error);
        }
        let mut prepared = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                // The error describes the state, which may include changes that are still being committed.
                self.roll_back().await?;
                return Err(error);
            }
        };
        let Self { entities, cell, mut locked, entity, .. } = self;
        prepared.change.response = dedupe_records.response;
        prepared.change.taken = dedupe_records.taken;

        // If the store may skip the change, it must neither share a commit with others nor be built upon.
        let is_conditional = prepared.change.is_conditional();
        if (is_conditional || cell.output_gate.is_full())
            && let Some(base) = cell.output_gate.last_commit()
        {
            base.wait().await?;
        }
        let change = ChangeGroup { prepared, sent, broadcasts, reminders: entity.reminders().to_vec() };
        let role = cell.output_gate.push(context.module(), change)?;
        // Until the store responds, we don't know which version it holds, so schedule the reminders of both.
        table.schedule.add(&cell.key, entity.reminders());
        table.changed(cell);
        let previous = locked.take();
        // Calls to a deleted key must fail, which they do when they try to load it.
        if entity.exists || !storage.rows.is_deleted(&cell.key) {
            *locked = Some(entity);
        }
        if unlock == Unlock::WhenQueued && !is_conditional {
            drop((locked, previous));
            return entities.commit_group(storage, cell, role).await;
        }

        let saved = entities.commit_group(storage, cell, role).await;
        if let (Err(CallError::UniqueViolation { .. }), Some(previous)) = (&saved, previous) {
            // The store is known to be unchanged, so this is an ordinary rollback.
            table.schedule.set(&cell.key, locked.insert(previous).reminders());
            cell.output_gate.reset();
        }
        if let Err(CallError::UniqueViolation { index }) = &saved
            && let Some(call) = dedupe_records.call
        {
            let refusal = CallError::UniqueViolation { index: index.clone() }.into_sourced_status();
            storage.save_response(&cell.key, call.record(Err(&refusal))).boxed().await?;
        }
        saved
    }
}

impl EntityRuntime {
    /// Saves a group of changes, or waits for its leader to do so. Returns `false` if the store has skipped the change.
    async fn commit_group(
        &self,
        storage: &EntityStorage,
        cell: &EntityCell,
        role: GroupRole,
    ) -> Result<bool, CallError> {
        let (previous, confirmer) = match role {
            GroupRole::Leader { previous, confirmer } => (previous, confirmer),
            GroupRole::Follower(commit) => return storage.wait_for(commit).await.map(|()| true),
        };
        if let Some(previous) = previous {
            previous.wait().await?;
        }
        let ChangeGroup { prepared, sent, broadcasts, reminders } = cell.output_gate.start_commit();
        let mut broadcasts = InDoubtBroadcasts(broadcasts);
        let saved = storage.save(prepared, sent).await;
        if matches!(saved, Err(CallError::UniqueViolation { .. })) {
            broadcasts.0.clear();
        }
        if !saved? {
            // The outbox entry was already gone. It could have been deleted by an earlier delivery, or by this very
            // commit if the response was lost and the write was retried. Don't confirm the commit, so that the next
            // call reads whichever version is stored.
            return Ok(false);
        }
        // Send the broadcasts before opening the gate, so that no reader can see the change before they are sent.
        for broadcast in broadcasts.0.drain(..) {
            broadcast(CommitOutcome::Succeeded);
        }
        cell.output_gate.finish_commit(reminders, |reminders| self.table.schedule.set(&cell.key, reminders));
        confirmer.confirm();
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
