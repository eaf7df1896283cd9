//! Loads and saves the entities of a durable shard, in the node's store.
//!
//! **Invariant:** the loads and saves of one key never overlap, and a move waits for them. A save that may still reach the
//! database is settled by a later batch before the next load.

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
    error::{EntityError, RequestError},
    sizes::Sizes,
    store_health::{Access, StoreHealth},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    BoxError,
    context::{CallContext, error::CallError, panics::panic_text},
    delivery::{
        call::Call,
        events::{Dispatcher, StagedEntries},
        reminders::reminder::{SavedReminders, wanted_from},
    },
    module::Context,
    state::{format::Format, json},
    store::{
        batch::{CallDigest, Change, Row, StoredResponse},
        engine::StoreError,
        shard_store::ShardStore,
    },
    supervision::Problem,
};

/// The loads that all shards of a module may run at a time on this node.
#[derive(Debug)]
struct Loads {
    limit: u16,
    permits: Semaphore,
}

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) rows: Arc<ShardStore>,
    pub(super) health: StoreHealth,
    pub(super) sizes: Sizes,
    context: Context,
    /// `None` if the module sends nothing.
    dispatcher: Option<Arc<Dispatcher>>,
    timeout: Duration,
    loads: Arc<Loads>,
}

impl Storage {
    pub(super) fn new(
        context: &Context,
        rows: Arc<ShardStore>,
        dispatcher: Option<Arc<Dispatcher>>,
        timeout: Duration,
        max_loads: u16,
    ) -> Self {
        let loads =
            context.shared.get_or_insert_with(|| Loads { limit: max_loads, permits: Semaphore::new(max_loads.into()) });
        let health = StoreHealth::new(context.clone());
        Self { rows, health, sizes: Sizes::new(context.clone()), context: context.clone(), dispatcher, timeout, loads }
    }

    /// Fences off the shard's earlier owners, and finds the calls that they have left.
    pub(super) async fn activate(&self) -> Result<(), BoxError> {
        let fence = self.context.fence();
        let statements = fence.raise(self.rows.node.database.dialect());
        let raised = self.rows.raise(self.context.recorded_store().as_deref(), statements, fence.token()).await;
        self.explain(raised).await?;
        if let Some(dispatcher) = &self.dispatcher {
            dispatcher.activate().await?;
        }
        Ok(())
    }

    /// Loads an entity. Waits for its turn for `max_wait` at most. Cancel safe.
    pub(super) async fn load<T: EntityState>(
        &self,
        key: &Key,
        versions: &Versions<T>,
        max_wait: Duration,
    ) -> Result<Entity<T>, CallError> {
        let Some(Row { version, state, reminders }) = self.load_row(key, max_wait).await? else {
            self.health.worked(key, Access::Load);
            return Ok(Entity::empty(key.clone()));
        };
        let size = state.len() + reminders.len();
        self.sizes.record(key, size);
        // An upgrade is the module's own code.
        let decoded = catch_unwind(AssertUnwindSafe(|| versions.read(version, Format::Json, &state)));
        let decoded = decoded.unwrap_or_else(|panic| Err(EntityError::Panicked(panic_text(&*panic).to_string())));
        let decoded = decoded.map_err(|error| self.not_loaded(key, Access::Load, &error))?;
        let reminders = SavedReminders::decode(&*reminders);
        let reminders = reminders.map_err(|error| self.not_loaded(key, Access::Decode, &error))?.reminders;
        self.health.worked(key, Access::Load);
        Ok(Entity { row_size: size as u32, ..Entity::restored(key.clone(), decoded, reminders) })
    }

    async fn load_row(&self, key: &Key, max_wait: Duration) -> Result<Option<Row>, CallError> {
        let _permit = timeout(max_wait, self.loads.permits.acquire()).await.map_err(|_| {
            CallError::EntityLimit(format!(
                "entity {key:?} has waited {max_wait:?} for its store; {} loads may run at once (`Entities::max_loads`)",
                self.loads.limit
            ))
        })?;
        let row = self.request(|| info_span!("store.load"), self.rows.load(key)).await;
        row.map_err(|error| self.not_loaded(key, Access::Load, &error))
    }

    /// Returns the response of a `DEDUPE` call, if the call has changed the entity before. Cancel safe.
    pub(super) async fn recall(&self, key: &Key, call: CallDigest) -> Result<Option<StoredResponse>, CallError> {
        let response = self.request(|| info_span!("store.recall"), self.rows.recall(key, call)).await;
        response.map_err(|error| self.not_loaded(key, Access::Load, &error))
    }

    fn not_loaded(&self, key: &Key, access: Access, error: &dyn Display) -> CallError {
        self.health.failed(key, access, error);
        CallError::LoadFailed { module: self.context.module().clone() }
    }

