//! Gives a call its turn at an entity. Generated code takes these steps for each method:
//!
//! ```text
//!               visit ─▶ read ─────────────▶ run
//! run_to_end ─▶ visit ─▶ write ─▶ recall ─▶ run ─▶ end
//! ```
//!
//! The common case waits for nothing. All other cases are boxed, so that it does not carry them.

use std::{
    future::poll_fn,
    num::NonZeroU64,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_proto::{
    cluster::v1::entity_chain,
    keys::metadata::CALL_ID,
    shard::{AsKey, Key},
};
use parking_lot::Mutex;
use prost::Message;
use tokio::{sync::RwLockReadGuard, time::timeout};
use tonic::{Response, Status, metadata::MetadataMap};

use super::{
    entities::KeyedService,
    live::{LiveEntities, Locked},
    run_to_end::outlive_caller,
    table::Cell,
    transaction::{Receipts, Transaction, commits},
    value::{Entity, EntityState},
};
use crate::{
    call::shard::key_field,
    context::{
        CallContext,
        caller::BaggageId,
        chain::{AfterCommit, Commit, Frame},
        error::CallError,
        headers::{ENTRY, TAKEN},
    },
    delivery::reminders::reminder::firing_of,
    machine::probes::{self, Rule},
    store::{
        batch::{CallDigest, StoredResponse},
        entry::EntryId,
    },
    supervision::Incident,
};

/// The largest response of a `DEDUPE` call that the store keeps, in bytes. A larger one leaves only its id.
const MAX_RESPONSE: usize = 256 << 10;
/// The most calls that are at one entity at a time.
const MAX_WAITING: usize = 4096;

/// The names in a service of entities.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "generated code makes it, in a constant")]
pub struct EntityService {
    /// The full name of the service.
    pub name: &'static str,
    /// The name of each method, and the path of its key.
    pub methods: &'static [(&'static str, &'static str)],
}

/// A call at an entity. The entity stays in memory while this exists.
pub struct Visit<'a, T> {
    entities: &'a LiveEntities<T>,
    cell: Arc<Cell<T>>,
    service: &'static EntityService,
    method: u16,
    baggage: Option<BaggageId>,
    /// Whether the call may change the entity.
    is_turn: AtomicBool,
    /// The messages that its method has sent.
    broadcasts: OnceLock<Box<Mutex<Vec<AfterCommit>>>>,
}

impl<T> std::fmt::Debug for Visit<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Visit").field("key", &self.cell.key).finish_non_exhaustive()
    }
}

impl<S, T: EntityState> KeyedService<S, T> {
    /// Finds the entity of a key.
    #[doc(hidden)]
    #[inline]
    pub async fn visit(
        &self,
        service: &'static EntityService,
        method: u16,
        key: Option<&impl AsKey>,
    ) -> Result<Visit<'_, T>, Status> {
        let entities = &self.0.entities;
        let (_, field) = service.methods[usize::from(method)];
        let key = key.ok_or_else(|| key_field::fault(field, "is missing").into_inside_status())?;
        let baggage = CallContext::current().baggage;
        let found = key.with_bytes(|key| {
            key_field::check(field, key)?;
            if let Some(baggage) = baggage {
                reject_cycle(baggage, service.name, key)?;
            }
            Ok(entities.try_open_cell(key))
        });
        let cell = match found.map_err(CallError::into_inside_status)? {
            Some(cell) => cell,
            None => entities.open_cell(Key::new(key)).boxed().await.map_err(CallError::into_inside_status)?,
        };
        Ok(Visit {
            entities,
            cell,
            service,
            method,
            baggage,
            is_turn: AtomicBool::new(false),
            broadcasts: OnceLock::new(),
        })
    }
}

/// Refuses a call that is inside its entity already. It would wait for itself.
fn reject_cycle(baggage: BaggageId, service: &str, key: &[u8]) -> Result<(), CallError> {
    let chain = baggage.entities();
    let Some(start) = chain.iter().position(|entity| entity.service == service && entity.key == key) else {
        return Ok(());
    };
    Err(CallError::EntityDeadlock(describe(chain[start..].iter().chain([&chain[start]]))))
}

