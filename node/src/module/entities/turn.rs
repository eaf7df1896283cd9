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
use tokio::{
    sync::{RwLockReadGuard, RwLockWriteGuard},
    time::timeout,
};
use tonic::{Response, Status, metadata::MetadataMap};
use tracing::info_span;

use super::{
    Entities, Entity, EntityState, KeyedService,
    answers::{self, Answers, MAX_IN_ENTITY, MAX_IN_NODE_STORE},
    node_rows::NodeRows,
    reminder::firing_of,
    run_to_end::turn_begins,
    store::Backing,
    store_health::Access,
    table::Cell,
};
use crate::{
    call::shard::key_field,
    context::{
        CallContext,
        caller::BaggageId,
        chain::{AfterTurn, Frame},
        error::CallError,
        headers::{ENTRY, TAKEN},
    },
    machine::probes::{self, Rule},
    store::{
        batch::{Answer, CallDigest},
        entry::EntryId,
    },
    supervision::Incident,
};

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
    entities: &'a Arc<Entities<T>>,
    cell: Arc<Cell<T>>,
    service: &'static EntityService,
    method: u16,
    baggage: Option<BaggageId>,
    /// Whether the call may change the entity.
    is_turn: AtomicBool,
    /// The messages that its method has sent.
    after_turn: OnceLock<Box<Mutex<Vec<AfterTurn>>>>,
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
            baggage.map_or(Ok(()), |baggage| refuse_circle(baggage, service.name, key))?;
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
            after_turn: OnceLock::new(),
        })
    }
}

/// Refuses a call that is inside its entity already. It would wait for itself.
fn refuse_circle(baggage: BaggageId, service: &str, key: &[u8]) -> Result<(), CallError> {
    let chain = baggage.entities();
    let Some(start) = chain.iter().position(|entity| entity.service == service && entity.key == key) else {
        return Ok(());
    };
    Err(CallError::EntityCircle(describe(chain[start..].iter().chain([&chain[start]]))))
}

fn describe<'a>(chain: impl Iterator<Item = &'a entity_chain::Entity>) -> String {
    chain.map(|entity| format!("{} {:?}", entity.service, Key::new(&entity.key))).collect::<Vec<_>>().join(" -> ")
}