    /// Encodes an entity for [`Storage::save`].
    ///
    /// # Errors
    /// The state would not be read back as it is, or is too large.
    pub(super) fn change<T: EntityState>(
        &self,
        entity: &mut Entity<T>,
        versions: &Versions<T>,
    ) -> Result<Change, CallError> {
        match encode(entity, versions).and_then(|change| self.sizes.admit(&change).map(|()| change)) {
            Ok(change) => {
                entity.row_size = super::sizes::row_size(&change) as u32;
                Ok(change)
            }
            Err(problem) => {
                let module = self.context.module().clone();
                tracing::warn!(%module, key = ?entity.key(), "a change was rolled back: {problem}");
                Err(CallError::UnserializableState { module, problem: problem.to_string() })
            }
        }
    }

    /// Commits a change with the calls that it has `sent`. Returns `false` if the store has left it out, since the event that
    /// caused it has been delivered before.
    pub(super) fn save(&self, mut change: Change, sent: Vec<Call>) -> impl Future<Output = Result<bool, CallError>> {
        let mut staged = None;
        if let Some(dispatcher) = &self.dispatcher
            && !sent.is_empty()
        {
            change.sent.clone_from(&staged.insert(dispatcher.stage(&change.key, sent)).entries);
        }
        // This function is not `async`, so that its future holds a pointer and not the whole change.
        self.commit(Arc::new(change), staged)
    }

    async fn commit(&self, change: Arc<Change>, mut staged: Option<StagedEntries<'_>>) -> Result<bool, CallError> {
        let key = change.key.clone();
        let save = pin!(async { self.explain(self.rows.save(change).await).await });
        let saved = self.request(|| info_span!("store.save"), save);
        let is_applied = saved.await.map_err(|error| {
            self.health.failed(&key, Access::Save, &error);
            CallError::CommitUnconfirmed { module: self.context.module().clone() }
        })?;
        if let Some(staged) = &mut staged {
            staged.is_saved = is_applied;
        }
        self.health.worked(&key, Access::Save);
        Ok(is_applied)
    }

    /// Names the owner that has fenced this one off. The check also reports it, and restarts an instance that serves.
    async fn explain<R>(&self, result: Result<R, StoreError>) -> Result<R, BoxError> {
        if matches!(result, Err(StoreError::Fenced)) {
            // The future is boxed, so that a save does not carry its size.
            let token = self.rows.stored_token().boxed().await?;
            self.context.fence().check(token.as_deref())?;
        }
        Ok(result?)
    }

    /// Waits for the store's response, and counts the time.
    async fn request<R, E: Into<BoxError>>(
        &self,
        span: fn() -> Span,
        request: impl Future<Output = Result<R, E>>,
    ) -> Result<R, RequestError> {
        let limit = self.timeout;
        let span = if CallContext::is_recorded() { span() } else { Span::none() };
        let began = Instant::now();
        let response = timeout(limit, request).instrument(span).await;
        let metrics = &self.context.tasks.supervisor().facts.observer.metrics;
        metrics.store_us.fetch_add(began.elapsed().as_micros() as u64, Relaxed);
        response.map_err(|_| RequestError::Timeout(limit))?.map_err(|error| RequestError::Failed(error.into()))
    }

    /// Reports an outage of the store, and restarts the shard if the store has gone back in time. Never returns.
    pub(super) async fn watch(&self) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let mut conditions = self.rows.node.condition();
        loop {
            let condition = conditions.borrow_and_update().clone();
            if self.rows.era() != Some(condition.era) {
                self.context.tasks.renew("its store was restored or replaced");
            }
            match &condition.outage {
                Some(error) => {
                    let place = &self.rows.node.database.place;
                    let text = format!("the store at {place} is unreachable: {error}; check the database");
                    supervisor.problem_begins(Problem::StoreAway, shard, &text);
                }
                None => supervisor.problem_ends(Problem::StoreAway, shard),
            }
            // `rows` keeps the channel open.
            let _ = conditions.changed().await;
        }
    }
}

/// Returns the change that writes an entity, or deletes it.
///
/// # Errors
/// The state would not be read back as it is.
pub(super) fn encode<T: EntityState>(entity: &Entity<T>, versions: &Versions<T>) -> Result<Change, EntityError> {
    let reminders = entity.reminders();
    let mut row = None;
    if entity.exists {
        let state = entity.with_unknown(Format::Json, json::encode_checked(&entity.state)?)?;
        let reminders = SavedReminders { reminders: reminders.to_vec() }.encode_to_vec();
        row = Some(Row { version: versions.current().into(), state, reminders });
    }
    let due = wanted_from(reminders);
    let reminder_count = reminders.len() as i64;
    Ok(Change { key: entity.key().clone(), row, reminder_count, due, response: None, sent: Vec::new(), taken: None })
}
