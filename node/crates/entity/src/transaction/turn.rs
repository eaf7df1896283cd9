//! The steps of a method call to an entity.
//!
//! [`method`](crate::transaction::method) performs them in the following order for read-only and mutating methods, respectively:
//!
//! ```text
//!               visit ─▶ read ─────────────▶ run
//! run_to_end ─▶ visit ─▶ write ─▶ recall ─▶ run ─▶ end
//! ```
//!
//! In the common case, a call completes without waiting. The slow paths are boxed to keep the call's future small.
//!
//! A delivery's timeout cancels its method. A method called by a client runs to completion instead, because there is no
//! guarantee that it will be retried.

use std::{
    future::poll_fn,
    num::NonZeroU64,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::{
    context::{
        CallContext,
        caller::BaggageId,
        chain::{AfterCommit, CommitOutcome, EntityFrame},
        error::CallError,
        headers::{CALL_ID, DELIVERY_ENDED, DELIVERY_ID, DELIVERY_REPLIED},
        idempotency::IDEMPOTENCY_KEY,
        stored_result::{StoredResult, is_final},
        wire::Encode,
    },
    routing::shard::key_field,
};
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_jobs::delivery::outcome::{Outcome, check_response_size};
use outpost_module::{service::metadata::delivery_id, supervision::Incident};
use outpost_proto::{
    cluster::v1::entity_chain,
    shard::{AsKey, Key},
};
use outpost_store::{
    delivery::{DeliveryId, DeliveryReport, DeliveryUpdate},
    entry::REPLY_LANE,
};
use parking_lot::Mutex;
use tokio::{sync::RwLockReadGuard, time::timeout};
use tonic::{Status, metadata::MetadataMap};

use super::{
    DedupeRecords, EntityTransaction, Unlock, commits, method::EntityService, recall::IdentifiedCall,
    run_to_end::outlive_caller,
};
use crate::{
    delivery::reminders::reminder::parse_firing_id,
    erased::BoxedEntity,
    instance::{EntityRuntime, EntityWriteGuard},
    table::EntityCell,
};

/// Maximum number of calls that can be running or waiting on one entity.
const MAX_WAITING: usize = 4096;

/// An in-progress call to an entity. The entity cannot be evicted while this value is alive.
pub(crate) struct EntityCall<'a> {
    entities: &'a EntityRuntime,
    cell: Arc<EntityCell>,
    service: &'static EntityService,
    method: u16,
    baggage: Option<BaggageId>,
    /// Whether the call has write access to the entity.
    is_write: AtomicBool,
    /// Broadcasts sent by the method, which are held back until the commit.
    broadcasts: OnceLock<Box<Mutex<Vec<AfterCommit>>>>,
}

impl EntityRuntime {
    /// Looks up the entity for `key` and starts a call to it.
    #[inline]
    pub(crate) async fn visit(
        &self,
        service: &'static EntityService,
        method: u16,
        key: Option<&impl AsKey>,
    ) -> Result<EntityCall<'_>, Status> {
        let (_, field) = service.methods[usize::from(method)];
        let key = key.ok_or_else(|| key_field::fault(field, "is missing").into_sourced_status())?;
        let baggage = CallContext::current().baggage;
        let found = key.with_bytes(|key| {
            key_field::check(field, key)?;
            if let Some(baggage) = baggage {
                reject_cycle(baggage, service.name, key)?;
            }
            Ok(self.try_open_cell(key))
        });
        let cell = match found.map_err(CallError::into_sourced_status)? {
            Some(cell) => cell,
            None => self.open_cell(Key::new(key)).boxed().await.map_err(CallError::into_sourced_status)?,
        };
        Ok(EntityCall {
            entities: self,
            cell,
            service,
            method,
            baggage,
            is_write: AtomicBool::new(false),
            broadcasts: OnceLock::new(),
        })
    }
}

/// Returns an error if the entity is already part of the current call chain, since the call would deadlock.
fn reject_cycle(baggage: BaggageId, service: &str, key: &[u8]) -> Result<(), CallError> {
    let chain = baggage.entities();
    let Some(start) = chain.iter().position(|entity| entity.service == service && entity.key == key) else {
        return Ok(());
    };
    Err(CallError::EntityDeadlock(describe(chain[start..].iter().chain([&chain[start]]))))
}

