//! Loads and saves the entities of a durable shard.
//!
//! Cached responses have their own table, at the cost of a read before each call with an ID. If they were stored in the
//! entity's row, a busy key could evict a response before its caller retried.
//!
//! **Invariant:** loads and saves for the same key never overlap, and a move waits for them to finish. If the outcome
//! of a save is unknown, it is resolved by a later batch before the key is loaded again.

use std::{
    fmt::Display,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_call::context::{CallContext, error::CallError, panics::panic_text, pending_commit::PendingCommit};
use outpost_core::{
    BoxError,
    machine::probes::{self, SafetyRule},
};
use outpost_jobs::{call::Call, cancellation, new_job, routes::MethodRoutes, runner::JobRunner};
use outpost_module::{Context, fence::FenceError, state::format::StateFormat, supervision::Problem};
use outpost_proto::shard::Key;
use outpost_store::{
    batch::{CallDigest, EntityChange, Row, SkipReason, StoredResponse},
    engine::StoreError,
    index_stamps::IndexStamp,
    shard_store::ShardStore,
};
use prost::Message as _;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout},
};
use tracing::{Instrument as _, Span, info_span};

use super::{
    sizes::SizeTracker,
    store_health::{StoreHealth, StoreOperation},
};
use crate::{
    delivery::{
        events::{Dispatcher, StagedEntries},
        reminders::reminder::{SavedReminders, earliest_needed},
    },
    erased::{BoxedEntity, StateCodec},
    error::{EntityError, IndexError, StoreRequestError},
    metadata::{EntityMetadata, IndexedValue},
    model::EntityModel,
    query::notices::CommittedChange,
};

/// Delay before trying again to resolve a save with an unknown outcome.
const SETTLE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// An encoded change, along with the entity's metadata before and after it.
#[derive(Debug)]
pub(crate) struct PreparedChange {
    pub(crate) change: EntityChange,
    pub(crate) before: Option<Arc<EntityMetadata>>,
    pub(crate) after: Option<Arc<EntityMetadata>>,
}

/// Limits concurrent loads across all of a module's shards on this node.
#[derive(Debug)]
struct LoadLimiter {
    limit: u16,
    permits: Semaphore,
}

#[derive(Debug)]
pub(crate) struct EntityStorage {
    pub(crate) rows: Arc<ShardStore>,
    pub(crate) model: Arc<EntityModel>,
    /// The state of the module's indexes in this shard.
    pub(crate) stamps: watch::Sender<Vec<IndexStamp>>,
    pub(crate) health: StoreHealth,
    pub(crate) sizes: SizeTracker,
    context: Context,
    /// The outbox dispatcher, or `None` if the module doesn't send events or one-way calls.
    pub(crate) dispatcher: Option<Arc<Dispatcher>>,
    timeout: Duration,
    loads: Arc<LoadLimiter>,
}

impl EntityStorage {
    pub(crate) fn new(
        context: &Context,
        rows: Arc<ShardStore>,
        model: Arc<EntityModel>,
        dispatcher: Option<Arc<Dispatcher>>,
        timeout: Duration,
        max_loads: u16,
    ) -> Self {
        let loads = context
            .shared
            .get_or_insert_with(|| LoadLimiter { limit: max_loads, permits: Semaphore::new(max_loads.into()) });
        let health = StoreHealth::new(context.clone());
        Self {
            rows,
            model,
            stamps: watch::Sender::default(),
            health,
            sizes: SizeTracker::new(context.clone()),
            context: context.clone(),
            dispatcher,
            timeout,
            loads,
        }
    }

    /// Fences off the shard's previous owners. `has_unsaved` is set if it has entities that are not in the store yet.
    pub(crate) async fn activate(&self, has_unsaved: bool) -> Result<(), BoxError> {
        let claim = self.context.fence().to_claim();
        let indexes = self.model.indexes_to_maintain();
        let raised = self.rows.raise(claim, self.context.range(), &indexes, has_unsaved).await;
        let activation = self.resolve_fence_error(raised).await?;
        self.stamps.send_replace(activation.stamps);
        if let Some(dispatcher) = &self.dispatcher {
            dispatcher.activate(activation.numbers);
        }
        Ok(())
    }

    /// Returns `true` if some of the shard's entities may not have the index entries that they should.
    pub(crate) fn is_sweeping(&self) -> bool {
        self.stamps.borrow().iter().any(|stamp| !stamp.is_swept())
    }