fn describe<'a>(chain: impl Iterator<Item = &'a entity_chain::Entity>) -> String {
    chain.map(|entity| format!("{} {:?}", entity.service, Key::new(&entity.key))).collect::<Vec<_>>().join(" -> ")
}

/// Returns the entities that a call has come through, after `prefix`. Returns nothing if there are none.
fn describe_origin(prefix: &str, baggage: Option<BaggageId>) -> String {
    match baggage.map(BaggageId::entities) {
        Some(chain) if !chain.is_empty() => format!("{prefix} {}", describe(chain.iter())),
        _ => String::new(),
    }
}

impl<T: EntityState> Visit<'_, T> {
    /// Waits for the entity's writer, and loads the entity if need be. Cancel safe.
    #[inline]
    pub async fn read(&self) -> Result<RwLockReadGuard<'_, Entity<T>>, Status> {
        let entity = match self.cell.entity.try_read().ok().filter(|entity| entity.is_some()) {
            Some(entity) => entity,
            None => self.wait_to_read().await.map_err(CallError::into_inside_status)?,
        };
        self.holds();
        Ok(RwLockReadGuard::map(entity, |entity| entity.as_ref().expect("the entity is loaded")))
    }

    /// Waits for all other calls of the entity, loads it if need be, and starts a transaction. Cancel safe.
    #[inline]
    pub async fn write(&self, metadata: &MetadataMap) -> Result<Turn<'_, T>, Status> {
        let locked = match self.cell.entity.try_write().ok().filter(|entity| entity.is_some()) {
            Some(locked) => locked,
            None => self.wait_to_write().await.map_err(CallError::into_inside_status)?,
        };
        self.holds();
        self.entities.check_store().map_err(CallError::into_inside_status)?;
        self.is_turn.store(true, Relaxed);
        let transaction = Transaction::begin(self.entities, &self.cell, locked);
        let mut turn = Turn { visit: self, transaction, origin: None, running: Running(None) };
        if !metadata.is_empty() {
            turn.identify(metadata).map_err(CallError::into_inside_status)?;
        }
        // A delivery that times out is cancelled, and retried. If it ran on, it would hold the entity against its own retry.
        if turn.origin.is_none() {
            outlive_caller();
        }
        Ok(turn)
    }

    /// Runs a method, so that its own calls know the entity.
    #[inline]
    pub fn run<F: Future>(&self, mut method: Pin<&mut F>) -> impl Future<Output = F::Output> {
        let mut frame = Frame::new(self.service.name, self.cell.key.clone());
        poll_fn(move |cx| {
            let polled = Frame::enter(&mut frame, || method.as_mut().poll(cx));
            if let Some(frame) = frame.as_mut().filter(|frame| !frame.after_commit.is_empty()) {
                self.hold(&mut frame.after_commit);
            }
            polled
        })
    }

    /// Keeps broadcasts for the commit. A call that only reads has none to wait for.
    #[cold]
    fn hold(&self, broadcasts: &mut Vec<AfterCommit>) {
        if self.is_turn.load(Relaxed) {
            self.broadcasts.get_or_init(Box::default).lock().append(broadcasts);
            return;
        }
        for broadcast in broadcasts.drain(..) {
            broadcast(Commit::Succeeded);
        }
    }

    #[inline]
    fn holds(&self) {
        self.cell.method.store(self.method, Relaxed);
        self.cell.baggage.store(self.baggage.map_or(0, |id| id.0.get()), Relaxed);
    }

    fn wait_to_read(&self) -> BoxFuture<'_, Result<RwLockReadGuard<'_, Option<Entity<T>>>, CallError>> {
        Box::pin(async move {
            let entity = self.wait(self.cell.entity.read()).await?;
            if entity.is_some() {
                return Ok(entity);
            }
            drop(entity);
            Ok(self.wait_to_write().await?.downgrade())
        })
    }

    fn wait_to_write(&self) -> BoxFuture<'_, Result<Locked<'_, T>, CallError>> {
        Box::pin(async move {
            let mut entity = self.wait(self.cell.entity.write()).await?;
            self.holds();
            self.entities.load(&self.cell, &mut entity).await?;
            Ok(entity)
        })
    }

    /// Waits for a lock, within bounds. So two calls that each hold what the other needs come to an end.
    async fn wait<G>(&self, lock: impl Future<Output = G>) -> Result<G, CallError> {
        if Arc::strong_count(&self.cell) > MAX_WAITING {
            return Err(CallError::EntityLimit(self.busy(&format!("{MAX_WAITING} calls are waiting"))));
        }
        let wait = self.entities.max_wait;
        timeout(wait, lock).await.map_err(|_| {
            let text = self.busy(&format!("this call has waited for {wait:?} (`Entities::max_wait`)"));
            self.entities.context.tasks.supervisor().report(Incident::EntityBusy, "", &text);
            CallError::EntityBusy(text)
        })
    }

    fn method_name(&self) -> &'static str {
        self.service.methods[usize::from(self.method)].0
    }

    /// Returns the entry of an outbox that makes this call. A method may have passed on the metadata of its own call.
    fn entry(&self, metadata: &MetadataMap) -> Option<EntryId> {
        let entry = EntryId::decode(metadata.get_bin(ENTRY)?.to_bytes().ok()?).ok()?;
        (entry.method.strip_prefix('/')?.split_once('/')? == (self.service.name, self.method_name())).then_some(entry)
    }

    fn busy(&self, why: &str) -> String {
        let EntityService { name, methods } = self.service;
        let Cell { key, method, baggage, .. } = &*self.cell;
        let holder = methods.get(usize::from(method.load(Relaxed))).map_or("a method", |(name, _)| name);
        let origin = describe_origin(" from", NonZeroU64::new(baggage.load(Relaxed)).map(BaggageId));
        let own = describe_origin("; it comes from", self.baggage);
        format!("{name} {key:?} is busy: a call of {holder}{origin} holds it, and {why}{own}")
    }
}

