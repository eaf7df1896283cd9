//! Gives a call its turn at an entity. Generated code takes these steps for each method:
//!
//! ```text
//! visit ─▶ read ──▶ run
//!       └▶ write ─▶ run ─▶ end
//! ```
//!
//! The common case waits for nothing, and allocates nothing. All other cases are boxed, so that it does not carry them.

use std::{
    future::poll_fn,
    num::NonZeroU64,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_proto::{
    cluster::v1::entity_chain,
    keys::metadata::CALL_ID,
    shard::{AsKey, Key},
};
use tokio::{
    sync::{RwLockReadGuard, RwLockWriteGuard},
    time::timeout,
};
use tonic::{Code, Status, metadata::MetadataMap};

use super::{
    Entities, Entity, EntityState, Keyed,
    alarm::{ATTEMPT, CANCELLED},
    reminder::{ID_PREFIX, is_transient},
    table::Cell,
};
use crate::{
    call::{BaggageId, CallContext, Frame, NotBegun, key_field},
    machine::clock,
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
#[derive(Debug)]
pub struct Visit<'a, T> {
    entities: &'a Arc<Entities<T>>,
    cell: Arc<Cell<T>>,
    service: &'static EntityService,
    method: u16,
    baggage: Option<BaggageId>,
}

impl<S, T: EntityState> Keyed<S, T> {
    /// Finds the entity of a key.
    #[doc(hidden)]
    #[inline]
    pub async fn visit(
        &self,
        service: &'static EntityService,
        method: u16,
        key: Option<&impl AsKey>,
    ) -> Result<Visit<'_, T>, Status> {
        let (entities, (_, field)) = (&self.entities, service.methods[usize::from(method)]);
        let (key, baggage) =
            (key.ok_or_else(|| key_field::fault(field, "is missing"))?, CallContext::current().baggage);
        let found = key.with_bytes(|key| {
            key_field::check(field, key)?;
            baggage.map_or(Ok(()), |baggage| refuse_circle(baggage, service.name, key))?;
            Ok::<_, Status>(entities.table.open(key, entities.memory, entities.store.is_some()))
        });
        let cell = match found? {
            Some(cell) => cell,
            None => entities.open_when_full(Key::new(key)).boxed().await.map_err(NotBegun::mark)?,
        };
        Ok(Visit { entities, cell, service, method, baggage })
    }
}

/// Refuses a call that is inside its entity already. It would wait for itself.
fn refuse_circle(baggage: BaggageId, service: &str, key: &[u8]) -> Result<(), Status> {
    let chain = baggage.entities();
    let Some(start) = chain.iter().position(|entity| entity.service == service && entity.key == key) else {
        return Ok(());
    };
    let circle = describe(chain[start..].iter().chain([&chain[start]]));
    Err(Status::failed_precondition(format!(
        "entities call each other in a circle: {circle}; let a reminder make one of the calls"
    )))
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
            None => self.wait_to_read().await.map_err(NotBegun::mark)?,
        };
        self.holds();
        Ok(entity)
    }

    /// Waits for all other calls of the entity, and loads it if need be. Cancel safe.
    #[inline]
    pub async fn write(&self, metadata: &MetadataMap) -> Result<Turn<'_, T>, Status> {
        let entity = match self.cell.entity.try_write().ok().filter(|entity| entity.is_loaded) {
            Some(entity) => entity,
            None => self.wait_to_write().await.map_err(NotBegun::mark)?,
        };
        self.holds();
        let mut turn = Turn { visit: self, entity, is_saved: false };
        if !metadata.is_empty() {
            turn.begin_firing(metadata)?;
        }
        Ok(turn)
    }

    /// Runs a method, so that its own calls know the entity.
    #[inline]
    pub fn run<F: Future>(&self, mut method: Pin<&mut F>) -> impl Future<Output = F::Output> {
        let mut frame = Frame::new(self.service.name, self.cell.key.clone());
        poll_fn(move |cx| Frame::enter(&mut frame, || method.as_mut().poll(cx)))
    }

    #[inline]
    fn holds(&self) {
        self.cell.method.store(self.method, Relaxed);
        self.cell.baggage.store(self.baggage.map_or(0, |id| id.0.get()), Relaxed);
    }

    fn wait_to_read(&self) -> BoxFuture<'_, Result<RwLockReadGuard<'_, Entity<T>>, Status>> {
        Box::pin(async move {
            match Some(self.wait(self.cell.entity.read()).await?).filter(|entity| entity.is_loaded) {
                Some(entity) => Ok(entity),
                None => Ok(self.wait_to_write().await?.downgrade()),
            }
        })
    }

    fn wait_to_write(&self) -> BoxFuture<'_, Result<RwLockWriteGuard<'_, Entity<T>>, Status>> {
        Box::pin(async move {
            let mut entity = self.wait(self.cell.entity.write()).await?;
            self.holds();
            self.entities.load(&self.cell, &mut entity).await?;
            Ok(entity)
        })
    }

    /// Waits for a lock, within bounds. So two calls that each hold what the other needs come to an end.
    async fn wait<G>(&self, lock: impl Future<Output = G>) -> Result<G, Status> {
        if Arc::strong_count(&self.cell) > MAX_WAITING {
            return Err(self.busy(Code::ResourceExhausted, &format!("{MAX_WAITING} calls are waiting")));
        }
        let wait = self.entities.max_wait;
        let late = |_| self.busy(Code::Aborted, &format!("this call has waited for {wait:?} (`Entities::max_wait`)"));
        timeout(wait, lock).await.map_err(late)
    }

    fn busy(&self, code: Code, why: &str) -> Status {
        let from = |words: &str, baggage: Option<BaggageId>| {
            let chain = baggage.map(BaggageId::entities).filter(|chain| !chain.is_empty());
            chain.map(|chain| format!("{words} {}", describe(chain.iter()))).unwrap_or_default()
        };
        let (EntityService { name, methods }, Cell { key, method, baggage, .. }) = (self.service, &*self.cell);
        let holder = methods.get(usize::from(method.load(Relaxed))).map_or("a method", |(name, _)| name);
        let origin = from(" from", NonZeroU64::new(baggage.load(Relaxed)).map(BaggageId));
        let own = from("; it comes from", self.baggage);
        Status::new(code, format!("{name} {key:?} is busy: a call of {holder}{origin} holds it, and {why}{own}"))
    }
}