/// Returns `true` if a call can start before the entity's earlier changes have been committed.
///
/// Deliveries and calls with an ID cannot, because an earlier attempt of the same call may be among those changes.
fn can_run_ahead(metadata: &MetadataMap) -> bool {
    let headers = metadata.as_ref();
    !headers.contains_key(IDEMPOTENCY_KEY) && !headers.contains_key(CALL_ID) && !headers.contains_key(DELIVERY_ID)
}

fn describe<'a>(chain: impl Iterator<Item = &'a entity_chain::Entity>) -> String {
    chain.map(|entity| format!("{} {:?}", entity.service, Key::new(&entity.key))).collect::<Vec<_>>().join(" -> ")
}

/// Formats the chain of entities that led to a call, preceded by `prefix`. Returns an empty string if the chain is
/// empty.
fn describe_origin(prefix: &str, baggage: Option<BaggageId>) -> String {
    match baggage.map(BaggageId::entities) {
        Some(chain) if !chain.is_empty() => format!("{prefix} {}", describe(chain.iter())),
        _ => String::new(),
    }
}

impl EntityCall<'_> {
    /// Acquires shared access to the entity, loading it if necessary.
    ///
    /// This method is cancel safe.
    #[inline]
    pub(crate) async fn read(&self) -> Result<RwLockReadGuard<'_, BoxedEntity>, Status> {
        let entity = match self.cell.entity.try_read().ok().filter(|entity| self.can_read(entity)) {
            Some(entity) => entity,
            None => self.wait_to_read().await.map_err(CallError::into_sourced_status)?,
        };
        self.record_lock_holder();
        Ok(RwLockReadGuard::map(entity, |entity| entity.as_ref().expect("the entity was loaded above")))
    }

    /// Acquires exclusive access to the entity, loading it if necessary, and starts a transaction.
    ///
    /// This method is cancel safe.
    #[inline]
    pub(crate) async fn write(&self, metadata: &MetadataMap) -> Result<EntityTurn<'_>, Status> {
        let locked = match self.cell.entity.try_write().ok().filter(|entity| self.can_read(entity)) {
            Some(locked) => locked,
            None => self.wait_to_write(can_run_ahead(metadata)).await.map_err(CallError::into_sourced_status)?,
        };
        self.record_lock_holder();
        self.entities.check_store().map_err(CallError::into_sourced_status)?;
        self.is_write.store(true, Relaxed);
        let transaction = EntityTransaction::begin(self.entities, &self.cell, locked);
        let mut turn = EntityTurn { visit: self, transaction, origin: None, running: InterruptGuard(None) };
        if !metadata.is_empty() {
            turn.identify(metadata).map_err(CallError::into_sourced_status)?;
        }
        // Deliveries must stay cancellable. If one kept running after its timeout, it would hold the lock and block its
        // own retry.
        if turn.origin.is_none() {
            outlive_caller();
        }
        Ok(turn)
    }

    /// Runs `method` with this entity added to the call chain, so that nested calls can detect cycles.
    #[inline]
    pub(crate) fn run<R>(&self, mut method: Pin<&mut (dyn Future<Output = R> + Send)>) -> impl Future<Output = R> {
        let mut frame =
            EntityFrame::new(self.service.name, self.cell.key.clone(), self.entities.last_commit(&self.cell));
        poll_fn(move |cx| {
            let polled = EntityFrame::enter(&mut frame, || method.as_mut().poll(cx));
            if let Some(frame) = &mut frame
                && !frame.after_commit.is_empty()
            {
                self.defer_broadcasts(&mut frame.after_commit);
            }
            polled
        })
    }

    /// Defers broadcasts until the commit, or sends them immediately if the call is read-only.
    #[cold]
    fn defer_broadcasts(&self, broadcasts: &mut Vec<AfterCommit>) {
        if self.is_write.load(Relaxed) {
            self.broadcasts.get_or_init(Box::default).lock().append(broadcasts);
            return;
        }
        for broadcast in broadcasts.drain(..) {
            broadcast(CommitOutcome::Succeeded);
        }
    }

    #[inline]
    fn record_lock_holder(&self) {
        self.cell.method.store(self.method, Relaxed);
        self.cell.baggage.store(self.baggage.map_or(0, |id| id.0.get()), Relaxed);
    }

    /// Returns `true` if the locked entity is loaded and durable.
    #[inline]
    fn can_read(&self, entity: &Option<BoxedEntity>) -> bool {
        entity.is_some() && self.entities.is_committed(&self.cell)
    }

    fn wait_to_read(&self) -> BoxFuture<'_, Result<RwLockReadGuard<'_, Option<BoxedEntity>>, CallError>> {
        let lock = async {
            let mut entity = self.cell.entity.read().await;
            // Wait without the lock at first. Readers then come back together, and only hold up the writers once.
            if let Some(commit) = self.entities.last_commit(&self.cell) {
                drop(entity);
                let _ = commit.wait().await;
                entity = self.cell.entity.read().await;
            }
            if let Some(commit) = self.entities.last_commit(&self.cell) {
                let _ = commit.wait().await;
            }
            entity
        };
        Box::pin(async move {
            let entity = self.wait(lock).await?;
            if self.can_read(&entity) {
                return Ok(entity);
            }
            // Loading the entity requires the write lock, and so does discarding it after a failed commit.
            drop(entity);
            Ok(self.wait_to_write(false).await?.downgrade())
        })
    }

    /// Locks and loads the entity. If `runs_ahead` is set, it may contain changes that are still being committed.
    fn wait_to_write(&self, runs_ahead: bool) -> BoxFuture<'_, Result<EntityWriteGuard<'_>, CallError>> {
        let lock = async move {
            let mut entity = self.cell.entity.write().await;
            if !runs_ahead || entity.is_none() || self.cell.output_gate.has_failed() {
                self.cell.wait_for_commits(&mut entity).await;
            }
            entity
        };
        Box::pin(async move {
            let mut entity = self.wait(lock).await?;
            self.record_lock_holder();
            self.entities.load(&self.cell, &mut entity).await?;
            Ok(entity)
        })
    }

    /// Waits for `lock`, subject to the queue limit and `max_wait`.
    ///
    /// The timeout breaks deadlocks between calls that each hold an entity that the other needs.
    async fn wait<G>(&self, lock: impl Future<Output = G>) -> Result<G, CallError> {
        // Every running or waiting call holds a reference to the cell, so the reference count doubles as the queue
        // length.
        if Arc::strong_count(&self.cell) > MAX_WAITING {
            return Err(CallError::EntityLimit(
                self.busy_message(&format!("the limit of {MAX_WAITING} waiting calls has been reached")),
            ));
        }
        let wait = self.entities.max_wait;
        timeout(wait, lock).await.map_err(|_| {
            if let Some(outage) = self.entities.outage_error() {
                return outage;
            }
            let text = self.busy_message(&format!("timed out after {wait:?} (`Module::max_wait`)"));
            self.entities.context.tasks.supervisor().report(Incident::EntityBusy, "", &text);
            CallError::EntityBusy(text)
        })
    }

    fn method_name(&self) -> &'static str {
        self.service.methods[usize::from(self.method)].0
    }

    /// Returns the ID of the outbox entry that this call is delivering, if any.
    ///
    /// Entries addressed to other methods are ignored, since an upstream method may have forwarded its own request
    /// metadata.
    fn entry(&self, metadata: &MetadataMap) -> Option<DeliveryId> {
        let entry = delivery_id(metadata)?;
        (entry.method.strip_prefix('/')?.split_once('/')? == (self.service.name, self.method_name())).then_some(entry)
    }

    fn busy_message(&self, reason: &str) -> String {
        let EntityService { name, methods, .. } = self.service;
        let EntityCell { key, method, baggage, .. } = &*self.cell;
        let holder = methods.get(usize::from(method.load(Relaxed))).map_or("a method", |(name, _)| name);
        let origin = describe_origin(" from", NonZeroU64::new(baggage.load(Relaxed)).map(BaggageId));
        let waiter_origin = describe_origin("; the waiting call came from", self.baggage);
        format!("entity {name} {key:?} is busy with a call to {holder}{origin}: {reason}{waiter_origin}")
    }
}

