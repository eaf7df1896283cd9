//! Defines [`Entity`]: what a method gets of its key.

use std::ops::{Deref, DerefMut};

use outpost_proto::{
    id::Timestamp,
    shard::{AsKey, Key},
};
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

use crate::{
    delivery::{
        call::Call,
        reminders::reminder::{Reminder, SavedReminder},
    },
    state::{
        error::StateError,
        format::Format,
        unknown_fields::{Decoded, UnknownFields},
    },
};

/// The most reminders of an entity. Each change of the entity compares them all with the schedule.
const MAX_REMINDERS: usize = 128;

/// A type that can be the state of an entity. It moves between nodes as MessagePack. With `#[serde(default)]`, the next
/// version of a program reads what this one wrote. After a rollback, this one keeps the fields that it does not know.
///
/// Each method that may change an entity works on a clone, so that an error can roll it back. Keep states small, or put a large
/// part behind an `Arc`, and change it with `Arc::make_mut`.
pub trait EntityState: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> EntityState for T {}

/// The state of one key, and its reminders. Dereferences to the state, which is `T::default()` for a new key.
///
/// **A method is a transaction.** If it returns `Ok`, its changes to the state and the reminders are committed, together with the
/// events, one-way calls and broadcasts that it has sent. If it returns `Err` or panics, none of them is, whoever has called it.
/// To commit and still return an error, use [`commit_anyway`](crate::commit_anyway).
///
/// Calls through a handle are not part of the transaction. Neither is a change through a shared reference, such as one behind an
/// `Arc<Mutex<_>>` in the state.
///
/// ```
/// use outpost::Entity;
/// use tonic::Status;
///
/// fn withdraw(cents: &mut Entity<i64>, amount: i64) -> Result<(), Status> {
///     **cents -= amount;
///     if **cents < 0 {
///         return Err(Status::failed_precondition("insufficient funds"));
///     }
///     Ok(())
/// }
///
/// let mut cents = Entity::detached("ada", 500);
/// withdraw(&mut cents, 200)?;
/// assert_eq!(**cents, 300);
/// # Ok::<_, Status>(())
/// ```
#[derive(Debug)]
pub struct Entity<T> {
    pub(super) key: Key,
    pub(super) state: T,
    pub(super) rare: Option<Box<RareParts>>,
    /// The size of the entity's row in the store, in bytes.
    pub(super) row_size: u32,
    /// Whether a call has ever changed the entity, and none has deleted it since.
    pub(super) exists: bool,
    /// Whether the current transaction has changed the entity.
    pub(super) is_changed: bool,
}

/// The parts that most entities lack.
#[derive(Debug, Default, Clone)]
pub(super) struct RareParts {
    reminders: Vec<SavedReminder>,
    /// The fields of the state that only another version of the program knows.
    unknown: Option<Box<UnknownFields>>,
    /// The id of the delivery that has started the current transaction.
    idempotency_key: Option<String>,
    /// The calls that the current transaction has sent.
    sent: Vec<Call>,
}

/// An entity outside of any node, for a module's own tests. [`Entity::detached`] creates one.
///
/// It dereferences to [`Entity`]. It has no transaction, so a method that fails leaves its changes in it. This is a separate type
/// so that a method can't assign a new entity to its own, and lose what it has sent.
///
/// ```
/// let mut visits = outpost::Entity::detached("ada", 1);
/// **visits += 1;
/// assert_eq!(**visits, 2);
/// ```
#[derive(Debug)]
pub struct DetachedEntity<T>(Entity<T>);

impl<T> Deref for DetachedEntity<T> {
    type Target = Entity<T>;

    fn deref(&self) -> &Entity<T> {
        &self.0
    }
}

impl<T> DerefMut for DetachedEntity<T> {
    fn deref_mut(&mut self) -> &mut Entity<T> {
        &mut self.0
    }
}

impl<T: Default> Entity<T> {
    pub(super) fn empty(key: Key) -> Self {
        Self { key, state: T::default(), rare: None, row_size: 0, exists: false, is_changed: false }
    }

    /// Deletes the state and the reminders, from the store too. Unlike assigning `T::default()`, this also deletes the fields
    /// that only another version of the program knows.
    pub fn delete(&mut self) {
        if let Some(rare) = &mut self.rare {
            rare.reminders.clear();
            rare.unknown = None;
        }
        self.state = T::default();
        self.exists = false;
        self.is_changed = true;
    }
}

impl<T> Entity<T> {
    /// Creates an entity outside of any node, for a module's own tests.
    pub fn detached(key: &(impl AsKey + ?Sized), state: T) -> DetachedEntity<T> {
        DetachedEntity(Self::restored(Key::new(key), state.into(), Vec::new()))
    }

    /// Returns an entity as a store or a snapshot has it.
    pub(super) fn restored(key: Key, Decoded { state, unknown }: Decoded<T>, reminders: Vec<SavedReminder>) -> Self {
        let has_rare_parts = unknown.is_some() || !reminders.is_empty();
        let rare = has_rare_parts.then(|| Box::new(RareParts { reminders, unknown, ..RareParts::default() }));
        Self { key, state, rare, row_size: 0, exists: true, is_changed: false }
    }