impl<T: EntityState> Visit<'_, T> {
    /// Waits for the entity's writer, and loads the entity if need be. Cancel safe.
    #[inline]
    pub async fn read(&self) -> Result<RwLockReadGuard<'_, Entity<T>>, Status> {
        let entity = match self.cell.entity.try_read().ok().filter(|entity| entity.is_loaded) {
            Some(entity) => entity,
            None => self.wait_to_read().await.map_err(CallError::into_inside_status)?,
        };
        self.holds();
        Ok(entity)
    }

    /// Waits for all other calls of the entity, and loads it if need be. Cancel safe.
    #[inline]
    pub async fn write(&self, metadata: &MetadataMap) -> Result<Turn<'_, T>, Status> {
        let entity = match self.cell.entity.try_write().ok().filter(|entity| entity.is_loaded) {
            Some(entity) => entity,
            None => self.wait_to_write().await.map_err(CallError::into_inside_status)?,
        };
        self.holds();
        if self.entities.is_durable() {
            self.entities.check_store().map_err(CallError::into_inside_status)?;
        }
        self.is_turn.store(true, Relaxed);
        let mut turn = Turn { visit: self, entity, rare: None, is_running: false };
        if turn.entity.rare.is_some() || !metadata.is_empty() {
            turn.prepare(metadata).map_err(CallError::into_inside_status)?;
        }
        turn_begins();
        Ok(turn)
    }

    /// Runs a method, so that its own calls know the entity.
    #[inline]
    pub fn run<F: Future>(&self, mut method: Pin<&mut F>) -> impl Future<Output = F::Output> {
        let mut frame = Frame::new(self.service.name, self.cell.key.clone());
        poll_fn(move |cx| {
            let polled = Frame::enter(&mut frame, || method.as_mut().poll(cx));
            if let Some(frame) = frame.as_mut().filter(|frame| !frame.after_turn.is_empty()) {
                self.hold(&mut frame.after_turn);
            }
            polled
        })
    }

    /// Keeps work for the end of the turn. A call that only reads has no commit to wait for.
    #[cold]
    fn hold(&self, work: &mut Vec<AfterTurn>) {
        self.after_turn.get_or_init(Box::default).lock().append(work);
        if !self.is_turn.load(Relaxed) {
            self.release();
        }
    }

    #[inline]
    fn release(&self) {
        for work in self.after_turn.get().map(|held| std::mem::take(&mut *held.lock())).unwrap_or_default() {
            work();
        }
    }

    #[inline]
    fn holds(&self) {
        self.cell.method.store(self.method, Relaxed);
        self.cell.baggage.store(self.baggage.map_or(0, |id| id.0.get()), Relaxed);
    }

    fn wait_to_read(&self) -> BoxFuture<'_, Result<RwLockReadGuard<'_, Entity<T>>, CallError>> {
        Box::pin(async move {
            match Some(self.wait(self.cell.entity.read()).await?).filter(|entity| entity.is_loaded) {
                Some(entity) => Ok(entity),
                None => Ok(self.wait_to_write().await?.downgrade()),
            }
        })
    }

    fn wait_to_write(&self) -> BoxFuture<'_, Result<RwLockWriteGuard<'_, Entity<T>>, CallError>> {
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
            return Err(CallError::EntitiesFull(self.busy(&format!("{MAX_WAITING} calls are waiting"))));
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
        let from = |words: &str, baggage: Option<BaggageId>| {
            let chain = baggage.map(BaggageId::entities).filter(|chain| !chain.is_empty());
            chain.map(|chain| format!("{words} {}", describe(chain.iter()))).unwrap_or_default()
        };
        let EntityService { name, methods } = self.service;
        let Cell { key, method, baggage, .. } = &*self.cell;
        let holder = methods.get(usize::from(method.load(Relaxed))).map_or("a method", |(name, _)| name);
        let origin = from(" from", NonZeroU64::new(baggage.load(Relaxed)).map(BaggageId));
        let own = from("; it comes from", self.baggage);
        format!("{name} {key:?} is busy: a call of {holder}{origin} holds it, and {why}{own}")
    }
}

impl<T: EntityState> Entities<T> {
    /// Refuses to begin a change that the store would most likely not take.
    pub(super) fn check_store(&self) -> Result<(), CallError> {
        match self.node_rows().is_some_and(|rows| rows.0.node.is_given_up()) {
            true => Err(CallError::StoreAway { module: self.context.module().clone() }),
            false => Ok(()),
        }
    }

    async fn recall(&self, rows: &NodeRows, key: &Key, call: CallDigest) -> Result<Option<Answer>, CallError> {
        let recall = async move { Ok(rows.0.recall(key, call).await?) };
        self.bounded(|| info_span!("store.recall"), recall.boxed()).await.map_err(|error| {
            self.health.failed(key, Access::Load, &error);
            CallError::NotLoaded { module: self.context.module().clone() }
        })
    }
}

/// The turn of the one call that may change an entity.
#[derive(Debug)]
pub struct Turn<'a, T: EntityState> {
    visit: &'a Visit<'a, T>,
    entity: RwLockWriteGuard<'a, Entity<T>>,
    rare: Option<Box<RareTurn>>,
    /// Whether the method has begun, and has not returned.
    is_running: bool,
}

/// The nonce of the outbox's entry that a turn has deleted. Its sender then need not.
#[derive(Debug, Clone, Copy)]
pub struct Receipt(Option<i64>);

impl Receipt {
    /// Returns the response of the turn's call.
    #[inline]
    pub fn with<R>(self, message: R) -> Response<R> {
        let mut response = Response::new(message);
        if let Some(nonce) = self.0 {
            response.metadata_mut().insert(TAKEN, nonce.into());
        }
        response
    }
}

/// The facts that most turns lack. They are outside the entity, since the method may replace that.
#[derive(Debug, Default)]
struct RareTurn {
    /// The id of the firing that the call is.
    firing: Option<String>,
    /// The identity of the call, if the entity keeps its answer.
    call: Option<CallDigest>,
    answers: Answers,
    /// The entry of an outbox that makes the call.
    entry: Option<EntryId>,
    /// Whether that entry has changed the entity before.
    is_repeat: bool,
}

