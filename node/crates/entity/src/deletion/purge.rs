//! Removes a shard's share of a deleted key prefix.
//!
//! ```text
//! tombstone: loads and saves fail ─▶ delete the entities ─▶ discard their pending calls ─▶ confirm the range
//! the shard that confirms the last range also removes cached responses and collection rows, and marks it as done
//! ```
//!
//! A deleted prefix stays blocked instead of being compared with the time at which a call was sent. An old event can
//! cause a new call, which no timestamp would catch.
//!
//! **Invariant (INV-24):** a shard only confirms its range while it rejects all calls to the prefix, and after every
//! call that was already running has finished. Later owners learn about the tombstone before they serve.

use std::time::Duration;

use futures_util::{FutureExt as _, future::join_all};
use indexmap::IndexSet;
use outpost_core::BoxError;
use outpost_jobs::runner::JobRunner;
use outpost_module::supervision::{Problem, Supervisor};
use outpost_proto::{
    id::ModuleName,
    shard::{HashRange, Key},
};
use outpost_store::{
    index_stamps::KEY_INDEX,
    tombstones::{Deletion, DeletionMode, covered_hashes},
};
use tokio::time::{Instant, sleep};

use crate::{
    instance::EntityRuntime,
    transaction::{DedupeRecords, EntityTransaction, storage::EntityStorage},
};

/// Number of entities that a shard deletes concurrently.
const PAGE: usize = 32;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a deletion has to keep failing before it is reported.
const REPORT_DELAY: Duration = Duration::from_secs(10);
const MISSING_HOOK: &str = "its entities are waiting for an `on_delete` hook that this version doesn't have; deploy a \
                            version with the hook, or with an empty one to skip it";

/// Shows in `outpost status` that a shard's deletions keep failing.
struct FailureReport<'a> {
    supervisor: &'a Supervisor,
    shard: &'a ModuleName,
    failing_since: Option<Instant>,
}

impl FailureReport<'_> {
    /// Records the failure of a step that began at `started_at`.
    fn add(&mut self, started_at: Instant, prefix: &[u8], error: &BoxError) {
        if self.failing_since.get_or_insert(started_at).elapsed() >= REPORT_DELAY {
            let text = format!("failed to delete prefix {:?}: {error}", Key::new(prefix));
            self.supervisor.report_problem(Problem::Deletion, self.shard, &text);
        }
    }

    fn clear(&mut self) {
        self.failing_since = None;
        self.supervisor.resolve_problem(Problem::Deletion, self.shard);
    }
}

impl EntityRuntime {
    /// Carries out the module's pending deletions in this shard. Never returns.
    pub(crate) async fn purge_loop(&self, storage: &EntityStorage) {
        let shard = self.context.module();
        let mut report = FailureReport { supervisor: self.context.tasks.supervisor(), shard, failing_since: None };
        let mut tombstones = storage.rows.node.tombstones().subscribe();
        let mut confirmed = IndexSet::new();
        loop {
            // A confirmation may have been lost if the store's revision has changed.
            let revision = storage.rows.node.revision();
            let pending = tombstones.borrow_and_update().pending(shard.module());
            confirmed.retain(|(id, at)| *at == revision && pending.iter().any(|deletion| deletion.id == *id));
            let mut has_failed = false;
            for deletion in &pending {
                if confirmed.contains(&(deletion.id, revision)) {
                    continue;
                }
                match self.purge(storage, deletion, &mut report).boxed().await {
                    Ok(()) => drop(confirmed.insert((deletion.id, revision))),
                    Err(error) => {
                        report.add(Instant::now(), &deletion.prefix, &error);
                        has_failed = true;
                    }
                }
            }
            if has_failed {
                sleep(RETRY_DELAY).await;
            } else {
                report.clear();
                // This can't fail, because `storage` keeps the sender alive.
                let _ = tombstones.changed().await;
            }
        }
    }

    async fn purge(
        &self,
        storage: &EntityStorage,
        deletion: &Deletion,
        report: &mut FailureReport<'_>,
    ) -> Result<(), BoxError> {
        let node = &storage.rows.node;
        let range = self.context.range();
        let mut stamps = storage.stamps.subscribe();
        stamps.wait_for(|stamps| stamps.iter().any(|stamp| stamp.name == KEY_INDEX && stamp.is_complete)).await?;
        let _turn = storage.model.purges.acquire().await;

        if covered_hashes(&node.database.deleted_ranges(deletion).await?, range) < range.size() {
            // The ranges are also empty once a deletion has finished. Its prefix may then have been released, and we
            // would discard the calls of new entities.
            node.refresh_tombstones().await?;
            let Some(mut mode) = node.tombstones().borrow().mode(deletion) else { return Ok(()) };
            let has_hook = storage.model.has_delete_hook();
            if !has_hook && node.tombstones().borrow().needs_hook(deletion) {
                return Err(MISSING_HOOK.into());
            }
            if mode != DeletionMode::RunHooks && has_hook {
                // The request came from a version without the hook, which would discard its calls after a rollback.
                node.update_deletions(vec![node.database.require_hooks(deletion, mode)]).await?;
                mode = DeletionMode::RunHooks;
            }
            self.delete_entities(storage, &deletion.prefix, report).await?;
            if mode == DeletionMode::DiscardCalls {
                self.discard_calls(storage, deletion).await?;
            }
            storage.rows.confirm_deletion(deletion, range).await?;
        }
        if covered_hashes(&node.database.deleted_ranges(deletion).await?, HashRange::ALL) == HashRange::ALL.size() {
            node.database.discard_responses(deletion, self.context.clock.now()).await?;
            while node.database.remove_detached_rows(&deletion.module).await? {}
            node.update_deletions(vec![node.database.finish_deletion(deletion)]).await?;
        }
        Ok(())
    }