    /// Returns the key.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// Asks for a later call of one of this entity's methods. Replaces the reminder of the same name.
    ///
    /// A reminder is part of the entity: it moves with it, and survives a crash if the state does.
    ///
    /// # Errors
    /// INTERNAL if the reminder's request has another key, or if its period is under a millisecond. RESOURCE_EXHAUSTED if
    /// the entity has 128 other reminders.
    pub fn remind(&mut self, name: &str, reminder: impl Into<Reminder>) -> Result<(), Status> {
        let kept = reminder.into().keep(name, &self.key)?;
        self.cancel_reminder(name);
        if self.reminders().len() >= MAX_REMINDERS {
            return Err(Status::resource_exhausted(format!(
                "entity {:?} has {MAX_REMINDERS} reminders already",
                self.key
            )));
        }
        self.rare.get_or_insert_default().reminders.push(kept);
        self.exists = true;
        self.is_changed = true;
        Ok(())
    }

    /// Cancels a reminder, and returns whether there was one. Its method does not run after this.
    pub fn cancel_reminder(&mut self, name: &str) -> bool {
        let Some(rare) = &mut self.rare else { return false };
        let cancelled = rare.reminders.extract_if(.., |it| it.name == name).count() > 0;
        self.is_changed |= cancelled;
        cancelled
    }

    /// Returns the one-way calls and the events of the current change, for a module's own tests.
    pub fn sent(&self) -> &[Call] {
        self.rare.as_ref().map_or(&[], |rare| &rare.sent)
    }

    pub(super) fn send(&mut self, calls: Vec<Call>) {
        self.rare.get_or_insert_default().sent.extend(calls);
    }

    pub(super) fn take_sent(&mut self) -> Vec<Call> {
        let sent = self.rare.as_mut().map(|rare| std::mem::take(&mut rare.sent)).unwrap_or_default();
        self.shrink();
        sent
    }

    /// Returns an id if a reminder, a one-way call or an event makes the current call. The id stays the same when that call is
    /// made again, on any node. Pass it on as the idempotency key of an effect elsewhere.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.rare.as_ref()?.idempotency_key.as_deref()
    }

    pub(super) fn set_idempotency_key(&mut self, key: String) {
        self.rare.get_or_insert_default().idempotency_key = Some(key);
    }

    pub(super) fn reminders(&self) -> &[SavedReminder] {
        self.rare.as_ref().map_or(&[], |rare| &rare.reminders)
    }

    pub(super) fn reminders_mut(&mut self) -> &mut Vec<SavedReminder> {
        &mut self.rare.get_or_insert_default().reminders
    }

    pub(super) fn unknown(&self) -> Option<&UnknownFields> {
        self.rare.as_ref()?.unknown.as_deref()
    }

    /// Adds the unknown fields to the encoded state.
    pub(super) fn with_unknown(&self, format: Format, encoded: Vec<u8>) -> Result<Vec<u8>, StateError> {
        match self.unknown() {
            Some(unknown) => unknown.merge(format, &encoded),
            None => Ok(encoded),
        }
    }

    /// Frees the rare parts if they are empty.
    fn shrink(&mut self) {
        self.rare.take_if(|rare| rare.reminders.is_empty() && rare.unknown.is_none() && rare.sent.is_empty());
    }

    /// Returns about how many bytes the rare parts take.
    pub(super) fn rare_size(&self) -> usize {
        let reminders: usize = self.reminders().iter().map(SavedReminder::size).sum();
        reminders + self.unknown().map_or(0, UnknownFields::size)
    }
}

impl<T: EntityState> Entity<T> {
    /// Returns the copy that a transaction changes.
    #[inline]
    pub(super) fn working_copy(&self) -> Self {
        Self { key: self.key.clone(), state: self.state.clone(), rare: self.rare.clone(), ..*self }
    }

    /// Returns whether a transaction has anything to commit.
    #[inline]
    pub(super) fn has_effect(&self) -> bool {
        self.is_changed || !self.sent().is_empty()
    }

    /// Turns a working copy into the entity that is committed. `now` returns the cluster's time.
    #[inline]
    pub(super) fn prepare_commit(&mut self, now: impl Fn() -> Timestamp) {
        self.is_changed = false;
        let Some(rare) = &mut self.rare else { return };
        rare.idempotency_key = None;
        for reminder in &mut rare.reminders {
            reminder.begin_delay(&now);
        }
        UnknownFields::follow(&mut rare.unknown, &self.state);
        self.shrink();
    }
}

impl<T> Deref for Entity<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.state
    }
}

impl<T> DerefMut for Entity<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.exists = true;
        self.is_changed = true;
        &mut self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_entity_replaces_a_reminder_and_takes_no_new_one() {
        let mut entity = Entity::<u8>::empty(Key::new(&7));
        let mut remind = |name: usize| entity.remind(&name.to_string(), Call::new("/a.B/C", Some(&7), &())).is_ok();
        assert!((0..MAX_REMINDERS).all(&mut remind) && remind(0) && !remind(MAX_REMINDERS));
    }
}