impl<T: EntityState> Turn<'_, T> {
    /// Returns the entity, for the method.
    #[inline]
    pub fn entity(&mut self) -> &mut Entity<T> {
        self.is_running = true;
        &mut self.entity
    }

    /// Returns whether the call is an event or a one-way call that the entity is known to have had.
    #[inline]
    pub fn is_repeat(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.is_repeat)
    }

    /// Returns the response of a `DEDUPE` call that has changed the entity before. If there is none, the turn will keep
    /// this call's response.
    ///
    /// # Errors
    /// The call has run, and its response was not kept. Or the store fails.
    pub async fn recall<R: Message + Default>(&mut self, metadata: &MetadataMap) -> Result<Option<R>, Status> {
        let Visit { entities, cell, baggage, .. } = self.visit;
        let Some(id) = metadata.get(CALL_ID).filter(|_| entities.store.is_some() && self.entity.firing().is_none())
        else {
            return Ok(None);
        };
        let client = baggage.and_then(BaggageId::client).map(|client| client.key()).unwrap_or_default();
        let call = answers::digest(self.visit.method_name(), id.as_encoded_bytes(), &client);
        let rare = self.rare.get_or_insert_default();
        let answer = match entities.node_rows() {
            Some(rows) => {
                entities.recall(rows, &cell.key, call).boxed().await.map_err(CallError::into_inside_status)?
            }
            None => rare.answers.find(call),
        };
        let Some(answer) = answer else {
            rare.call = Some(call);
            return Ok(None);
        };
        let response = answer.response.as_deref().and_then(|response| R::decode(response).ok());
        let not_kept =
            || CallError::EntityAnswerNotKept { module: entities.context.module().clone() }.into_inside_status();
        response.map(Some).ok_or_else(not_kept)
    }

    /// Ends the turn of a method that has returned. `response` is `None` if the method has failed.
    #[inline]
    pub async fn end(mut self, response: Option<&impl Message>) -> Result<Receipt, Status> {
        self.is_running = false;
        let mut receipt = Receipt(None);
        let Visit { entities, cell, .. } = self.visit;
        if response.is_some() && !self.entity.sent().is_empty() {
            self.entity.is_touched = true;
        }
        if let Some(rare) = &mut self.rare {
            let is_stored = entities.node_rows().is_some();
            match (rare.entry.take(), response) {
                // The call will be made again, so dropping the turn undoes its change.
                (Some(_), None) if entities.is_durable() => return Ok(receipt),
                (Some(entry), Some(_)) if is_stored && !probes::is_broken(Rule::ReceiverTakesTheEntry) => {
                    receipt = Receipt(Some(entry.nonce));
                    self.entity.rare.get_or_insert_default().taken = Some(entry);
                }
                _ => {}
            }
            let most = if is_stored { MAX_IN_NODE_STORE } else { MAX_IN_ENTITY };
            rare.method_returned(&mut self.entity, response, most, entities.clock.now().0);
        }
        if entities.is_durable() && self.close() {
            entities.write_through(cell, &mut self.entity).boxed().await.map_err(CallError::into_inside_status)?;
        }
        // The turn still holds the entity. So whoever reads the change next finds its messages sent.
        if self.entity.is_loaded {
            self.visit.release();
        }
        Ok(receipt)
    }

    /// Takes the entity's answers into the turn, and checks the firing that makes this call, if one does.
    fn prepare(&mut self, metadata: &MetadataMap) -> Result<(), CallError> {
        let id = metadata.get(CALL_ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
        let firing = firing_of(id);
        if let Some(firing) = firing {
            // Only the schedule knows the id of the attempt. So nobody else can end a reminder.
            let is_expected = self.visit.entities.table.schedule.is_ringing(&self.visit.cell.key, id)
                && self.entity.reminders().iter().any(|reminder| reminder.firing() == firing);
            if !is_expected {
                return Err(CallError::NoFiring);
            }
        }
        let entry = self.visit.entry(metadata);
        let firing = firing.map(str::to_owned).or_else(|| entry.as_ref().map(EntryId::idempotency_key));
        if self.entity.rare.is_none() && firing.is_none() {
            return Ok(());
        }
        let rare = self.entity.rare.get_or_insert_default();
        rare.firing.clone_from(&firing);
        let answers = std::mem::take(&mut rare.answers);
        // A store of the module's own can't delete the entry with the change. So it keeps the entry's id among the answers.
        let has_own_store =
            matches!(self.visit.entities.store, Some(Backing::Own(_))) && self.visit.entities.is_durable();
        let id = firing.as_ref().filter(|_| entry.is_some() && has_own_store);
        let call = id.map(|id| answers::digest(self.visit.method_name(), id.as_bytes(), ""));
        let is_repeat = call.is_some_and(|call| answers.find(call).is_some());
        self.rare = Some(Box::new(RareTurn { firing, call, answers, entry, is_repeat }));
        Ok(())
    }

    /// Gives the entity back what the turn has kept for it. Returns whether the call has changed the entity.
    #[inline]
    fn close(&mut self) -> bool {
        let entity = &mut *self.entity;
        if let Some(turn) = self.rare.take() {
            // The node's store also knows the call that has deleted an entity.
            let has_answers = entity.exists || self.visit.entities.node_rows().is_some();
            let rare = entity.rare.get_or_insert_default();
            rare.firing = None;
            rare.answers = if has_answers { turn.answers } else { Answers::default() };
            entity.shrink();
        }
        let is_touched = std::mem::take(&mut entity.is_touched);
        if let Some(rare) = &mut entity.rare {
            for reminder in &mut rare.reminders {
                reminder.begin_delay(|| self.visit.entities.clock.now().0);
            }
            if !is_touched {
                // A method that has failed without a change sends nothing.
                rare.sent.clear();
            } else if !std::thread::panicking() {
                // The state's `Serialize` may panic too, and a second panic would abort the process.
                entity.follow_change();
            }
        }
        if is_touched && entity.key != self.visit.cell.key {
            entity.key = self.visit.cell.key.clone();
        }
        is_touched
    }

    /// Reports a method that has not returned, and keeps its reminder from firing on top of half a change.
    #[cold]
    fn interrupted(&mut self) {
        let Visit { entities, cell, .. } = self.visit;
        let how = if std::thread::panicking() { "has panicked" } else { "was cut off" };
        let text = format!("a call of {} {how} in entity {:?}", self.visit.method_name(), cell.key);
        let module = entities.context.module();
        if !self.entity.is_touched || entities.is_durable() {
            return tracing::warn!(%module, "{text}; the entity is as it was before the call");
        }
        let text = format!("{text}; the entity keeps what the call has changed until then");
        tracing::error!(%module, "{text}");
        entities.context.tasks.supervisor().note(Incident::EntityTorn, "", &text);
        let firing = self.rare.as_ref().and_then(|rare| rare.firing.as_deref());
        if let Some(reminder) = firing.and_then(|firing| self.entity.reminder_mut(firing)) {
            reminder.attempts_mut().park(&text);
        }
    }
}

