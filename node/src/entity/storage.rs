//! Loads and saves the entities of a durable shard.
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
use outpost_proto::shard::Key;
use prost::Message as _;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};
use tracing::{Instrument as _, Span, info_span};

use super::{
    error::{EntityError, StoreRequestError},
    sizes::SizeTracker,
    store_health::{StoreHealth, StoreOperation},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    BoxError,
    context::{CallContext, error::CallError, panics::panic_text},
    delivery::{
        call::Call,
        events::{Dispatcher, StagedEntries},
        reminders::reminder::{SavedReminders, earliest_needed},
    },
    module::Context,
    state::{format::StateFormat, json},
    store::{
        batch::{CallDigest, EntityChange, Row, StoredResponse},
        engine::StoreError,
        shard_store::ShardStore,
    },
    supervision::Problem,
};

/// Limits concurrent loads across all of a module's shards on this node.
#[derive(Debug)]
struct LoadLimiter {
    limit: u16,
    permits: Semaphore,
}

#[derive(Debug)]
pub(super) struct EntityStorage {
    pub(super) rows: Arc<ShardStore>,
    pub(super) health: StoreHealth,
    pub(super) sizes: SizeTracker,
    context: Context,
    /// The outbox dispatcher, or `None` if the module doesn't send events or one-way calls.
    dispatcher: Option<Arc<Dispatcher>>,
    timeout: Duration,
    loads: Arc<LoadLimiter>,
}