    /// Returns an error if the key starts with a deleted prefix (INV-24).
    pub(crate) async fn check_not_deleted(&self, key: &Key) -> Result<(), CallError> {
        if !self.rows.is_deleted(key) {
            return Ok(());
        }
        // Another node may have just released the prefix. A delivery that fails here is dropped, so we have to be sure.
        let refreshed = self.request(|| info_span!("store.load"), self.rows.node.refresh_tombstones()).boxed().await;
        refreshed.map_err(|error| self.load_error(key, StoreOperation::Load, &error))?;
        if self.rows.is_deleted(key) {
            // The key will never be saved again, so an earlier failure must not remain in the status.
            self.health.succeeded(key, StoreOperation::Save);
            return Err(CallError::EntityDeleted);
        }
        Ok(())
    }

    /// Loads an entity, waiting at most `max_wait` for a load permit.
    ///
    /// This method is cancel safe.
    pub(crate) async fn load(
        &self,
        key: &Key,
        codec: &dyn StateCodec,
        max_wait: Duration,
    ) -> Result<BoxedEntity, CallError> {
        self.check_not_deleted(key).await?;
        self.load_even_if_deleted(key, codec, max_wait).await
    }

    /// Loads an entity like [`EntityStorage::load`], regardless of whether its prefix is being deleted.
    pub(crate) async fn load_even_if_deleted(
        &self,
        key: &Key,
        codec: &dyn StateCodec,
        max_wait: Duration,
    ) -> Result<BoxedEntity, CallError> {
        let mut entity = match self.load_row(key, max_wait).await? {
            Some(row) => self.decode(key, &row, codec)?,
            None => codec.empty(key.clone()),
        };
        entity.attach(&self.model);
        self.health.succeeded(key, StoreOperation::Load);
        Ok(entity)
    }

    fn decode(&self, key: &Key, row: &Row, codec: &dyn StateCodec) -> Result<BoxedEntity, CallError> {
        let Row { version, state, reminders } = row;
        let size = state.len() + reminders.len();
        self.sizes.record(key, size);
        // Decoding runs the application's upgrade functions, which may panic.
        let decoded = catch_unwind(AssertUnwindSafe(|| codec.decode(key.clone(), *version, StateFormat::Json, state)));
        let decoded = decoded.unwrap_or_else(|panic| Err(EntityError::Panicked(panic_text(&*panic).to_string())));
        let mut entity = decoded.map_err(|error| self.load_error(key, StoreOperation::Load, &error))?;
        let parts = SavedReminders::decode(&**reminders).and_then(|it| Ok((it, EntityMetadata::decode(&**reminders)?)));
        let (saved, metadata) = parts.map_err(|error| self.load_error(key, StoreOperation::Decode, &error))?;
        entity.restore_reminders(saved.reminders);
        entity.row_size = size as u32;
        entity.metadata = metadata.into_shared();
        Ok(entity)
    }

    /// Loads the metadata of an entity that is about to be overwritten. This succeeds even if its row is unreadable.
    pub(crate) async fn load_metadata(
        &self,
        key: &Key,
        max_wait: Duration,
    ) -> Result<Option<Arc<EntityMetadata>>, CallError> {
        let Some(row) = self.load_row(key, max_wait).await? else { return Ok(None) };
        let unknown = EntityMetadata { is_listed: true, ..EntityMetadata::default() };
        Ok(EntityMetadata::decode(&*row.reminders).unwrap_or(unknown).into_shared())
    }

    pub(crate) async fn load_row(&self, key: &Key, max_wait: Duration) -> Result<Option<Row>, CallError> {
        let _permit = timeout(max_wait, self.loads.permits.acquire()).await.map_err(|_| {
            self.outage_error().unwrap_or_else(|| {
                CallError::EntityLimit(format!(
                    "timed out after {max_wait:?} waiting to load entity {key:?}: the limit of {} concurrent loads has \
                     been reached (`Module::max_loads`)",
                    self.loads.limit
                ))
            })
        })?;
        let row = self.request(|| info_span!("store.load"), self.rows.load(key)).await;
        row.map_err(|error| self.load_error(key, StoreOperation::Load, &error))
    }

    pub(crate) fn routes(&self) -> Arc<MethodRoutes> {
        Arc::clone(&JobRunner::of(&self.context).routes)
    }