impl RareTurn {
    /// Ends the firing of a method that has succeeded, and keeps the answer of one that has changed the entity.
    fn method_returned<T>(
        &mut self,
        entity: &mut Entity<T>,
        response: Option<&impl Message>,
        most_bytes: usize,
        now_ms: u64,
    ) {
        if let Some(firing) = self.firing.as_deref().filter(|_| response.is_some()) {
            if let Some(rare) = &mut entity.rare {
                rare.reminders.retain_mut(|reminder| reminder.firing() != firing || reminder.advance(now_ms));
            }
            entity.is_touched = true;
        }
        if let Some(call) = self.call.filter(|_| entity.is_touched) {
            let kept = response.filter(|response| response.encoded_len() <= most_bytes);
            self.answers.keep(call, kept.map(Message::encode_to_vec), now_ms);
        }
    }
}

impl<T: EntityState> Drop for Turn<'_, T> {
    #[inline]
    fn drop(&mut self) {
        if self.is_running {
            self.interrupted();
        }
        let had_rare_parts = self.rare.is_some();
        if !self.close() {
            return;
        }
        let Visit { entities, cell, .. } = self.visit;
        entities.table.changed(cell);
        if entities.is_durable() {
            // The method has not returned. Only the store knows the entity now.
            self.entity.unload();
            return;
        }
        self.entity.is_unsaved = true;
        if had_rare_parts || self.entity.rare.is_some() {
            entities.table.schedule.set(&cell.key, self.entity.reminders());
            self.entity.shrink();
        }
    }
}