    /// Discards the undelivered calls that the deleted entities of this shard have sent.
    async fn discard_calls(&self, storage: &EntityStorage, deletion: &Deletion) -> Result<(), BoxError> {
        let node = &storage.rows.node;
        let keys = node.tombstones().borrow().newly_deleted_keys(deletion);
        let discarded = node.database.discard_sent(&deletion.module, &keys, self.context.range()).await;
        // Even a failed statement may have deleted some entries.
        if discarded != Ok(0)
            && let Some(dispatcher) = &storage.dispatcher
        {
            dispatcher.rescan();
        }
        let mut count = discarded?;
        let jobs = JobRunner::of(&self.context);
        for keys in &keys {
            let deleted = node.delete_sent_jobs(&deletion.module, keys).await;
            if deleted != Ok(0) {
                jobs.announce_cancellation();
            }
            count += deleted?;
        }
        if count > 0 {
            let prefix = Key::new(&deletion.prefix);
            tracing::warn!(module = %self.context.module(), ?prefix, count, "discarded undelivered calls of a deleted prefix");
        }
        Ok(())
    }

    async fn delete_entities(
        &self,
        storage: &EntityStorage,
        prefix: &[u8],
        report: &mut FailureReport<'_>,
    ) -> Result<(), BoxError> {
        // Start with the entities in memory. Taking their locks waits for the calls that are still running, whose
        // entities might not be in the store yet.
        let mut keys: Vec<Key> = self.table.cells().iter().map(|cell| cell.key.clone()).collect();
        keys.retain(|key| key.as_bytes().starts_with(prefix));
        // An entity whose hook fails must not keep the others from being deleted.
        let mut result = Ok(());
        for chunk in keys.chunks(PAGE) {
            self.check_store()?;
            let deleted = self.delete_all(storage, prefix, chunk, report).await;
            result = result.and(deleted);
        }
        storage.rows.settle().await?;
        let database = &storage.rows.node.database;
        let range = self.context.range();
        let mut after = None;
        loop {
            let keys = database.keys_with_prefix(&storage.model.module, range, prefix, after.as_ref(), PAGE).await?;
            let Some(last) = keys.last() else { return result };
            after = Some(last.clone());
            let deleted = self.delete_all(storage, prefix, &keys, report).await;
            result = result.and(deleted);
        }
    }

    async fn delete_all(
        &self,
        storage: &EntityStorage,
        prefix: &[u8],
        keys: &[Key],
        report: &mut FailureReport<'_>,
    ) -> Result<(), BoxError> {
        let started_at = Instant::now();
        let mut deletes = Vec::with_capacity(keys.len());
        for key in keys {
            deletes.push(self.delete_one(storage, key).boxed());
        }
        let deleted = join_all(deletes).await;
        // No method ran, so the application's own watchers have not been notified.
        if deleted.iter().any(Result::is_ok) {
            storage.model.hub().invalidate(prefix);
        }
        let result: Result<(), BoxError> = deleted.into_iter().collect();
        // If hooks hang, the rest of the attempt can take hours, so don't wait for its end to report this.
        result.inspect_err(|error| report.add(started_at, prefix, error))
    }

    async fn delete_one(&self, storage: &EntityStorage, key: &Key) -> Result<(), BoxError> {
        let cell = self.open_cell(key.clone()).await?;
        let mut locked = self.lock(&cell).await?;
        // The prefix may have been released while this shard was working from an outdated copy.
        if !storage.rows.is_deleted(key) {
            return Ok(());
        }
        let mut deleted = self.table.codec.empty(key.clone());
        if storage.model.has_delete_hook() {
            // Unload the entity first, so that calls cannot read it if a hook fails.
            *locked = None;
            deleted.send(self.run_delete_hooks(storage, key).await?);
        }
        let mut transaction = EntityTransaction::replace(self, &cell, locked, deleted).await?;
        transaction.is_purge = true;
        Ok(transaction.commit(DedupeRecords::default(), Vec::new()).await?)
    }
}