    /// Looks up the stored response for a call that has already been applied to the entity.
    ///
    /// This method is cancel safe.
    pub(crate) async fn recall(&self, key: &Key, call: CallDigest) -> Result<Option<StoredResponse>, CallError> {
        let response = self.request(|| info_span!("store.recall"), self.rows.recall(key, call)).await;
        response.map_err(|error| self.load_error(key, StoreOperation::Load, &error))
    }

    /// Returns an error if the store is unreachable, which is then the real reason why a call had to wait.
    pub(crate) fn outage_error(&self) -> Option<CallError> {
        self.rows.node.is_unreachable().then(|| CallError::StoreUnreachable { module: self.context.module().clone() })
    }

    fn record_failure(&self, key: &Key, operation: StoreOperation, error: &dyn Display) {
        // An instance that is being replaced would never get to clear the problem.
        let reset_count = self.rows.node.condition().borrow().reset_count;
        let is_outdated =
            self.rows.reset_count().is_some_and(|own| own != reset_count) || self.context.tasks.replacement().is_some();
        // An outage is reported once for the whole node, rather than for every key that it affects.
        if !is_outdated && !self.rows.node.is_unreachable() {
            self.health.failed(key, operation, error);
        }
    }

    fn load_error(&self, key: &Key, operation: StoreOperation, error: &dyn Display) -> CallError {
        self.record_failure(key, operation, error);
        CallError::LoadFailed { module: self.context.module().clone() }
    }

    pub(crate) fn save_error(&self, key: &Key, error: &dyn Display) -> CallError {
        self.record_failure(key, StoreOperation::Save, error);
        CallError::CommitUnconfirmed { module: self.context.module().clone() }
    }

    /// Encodes an entity for [`EntityStorage::save`], and updates its metadata to match. `previous` is the committed
    /// version of the entity, if it is loaded.
    ///
    /// # Errors
    ///
    /// Returns an error if the state or an indexed value is too large, if the state would not survive a serialization
    /// round trip, or if an index function panics.
    pub(crate) fn prepare(
        &self,
        entity: &mut BoxedEntity,
        previous: Option<&BoxedEntity>,
        codec: &dyn StateCodec,
    ) -> Result<PreparedChange, CallError> {
        let values = self.indexed_values(entity, previous).map_err(|error| self.index_error(entity.key(), &error))?;
        let prepared =
            encode(entity, values, Some(&self.model), codec).map_err(|error| self.unsavable(entity.key(), &error))?;
        self.sizes.admit(&prepared.change).map_err(|error| self.unsavable(entity.key(), &error))?;
        entity.row_size = super::sizes::row_size(&prepared.change) as u32;
        entity.metadata.clone_from(&prepared.after);
        Ok(prepared)
    }

    fn indexed_values(
        &self,
        entity: &BoxedEntity,
        previous: Option<&BoxedEntity>,
    ) -> Result<Vec<IndexedValue>, IndexError> {
        if !entity.exists {
            return Ok(Vec::new());
        }
        let mut values = self.model.values_of(entity.as_any())?;
        // The entity may have shared a value with another one since before the index was added. That must not make
        // unrelated changes fail, so leave it to the sweep to claim the values that this change doesn't introduce.
        let stored = entity.stored_metadata();
        if let Some(previous) = previous
            && previous.exists
            && values.iter().any(|value| value.is_unique && !stored.contains(value))
            && self.is_sweeping()
        {
            let inherited = self.model.values_of(previous.as_any()).unwrap_or_default();
            values.retain(|value| !value.is_unique || stored.contains(value) || !inherited.contains(value));
        }
        Ok(values)
    }

    pub(crate) fn index_error(&self, key: &Key, error: &IndexError) -> CallError {
        match error {
            IndexError::Panicked { .. } => self.unsavable(key, error),
            IndexError::ValueTooLarge { .. } => CallError::InvalidIndexValue(error.to_string()),
            // The entity has outgrown the index, which the caller can do nothing about.
            IndexError::TooManyValues { .. } | IndexError::ValuesTooLarge { .. } => {
                self.sizes.report_rejection(format!("rejected a write to {key:?}: {error}"));
                self.unsavable(key, error)
            }
        }
    }

    pub(crate) fn unsavable(&self, key: &Key, problem: &dyn Display) -> CallError {
        let module = self.context.module().clone();
        tracing::warn!(%module, ?key, "rolled back an entity update that cannot be saved: {problem}");
        CallError::UnserializableState { module, problem: problem.to_string() }
    }