/// The turn of the one call that may change an entity.
#[derive(Debug)]
pub struct Turn<'a, T: EntityState> {
    visit: &'a Visit<'a, T>,
    entity: RwLockWriteGuard<'a, Entity<T>>,
    is_saved: bool,
}

impl<T: EntityState> Turn<'_, T> {
    /// Returns the entity.
    #[inline]
    pub fn entity(&mut self) -> &mut Entity<T> {
        &mut self.entity
    }

    /// Ends the turn of a method that has returned, with this error if it has failed.
    #[inline]
    pub async fn end(mut self, error: Option<&Status>) -> Result<(), Status> {
        if let Some(rare) = &mut self.entity.rare
            && let Some(firing) = rare.firing.take().filter(|_| !error.is_some_and(|error| is_transient(error.code())))
        {
            rare.reminders.retain_mut(|reminder| reminder.firing() != firing || reminder.advance(clock::wall().0));
            self.entity.is_touched = true;
        }
        if self.entity.is_touched && self.visit.entities.is_durable() {
            self.visit.entities.write_through(&self.visit.cell, &mut self.entity).boxed().await?;
            self.is_saved = true;
        }
        Ok(())
    }

    /// Checks that the entity still has the reminder that makes this call, if one does.
    fn begin_firing(&mut self, metadata: &MetadataMap) -> Result<(), Status> {
        let id = metadata.get(CALL_ID).and_then(|id| id.to_str().ok()).filter(|id| id.starts_with(ID_PREFIX));
        let Some((firing, _attempt)) = id.and_then(|id| id.split_once(ATTEMPT)) else { return Ok(()) };
        if self.entity.reminders().iter().all(|reminder| reminder.firing() != firing) {
            self.visit.entities.table.schedule.set(&self.visit.cell.key, self.entity.reminders());
            return Err(Status::aborted(CANCELLED));
        }
        self.entity.rare.get_or_insert_default().firing = Some(firing.to_owned());
        Ok(())
    }
}

impl<T: EntityState> Drop for Turn<'_, T> {
    #[inline]
    fn drop(&mut self) {
        let (Visit { entities, cell, .. }, entity) = (self.visit, &mut *self.entity);
        entity.rare.iter_mut().for_each(|rare| rare.firing = None);
        if !std::mem::take(&mut entity.is_touched) {
            return;
        }
        entities.table.changed(cell);
        if entities.is_durable() && !self.is_saved {
            // The call was cancelled, has panicked, or its save has failed. Only the store knows the entity now.
            if entity.is_loaded {
                entity.unload();
            }
            return;
        }
        entity.is_unsaved = !self.is_saved;
        if let Some(rare) = &entity.rare {
            entities.table.schedule.set(&cell.key, &rare.reminders);
            entity.rare.take_if(|rare| rare.reminders.is_empty());
        }
    }
}