/// Exclusive access to an entity for the duration of a mutating call. Dropping this value rolls back the call's
/// changes.
pub(crate) struct EntityTurn<'a> {
    visit: &'a EntityCall<'a>,
    transaction: EntityTransaction<'a>,
    origin: Option<Box<IdempotentCall>>,
    running: InterruptGuard<'a>,
}

/// Identifies a call that must take effect at most once.
enum IdempotentCall {
    /// A reminder, identified by its firing ID.
    Reminder(String),
    /// An event, a one-way call or a job, identified by its row in the store.
    Outbox(DeliveryId),
    /// A call with an idempotency key or a call ID, whose result is cached in the store.
    Identified(IdentifiedCall),
}

impl EntityTurn<'_> {
    /// Returns the working copy of the entity to pass to the method.
    #[inline]
    pub(crate) fn entity(&mut self) -> &mut BoxedEntity {
        // The method is about to run, so arm the guard that logs an interruption.
        self.running.0 = Some(self.visit);
        &mut self.transaction.entity
    }

    /// Determines from the request metadata whether this call is a reminder or an outbox delivery.
    fn identify(&mut self, metadata: &MetadataMap) -> Result<(), CallError> {
        let EntityCall { entities, cell, .. } = self.visit;
        let entity = &mut self.transaction.entity;
        let id = metadata.as_ref().get(CALL_ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
        if let Some(firing) = parse_firing_id(id) {
            // The attempt's call ID is known only to the schedule, so other callers cannot complete a reminder by
            // forging it.
            let is_pending = entity.reminders().iter().any(|reminder| reminder.firing() == firing);
            if !is_pending || !entities.table.schedule.expects(&cell.key, id) {
                return Err(CallError::StaleReminder);
            }
            entity.set_idempotency_key(firing.to_owned());
            self.origin = Some(Box::new(IdempotentCall::Reminder(firing.to_owned())));
        } else if let Some(entry) = self.visit.entry(metadata) {
            // The calls of Outpost 0.2 have no identity.
            let is_identified = entry.receiver == REPLY_LANE && entry.sender_identity.is_some();
            if is_identified && entry.sender_identity != entity.stored_metadata().identity {
                let module = entities.context.module();
                tracing::warn!(%module, method = entry.method, key = ?cell.key, "dropped a reply to a deleted entity");
                return Err(CallError::SenderDeleted);
            }
            entity.set_idempotency_key(entry.idempotency_key());
            self.origin = Some(Box::new(IdempotentCall::Outbox(entry)));
        }
        Ok(())
    }

    /// Returns `true` if the call has an ID that must be looked up with [`recall`](Self::recall).
    #[inline]
    pub(super) fn needs_recall(&self, metadata: &MetadataMap) -> bool {
        let headers = metadata.as_ref();
        // Deliveries are deduplicated by their own mechanism.
        self.visit.entities.storage.is_some()
            && self.origin.is_none()
            && (headers.contains_key(IDEMPOTENCY_KEY) || headers.contains_key(CALL_ID))
    }

    /// Returns the encoded response if this call has already been applied to the entity.
    ///
    /// Otherwise, this returns `None` and arranges for the response to be cached when the call commits. The entity
    /// stays locked in between, so concurrent duplicates cannot both run.
    ///
    /// # Errors
    ///
    /// Returns the error that an earlier attempt was refused with. Also returns an error if the idempotency key is invalid
    /// or was used for a different request, if the call was already applied but its response was not cached, or if the
    /// store lookup fails.
    pub(crate) fn recall(
        &mut self,
        metadata: &MetadataMap,
        request: &dyn Encode,
    ) -> BoxFuture<'_, Result<Option<Bytes>, Status>> {
        let visit = self.visit;
        let routes = visit.entities.storage.as_ref().expect("only a durable entity recalls a call").routes();
        let call = IdentifiedCall::new(visit.service, visit.method_name(), &routes, visit.baggage, metadata, request);
        Box::pin(async move {
            let Some(call) = call? else { return Ok(None) };
            let stored = self.look_up(call).await.map_err(CallError::into_sourced_status)?;
            stored.map(StoredResult::into_result).transpose()
        })
    }

    async fn look_up(&mut self, call: IdentifiedCall) -> Result<Option<StoredResult>, CallError> {
        let EntityCall { entities, cell, .. } = self.visit;
        let Some(storage) = &entities.storage else { return Ok(None) };
        let Some(stored) = storage.recall(&cell.key, call.digest).await? else {
            self.origin = Some(Box::new(IdempotentCall::Identified(call)));
            return Ok(None);
        };
        match stored.response.and_then(StoredResult::from_bytes) {
            Some(result) => call.fingerprint.check_retry_of(&result.fingerprint()).map(|()| Some(result)),
            None => Err(self.response_not_cached()),
        }
    }

    /// Returns the error for a call that has already been applied, but whose response is not available.
    pub(super) fn response_not_cached(&self) -> CallError {
        CallError::EntityResponseNotCached { module: self.visit.entities.context.module().clone() }
    }

    /// Commits or rolls back the transaction depending on the method's result. Returns the metadata for the response, or
    /// the error to respond with.
    #[inline]
    pub(crate) async fn end(self, result: Result<&dyn Encode, Status>) -> Result<MetadataMap, Status> {
        let Self { visit, mut transaction, origin, mut running } = self;
        // The method has returned, so it can no longer be interrupted.
        running.0 = None;
        let result = transaction.check_reminders().and(result);
        if !commits(&result) {
            if let Some(IdempotentCall::Identified(call)) = origin.as_deref()
                && let Err(status) = &result
                && is_final(status)
            {
                let saved = transaction.save_only(call.record(Err(status))).await;
                saved.map_err(CallError::into_sourced_status)?;
            }
            // An error can reveal the state just as well as a response can.
            transaction.roll_back().await.map_err(CallError::into_sourced_status)?;
            return result.map(|_| MetadataMap::new());
        }
        // From here on, even a delivery must not be cancelled, because the commit is about to start.
        if origin.is_some() {
            outlive_caller();
        }
        let mut dedupe_records = DedupeRecords::default();
        match origin.map(|origin| *origin) {
            None => {}
            Some(IdempotentCall::Reminder(firing)) => {
                let now = visit.entities.context.clock.now();
                transaction.entity.reminders_mut().retain_mut(|it| it.firing() != firing || it.end_firing(now));
                transaction.entity.is_changed = true;
            }
            Some(IdempotentCall::Outbox(entry)) => {
                let ends_call =
                    visit.entities.storage.is_some() && !probes::is_broken(SafetyRule::ReceiverDeletesEntry);
                if ends_call {
                    dedupe_records.taken = Some(end_of_call(entry, &result)?);
                }
            }
            Some(IdempotentCall::Identified(call)) => {
                dedupe_records.response = Some(call.record(result.as_deref()));
                dedupe_records.call = Some(Box::new(call));
            }
        }
        let taken = dedupe_records.taken.as_ref().map(|report| (report.id.nonce, report.id.has_reply()));
        let broadcasts = visit.broadcasts.get().map(|held| std::mem::take(&mut *held.lock())).unwrap_or_default();
        let committed = transaction.try_commit(dedupe_records, broadcasts, Unlock::WhenQueued).await;
        let is_applied = committed.map_err(CallError::into_sourced_status)?;

        let mut result = result.map(|_| MetadataMap::new());
        if let Some((nonce, has_reply)) = taken {
            // Tell the sender that we already deleted the entry, which saves it a write.
            let metadata = match &mut result {
                Ok(metadata) => metadata,
                Err(status) => status.metadata_mut(),
            };
            metadata.insert(DELIVERY_ENDED, nonce.into());
            // Otherwise, the stored reply has the outcome of another attempt, and the sender has to read it.
            if has_reply && is_applied {
                metadata.insert(DELIVERY_REPLIED, nonce.into());
            }
        }
        result
    }
}

/// Returns the update that ends a call from the outbox, when its change is committed with the given result.
fn end_of_call(id: DeliveryId, result: &Result<&dyn Encode, Status>) -> Result<DeliveryReport, Status> {
    if !id.has_reply() {
        return Ok(DeliveryReport { id, update: DeliveryUpdate::End });
    }
    let outcome = match result {
        Ok(response) => {
            let encoded = response.to_wire()?;
            check_response_size(encoded.len())?;
            Outcome::Done(encoded.into())
        }
        Err(status) => Outcome::Failed(status.clone()),
    };
    Ok(DeliveryReport { update: DeliveryUpdate::Reply(outcome.to_wire(&id.method)), id })
}

/// Drop guard that logs a warning if a method is interrupted before it returns.
struct InterruptGuard<'a>(Option<&'a EntityCall<'a>>);

impl Drop for InterruptGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(visit) = self.0 {
            let cause = if std::thread::panicking() { "panicked" } else { "was cancelled" };
            let module = visit.entities.context.module();
            tracing::warn!(%module, method = visit.method_name(), key = ?visit.cell.key, "entity method {cause}; its changes were rolled back");
        }
    }
}