    /// Commits a change together with the outgoing calls in `sent`, and notifies live queries.
    ///
    /// Returns `false` if the store skipped the change because the event that triggered it was already delivered.
    ///
    /// # Errors
    ///
    /// After [`CallError::UniqueViolation`], the store is unchanged. After any other error, the outcome is unknown.
    pub(crate) fn save(
        &self,
        PreparedChange { mut change, before, after }: PreparedChange,
        sent: Vec<Call>,
    ) -> impl Future<Output = Result<bool, CallError>> {
        let sent = new_job::stage(&self.context, &mut change, sent);
        let mut staged = None;
        if let Some(dispatcher) = &self.dispatcher
            && !sent.is_empty()
        {
            change.sent.clone_from(&staged.insert(dispatcher.stage(&change.key, sent)).entries);
        }
        // This function is deliberately not `async`, so that the future stores an `Arc` instead of the entire change.
        let mut change = Arc::new(change);
        async move {
            if !change.cancelled_jobs.is_empty() {
                Box::pin(self.find_senders(Arc::get_mut(&mut change).expect("the change is not shared yet"))).await?;
            }
            let committed = self.commit(&change, staged).await;
            new_job::announce(&self.context, &change);
            let is_applied = committed?;
            let before = before.as_deref().unwrap_or(EntityMetadata::empty());
            let after = after.as_deref().unwrap_or(EntityMetadata::empty());
            // A skipped change may have been applied by an earlier attempt whose response was lost.
            self.model.announce(&CommittedChange { change: &change, before, after, is_applied });
            Ok(is_applied)
        }
    }

    async fn find_senders(&self, change: &mut EntityChange) -> Result<(), CallError> {
        for job in &mut change.cancelled_jobs {
            let found = self.request(|| info_span!("store.job"), cancellation::find_sender(&self.context, job)).await;
            found.map_err(|error| self.load_error(&change.key, StoreOperation::Load, &error))?;
        }
        Ok(())
    }

    /// Commits the result of a call that has not changed its entity.
    pub(crate) async fn save_response(&self, key: &Key, response: StoredResponse) -> Result<(), CallError> {
        self.commit(&Arc::new(EntityChange::only_response(key.clone(), response)), None).await.map(drop)
    }

    async fn commit(
        &self,
        change: &Arc<EntityChange>,
        mut staged: Option<StagedEntries<'_>>,
    ) -> Result<bool, CallError> {
        let key = &change.key;
        let save = pin!(async { self.resolve_fence_error(self.rows.save(Arc::clone(change)).await).await });
        let saved = self.request(|| info_span!("store.save"), save);
        let skipped = match saved.await {
            Ok(skipped) => skipped,
            // This is what a failover on suspicion relies on, and the instance would never get to clear the problem.
            Err(StoreRequestError::Failed(error))
                if matches!(error.downcast_ref(), Some(FenceError::Replaced { .. }))
                    && self.context.tasks.gate().may_be_preempted() =>
            {
                return Err(CallError::CommitUnconfirmed { module: self.context.module().clone() });
            }
            Err(error) => return Err(self.save_error(key, &error)),
        };
        // On an error or cancellation, `is_saved` stays `false`, which makes the dispatcher look for the entries in the
        // store.
        if let Some(staged) = &mut staged {
            staged.is_saved = skipped.is_none();
        }
        self.health.succeeded(key, StoreOperation::Save);
        match skipped {
            Some(SkipReason::Conflict(index)) => Err(CallError::UniqueViolation { index }),
            skipped => Ok(skipped.is_none()),
        }
    }

    /// Tells live queries and followers to read again whenever they may have missed a notice. Never returns.
    pub(crate) async fn announce_resyncs(&self) {
        loop {
            // The previous owner, or a save that timed out, may have committed a change without announcing it.
            while self.rows.settle().await.is_err() {
                sleep(SETTLE_RETRY_DELAY).await;
            }
            self.model.announce_resync(self.context.range());
            self.rows.on_unconfirmed_save.notified().await;
        }
    }