/// The turn of the one call that may change an entity. Dropping it rolls the call back.
pub struct Turn<'a, T: EntityState> {
    visit: &'a Visit<'a, T>,
    transaction: Transaction<'a, T>,
    origin: Option<Box<Origin>>,
    running: Running<'a, T>,
}

impl<T: EntityState> std::fmt::Debug for Turn<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Turn").field("visit", self.visit).finish_non_exhaustive()
    }
}

/// The identity of a call that must have its effect only once.
enum Origin {
    /// A reminder of the entity, with the id of its firing.
    Reminder(String),
    /// An event or a one-way call.
    Outbox(EntryId),
    /// A call of a `DEDUPE` method, whose response the store keeps.
    Dedupe(CallDigest),
}

impl<T: EntityState> Turn<'_, T> {
    /// Returns the entity, for the method.
    #[inline]
    pub fn entity(&mut self) -> &mut Entity<T> {
        self.running.0 = Some(self.visit);
        &mut self.transaction.entity
    }

    /// Finds out whether a delivery makes this call.
    fn identify(&mut self, metadata: &MetadataMap) -> Result<(), CallError> {
        let Visit { entities, cell, .. } = self.visit;
        let entity = &mut self.transaction.entity;
        let id = metadata.get(CALL_ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
        if let Some(firing) = firing_of(id) {
            // Only the schedule knows the id of the attempt. So nobody else can end a reminder.
            let is_pending = entity.reminders().iter().any(|reminder| reminder.firing() == firing);
            if !is_pending || !entities.table.schedule.expects(&cell.key, id) {
                return Err(CallError::StaleReminder);
            }
            entity.set_idempotency_key(firing.to_owned());
            self.origin = Some(Box::new(Origin::Reminder(firing.to_owned())));
        } else if let Some(entry) = self.visit.entry(metadata) {
            entity.set_idempotency_key(entry.idempotency_key());
            self.origin = Some(Box::new(Origin::Outbox(entry)));
        }
        Ok(())
    }

    /// Returns the response of a `DEDUPE` call that has changed the entity before. If there is none, the commit keeps this
    /// call's response.
    ///
    /// # Errors
    /// The call has run, and its response was not kept. Or the store fails.
    pub async fn recall<R: Message + Default>(&mut self, metadata: &MetadataMap) -> Result<Option<R>, Status> {
        let Visit { entities, cell, baggage, .. } = self.visit;
        // A delivery has its own protection against duplicates.
        if self.origin.is_some() {
            return Ok(None);
        }
        let Some(storage) = &entities.storage else { return Ok(None) };
        let Some(id) = metadata.get(CALL_ID) else { return Ok(None) };
        let client = baggage.and_then(BaggageId::client).map(|client| client.key()).unwrap_or_default();
        let call = digest(self.visit.method_name(), id.as_encoded_bytes(), &client);
        let Some(stored) = storage.recall(&cell.key, call).boxed().await.map_err(CallError::into_inside_status)? else {
            self.origin = Some(Box::new(Origin::Dedupe(call)));
            return Ok(None);
        };
        match stored.response.as_deref().map(R::decode) {
            Some(Ok(response)) => Ok(Some(response)),
            _ => {
                Err(CallError::EntityResponseNotCached { module: entities.context.module().clone() }
                    .into_inside_status())
            }
        }
    }

    /// Commits or rolls back, by the result of the method, and returns the call's response.
    #[inline]
    pub async fn end<R: Message>(self, result: Result<R, Status>) -> Result<Response<R>, Status> {
        let Self { visit, mut transaction, origin, mut running } = self;
        running.0 = None;
        if !commits(&result) {
            return result.map(Response::new);
        }
        if origin.is_some() {
            outlive_caller();
        }
        let mut receipts = Receipts::default();
        match origin.map(|origin| *origin) {
            None => {}
            Some(Origin::Reminder(firing)) => {
                let now = visit.entities.context.clock.now();
                transaction.entity.reminders_mut().retain_mut(|it| it.firing() != firing || it.end_firing(now));
                transaction.entity.is_changed = true;
            }
            Some(Origin::Outbox(entry)) => {
                let deletes_entry = visit.entities.storage.is_some() && !probes::is_broken(Rule::ReceiverTakesTheEntry);
                receipts.taken = deletes_entry.then_some(entry);
            }
            Some(Origin::Dedupe(call)) => {
                let response = result.as_ref().ok().filter(|response| response.encoded_len() <= MAX_RESPONSE);
                receipts.response = Some(StoredResponse { call, response: response.map(Message::encode_to_vec) });
            }
        }
        let nonce = receipts.taken.as_ref().map(|entry| entry.nonce);
        let broadcasts = visit.broadcasts.get().map(|held| std::mem::take(&mut *held.lock())).unwrap_or_default();
        transaction.commit(receipts, broadcasts).await.map_err(CallError::into_inside_status)?;

        let mut result = result.map(Response::new);
        if let Some(nonce) = nonce {
            // The sender need not delete an entry that is gone.
            let metadata = result.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut);
            metadata.insert(TAKEN, nonce.into());
        }
        result
    }
}

fn digest(method: &str, call_id: &[u8], client: &str) -> CallDigest {
    let mut hasher = blake3::Hasher::new();
    // Neither a method nor an id has a space.
    hasher.update(method.as_bytes()).update(b" ").update(call_id).update(b" ").update(client.as_bytes());
    let mut digest = CallDigest::default();
    hasher.finalize_xof().fill(&mut digest);
    digest
}

/// Reports a method that has started, and is dropped before it has returned.
struct Running<'a, T: EntityState>(Option<&'a Visit<'a, T>>);

impl<T: EntityState> Drop for Running<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if let Some(visit) = self.0 {
            let how = if std::thread::panicking() { "has panicked" } else { "was cut off" };
            let module = visit.entities.context.module();
            tracing::warn!(%module, "a call of {} {how} in entity {:?}, and is rolled back", visit.method_name(), visit.cell.key);
        }
    }
}