impl EntityStorage {
    pub(super) fn new(
        context: &Context,
        rows: Arc<ShardStore>,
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
            health,
            sizes: SizeTracker::new(context.clone()),
            context: context.clone(),
            dispatcher,
            timeout,
            loads,
        }
    }

    /// Fences off the shard's previous owners.
    pub(super) async fn activate(&self) -> Result<(), BoxError> {
        let claim = self.context.fence().to_claim();
        let raised = self.rows.raise(self.context.recorded_store().as_deref(), claim).await;
        let numbers = self.resolve_fence_error(raised).await?;
        if let Some(dispatcher) = &self.dispatcher {
            dispatcher.activate(numbers);
        }
        Ok(())
    }

    /// Loads an entity, waiting at most `max_wait` for a load permit.
    ///
    /// This method is cancel safe.
    pub(super) async fn load<T: EntityState>(
        &self,
        key: &Key,
        versions: &Versions<T>,
        max_wait: Duration,
    ) -> Result<Entity<T>, CallError> {
        let Some(Row { version, state, reminders }) = self.load_row(key, max_wait).await? else {
            self.health.succeeded(key, StoreOperation::Load);
            return Ok(Entity::empty(key.clone()));
        };
        let size = state.len() + reminders.len();
        self.sizes.record(key, size);
        // Decoding runs the application's upgrade functions, which may panic.
        let decoded = catch_unwind(AssertUnwindSafe(|| versions.read(version, StateFormat::Json, &state)));
        let decoded = decoded.unwrap_or_else(|panic| Err(EntityError::Panicked(panic_text(&*panic).to_string())));
        let decoded = decoded.map_err(|error| self.load_error(key, StoreOperation::Load, &error))?;
        let reminders = SavedReminders::decode(&*reminders);
        let reminders = reminders.map_err(|error| self.load_error(key, StoreOperation::Decode, &error))?.reminders;
        self.health.succeeded(key, StoreOperation::Load);
        Ok(Entity { row_size: size as u32, ..Entity::restored(key.clone(), decoded, reminders) })
    }

    async fn load_row(&self, key: &Key, max_wait: Duration) -> Result<Option<Row>, CallError> {
        let _permit = timeout(max_wait, self.loads.permits.acquire()).await.map_err(|_| {
            self.outage_error().unwrap_or_else(|| {
                CallError::EntityLimit(format!(
                    "timed out after {max_wait:?} waiting to load entity {key:?}: the limit of {} concurrent loads has \
                     been reached (`Entities::max_loads`)",
                    self.loads.limit
                ))
            })
        })?;
        let row = self.request(|| info_span!("store.load"), self.rows.load(key)).await;
        row.map_err(|error| self.load_error(key, StoreOperation::Load, &error))
    }

    /// Looks up the stored response for a call that has already been applied to the entity.
    ///
    /// This method is cancel safe.
    pub(super) async fn recall(&self, key: &Key, call: CallDigest) -> Result<Option<StoredResponse>, CallError> {
        let response = self.request(|| info_span!("store.recall"), self.rows.recall(key, call)).await;
        response.map_err(|error| self.load_error(key, StoreOperation::Load, &error))
    }

    /// Returns an error if the store is unreachable, which is then the real reason why a call had to wait.
    pub(super) fn outage_error(&self) -> Option<CallError> {
        self.rows.node.is_unreachable().then(|| CallError::StoreUnreachable { module: self.context.module().clone() })
    }

    fn record_failure(&self, key: &Key, operation: StoreOperation, error: &dyn Display) {
        // An instance that is being replaced would never get to clear the problem.
        let era = self.rows.node.condition().borrow().era;
        let is_outdated = self.rows.era().is_some_and(|own| own != era) || self.context.tasks.replacement().is_some();
        // An outage is reported once for the whole node, rather than for every key that it affects.
        if !is_outdated && !self.rows.node.is_unreachable() {
            self.health.failed(key, operation, error);
        }
    }

    fn load_error(&self, key: &Key, operation: StoreOperation, error: &dyn Display) -> CallError {
        self.record_failure(key, operation, error);
        CallError::LoadFailed { module: self.context.module().clone() }
    }

    /// Encodes an entity for [`EntityStorage::save`].
    ///
    /// # Errors
    ///
    /// Returns an error if the state is too large or would not survive a serialization round trip.
    pub(super) fn change<T: EntityState>(
        &self,
        entity: &mut Entity<T>,
        versions: &Versions<T>,
    ) -> Result<EntityChange, CallError> {
        match encode(entity, versions).and_then(|change| self.sizes.admit(&change).map(|()| change)) {
            Ok(change) => {
                entity.row_size = super::sizes::row_size(&change) as u32;
                Ok(change)
            }
            Err(problem) => {
                let module = self.context.module().clone();
                tracing::warn!(%module, key = ?entity.key(), "rolled back an entity update that cannot be saved: {problem}");
                Err(CallError::UnserializableState { module, problem: problem.to_string() })
            }
        }
    }

    /// Commits `change` together with the outgoing calls in `sent`.
    ///
    /// Returns `false` if the store skipped the change because the event that triggered it was already delivered.
    pub(super) fn save(
        &self,
        mut change: EntityChange,
        sent: Vec<Call>,
    ) -> impl Future<Output = Result<bool, CallError>> {
        let mut staged = None;
        if let Some(dispatcher) = &self.dispatcher
            && !sent.is_empty()
        {
            change.sent.clone_from(&staged.insert(dispatcher.stage(&change.key, sent)).entries);
        }
        // This function is deliberately not `async`, so that the future stores an `Arc` instead of the entire change.
        self.commit(Arc::new(change), staged)
    }

    async fn commit(
        &self,
        change: Arc<EntityChange>,
        mut staged: Option<StagedEntries<'_>>,
    ) -> Result<bool, CallError> {
        let key = change.key.clone();
        let save = pin!(async { self.resolve_fence_error(self.rows.save(change).await).await });
        let saved = self.request(|| info_span!("store.save"), save);
        let is_applied = saved.await.map_err(|error| {
            self.record_failure(&key, StoreOperation::Save, &error);
            CallError::CommitUnconfirmed { module: self.context.module().clone() }
        })?;
        // On an error or cancellation, `is_saved` stays `false`, which makes the dispatcher look for the entries in the
        // store.
        if let Some(staged) = &mut staged {
            staged.is_saved = is_applied;
        }
        self.health.succeeded(&key, StoreOperation::Save);
        Ok(is_applied)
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
        let span = if CallContext::is_recorded() { span() } else { Span::none() };
        let started = Instant::now();
        let response = timeout(limit, request).instrument(span).await;
        let metrics = &self.context.tasks.supervisor().info.observer.metrics;
        metrics.store_us.fetch_add(started.elapsed().as_micros() as u64, Relaxed);
        response
            .map_err(|_| StoreRequestError::Timeout(limit))?
            .map_err(|error| StoreRequestError::Failed(error.into()))
    }

    /// Reports store outages and growth, and restarts the shard if the store is restored or replaced. Never returns.
    pub(super) async fn watch(&self) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let mut conditions = self.rows.node.condition();
        loop {
            let condition = conditions.borrow_and_update().clone();
            if self.rows.era() != Some(condition.era) {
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
/// # Errors
///
/// Returns an error if the state would not survive a serialization round trip.
pub(super) fn encode<T: EntityState>(entity: &Entity<T>, versions: &Versions<T>) -> Result<EntityChange, EntityError> {
    let reminders = entity.reminders();
    let mut row = None;
    if entity.exists {
        let state = entity.with_unknown(StateFormat::Json, json::encode_checked(&entity.state)?)?;
        let reminders = SavedReminders { reminders: reminders.to_vec() }.encode_to_vec();
        row = Some(Row { version: versions.current().into(), state, reminders });
    }
    let due = earliest_needed(reminders);
    let reminder_count = reminders.len() as i64;
    Ok(EntityChange {
        key: entity.key().clone(),
        row,
        reminder_count,
        due,
        response: None,
        sent: Vec::new(),
        taken: None,
    })
}