    /// Converts a fencing error into an error that identifies the new owner.
    ///
    /// As a side effect, the fence check reports the conflict and restarts the instance if it is serving.
    async fn resolve_fence_error<R>(&self, result: Result<R, StoreError>) -> Result<R, BoxError> {
        if matches!(result, Err(StoreError::Fenced)) {
            // Box this rarely used future to keep it from inflating every save.
            let token = self.rows.stored_token().boxed().await?;
            self.context.fence().check(token.as_deref())?;
        }
        Ok(result?)
    }

    /// Runs a store request with a timeout, recording a span and the time spent waiting.
    async fn request<R, E: Into<BoxError>>(
        &self,
        span: fn() -> Span,
        request: impl Future<Output = Result<R, E>>,
    ) -> Result<R, StoreRequestError> {
        let limit = self.timeout;
        let response = self.measure(span, timeout(limit, request)).await;
        response
            .map_err(|_| StoreRequestError::Timeout(limit))?
            .map_err(|error| StoreRequestError::Failed(error.into()))
    }

    /// Waits for a commit that another call is in charge of. This method is cancel safe.
    pub(crate) async fn wait_for(&self, commit: PendingCommit) -> Result<(), CallError> {
        if probes::is_broken(SafetyRule::ResponseWaitsForCommit) {
            return Ok(());
        }
        self.measure(|| info_span!("store.save"), commit.wait()).await
    }

    async fn measure<F: Future>(&self, span: fn() -> Span, wait: F) -> F::Output {
        let span = if CallContext::is_recorded() { span() } else { Span::none() };
        let started = Instant::now();
        let output = wait.instrument(span).await;
        let metrics = &self.context.tasks.supervisor().info.observer.metrics;
        metrics.store_us.fetch_add(started.elapsed().as_micros() as u64, Relaxed);
        output
    }

    /// Reports store outages and growth, and restarts the shard if the store is restored or replaced. Never returns.
    pub(crate) async fn watch(&self) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let mut conditions = self.rows.node.condition();
        loop {
            let condition = conditions.borrow_and_update().clone();
            if self.rows.reset_count() != Some(condition.reset_count) {
                self.context.tasks.renew("the store was restored or replaced");
            }
            match &condition.outage {
                Some(error) => {
                    let text = self.rows.node.database.describe_outage(error);
                    supervisor.report_problem(Problem::StoreUnreachable, shard, &text);
                }
                None => supervisor.resolve_problem(Problem::StoreUnreachable, shard),
            }
            match &condition.growth {
                Some(text) => supervisor.report_problem(Problem::StoreGrowth, shard, text),
                None => supervisor.resolve_problem(Problem::StoreGrowth, shard),
            }
            // This can't fail, because `self.rows` keeps the sender alive.
            let _ = conditions.changed().await;
        }
    }
}

/// Encodes an entity as a change that writes its row, or deletes the row if the entity no longer exists.
///
/// `values` are the entity's values in all indexes. Its pending collection rows are moved into the change.
///
/// # Errors
///
/// Returns an error if the state would not survive a serialization round trip.
pub(crate) fn encode(
    entity: &mut BoxedEntity,
    values: Vec<IndexedValue>,
    model: Option<&EntityModel>,
    codec: &dyn StateCodec,
) -> Result<PreparedChange, EntityError> {
    let mut pending = entity.take_rows();
    pending.is_reset |= !entity.exists;
    let old = entity.stored_metadata();
    let has_entry_lists = model.is_some_and(|model| pending.last_positions.keys().any(|name| model.is_indexed(name)));
    let identity = if entity.exists { old.identity } else { None };
    let mut new =
        EntityMetadata { is_listed: entity.exists, values, has_entry_lists, identity, ..EntityMetadata::default() };
    let collections = new.apply_rows(old, pending);
    let reminders = entity.reminders();
    let mut row = None;
    if entity.exists {
        let state = entity.with_unknown(StateFormat::Json, entity.state.encode_checked()?)?;
        let mut reminders = SavedReminders { reminders: reminders.to_vec() }.encode_to_vec();
        new.encode(&mut reminders).expect("a `Vec` grows as needed");
        row = Some(Row { version: codec.version().into(), state, reminders });
    }
    let change = EntityChange {
        reminder_count: reminders.len() as i64,
        due: earliest_needed(reminders),
        index_edits: old.index_edits(&new, entity.key()),
        collections,
        ..EntityChange::new(entity.key().clone(), row)
    };
    let after = if new == *old { entity.metadata.clone() } else { new.into_shared() };
    Ok(PreparedChange { change, before: entity.metadata.clone(), after })
}
