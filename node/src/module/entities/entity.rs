//! Defines [`Entity`]: what a method gets of its key.

use std::ops::{Deref, DerefMut};

use outpost_proto::shard::{AsKey, Key};
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

use super::{
    answers::Answers,
    reminder::{Reminder, SavedReminder},
};
use crate::{
    module::{
        format::Format,
        unknown_fields::{Decoded, UnknownFields},
    },
    outbox::call::Call,
    store::entry::EntryId,
};

/// The most reminders of an entity. Each change of the entity compares them all with the schedule.
const MAX_REMINDERS: usize = 128;

/// A type that can be the state of an entity. It moves between nodes as MessagePack. With `#[serde(default)]`, the next
/// version of a program reads what this one wrote. After a rollback, this one keeps the fields that it does not know.
pub trait EntityState: Default + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Default + Serialize + DeserializeOwned + Send + Sync + 'static> EntityState for T {}

/// The state of one key, and its reminders. Dereferences to the state, which is `T::default()` for a new key.
///
/// Each mutable access counts as a change, even if the method then returns an error. So check first, and change last.
/// A change through a shared reference, such as one behind a `Mutex` in the state, is not noticed.
///
/// ```
/// use outpost::Entity;
/// use tonic::Status;
///
/// fn withdraw(cents: &mut Entity<u64>, amount: u64) -> Result<(), Status> {
///     let left = cents.checked_sub(amount).ok_or_else(|| Status::failed_precondition("too little money"))?;
///     **cents = left;
///     Ok(())
/// }
///
/// let mut cents = Entity::new("ada", 500);
/// withdraw(&mut cents, 200)?;
/// assert_eq!(*cents, 300);
/// # Ok::<_, Status>(())
/// ```
#[derive(Debug)]
pub struct Entity<T> {
    pub(super) key: Key,
    pub(super) state: T,
    pub(super) rare: Option<Box<RareParts>>,
    /// Whether the state is known. If not, the store has it.
    pub(super) is_loaded: bool,
    /// Whether a call has ever changed the entity, and none has deleted it since.
    pub(super) exists: bool,
    /// Whether the store lacks a change.
    pub(super) is_unsaved: bool,
    /// Whether the current call has changed the entity.
    pub(super) is_touched: bool,
}

/// The parts that most entities lack.
#[derive(Debug, Default)]
pub(super) struct RareParts {
    pub(super) reminders: Vec<SavedReminder>,
    /// The id of the firing that the current call is.
    pub(super) firing: Option<String>,
    /// The last answers of `DEDUPE` methods, if the entities have a store.
    pub(super) answers: Answers,
    /// The calls that the current change has sent.
    pub(super) sent: Vec<Call>,
    /// The entry that has made the current change, in the node's store.
    pub(super) taken: Option<EntryId>,
    /// The fields of the state that only another version of the program knows.
    pub(super) unknown: Option<Box<UnknownFields>>,
}

impl<T: Default> Entity<T> {
    /// Creates an entity without reminders, for a module's own tests. A method may also assign one to its entity: the
    /// state, the reminders and what the method has sent are then replaced, and the key stays.
    pub fn new(key: &(impl AsKey + ?Sized), state: T) -> Self {
        Self { state, exists: true, is_touched: true, ..Self::empty(Key::new(key), true) }
    }

    pub(super) fn empty(key: Key, is_loaded: bool) -> Self {
        Self { key, state: T::default(), rare: None, is_loaded, exists: false, is_unsaved: false, is_touched: false }
    }

    /// Takes the entity out, and leaves one that must be loaded.
    pub(super) fn unload(&mut self) -> Self {
        std::mem::replace(self, Self::empty(self.key.clone(), false))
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
        self.is_touched = true;
    }
}

impl<T> Entity<T> {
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
        self.cancel(name);
        if self.reminders().len() >= MAX_REMINDERS {
            return Err(Status::resource_exhausted(format!(
                "entity {:?} has {MAX_REMINDERS} reminders already",
                self.key
            )));
        }
        self.rare.get_or_insert_default().reminders.push(kept);
        self.exists = true;
        self.is_touched = true;
        Ok(())
    }

    /// Cancels a reminder, and returns whether there was one. Its method does not run after this.
    pub fn cancel(&mut self, name: &str) -> bool {
        let cancelled =
            self.rare.as_mut().is_some_and(|it| it.reminders.extract_if(.., |it| it.name == name).count() > 0);
        self.is_touched |= cancelled;
        cancelled
    }

    /// Returns the one-way calls and the events of the current change, for a module's own tests.
    pub fn sent(&self) -> &[Call] {
        self.rare.as_ref().map_or(&[], |rare| &rare.sent)
    }

    pub(in crate::module) fn send(&mut self, calls: Vec<Call>) {
        self.rare.get_or_insert_default().sent.extend(calls);
    }

    pub(super) fn take_sent(&mut self) -> Vec<Call> {
        self.rare.as_mut().map(|rare| std::mem::take(&mut rare.sent)).unwrap_or_default()
    }

    /// Returns an id if a reminder, a one-way call or an event makes the current call. The id stays the same when that call is
    /// made again, on any node. Pass it on as the idempotency key of an effect elsewhere.
    pub fn firing(&self) -> Option<&str> {
        self.rare.as_ref()?.firing.as_deref()
    }

    pub(super) fn reminders(&self) -> &[SavedReminder] {
        self.rare.as_ref().map_or(&[], |rare| &rare.reminders)
    }

    /// Returns the reminder whose next firing has this id.
    pub(super) fn reminder_mut(&mut self, firing: &str) -> Option<&mut SavedReminder> {
        self.rare.as_mut()?.reminders.iter_mut().find(|reminder| reminder.firing() == firing)
    }

    pub(super) fn answers(&self) -> Option<&Answers> {
        self.rare.as_ref().map(|rare| &rare.answers)
    }

    /// Fills the entity with what a store or a snapshot has of it.
    pub(super) fn restore(&mut self, decoded: Decoded<T>, reminders: Vec<SavedReminder>, answers: Answers) {
        self.state = decoded.state;
        self.exists = true;
        self.rare = Some(Box::new(RareParts { reminders, answers, unknown: decoded.unknown, ..RareParts::default() }));
        self.shrink();
    }

    pub(super) fn unknown(&self) -> Option<&UnknownFields> {
        self.rare.as_ref()?.unknown.as_deref()
    }

    /// Adds the unknown fields to the encoded state.
    pub(super) fn with_unknown(&self, format: Format, encoded: Vec<u8>) -> Result<Vec<u8>, String> {
        match self.unknown() {
            Some(unknown) => unknown.merge(format, &encoded),
            None => Ok(encoded),
        }
    }

    /// Lets the unknown fields follow a change of the state.
    pub(super) fn follow_change(&mut self)
    where
        T: Serialize,
    {
        if let Some(rare) = &mut self.rare {
            UnknownFields::follow(&mut rare.unknown, &self.state);
        }
    }

    /// Frees the rare parts if they are empty.
    pub(super) fn shrink(&mut self) {
        let is_unused = |rare: &RareParts| rare.sent.is_empty() && rare.taken.is_none() && rare.unknown.is_none();
        self.rare.take_if(|rare| rare.reminders.is_empty() && rare.answers.is_empty() && is_unused(rare));
    }

    /// Returns about how many bytes the rare parts take.
    pub(super) fn rare_size(&self) -> usize {
        let reminders: usize = self.reminders().iter().map(SavedReminder::size).sum();
        reminders + self.answers().map_or(0, Answers::size) + self.unknown().map_or(0, UnknownFields::size)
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
        self.is_touched = true;
        &mut self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_entity_replaces_a_reminder_and_takes_no_new_one() {
        let mut entity = Entity::<u8>::empty(Key::new(&7), true);
        let mut remind = |name: usize| entity.remind(&name.to_string(), Call::new("/a.B/C", Some(&7), &())).is_ok();
        assert!((0..MAX_REMINDERS).all(&mut remind) && remind(0) && !remind(MAX_REMINDERS));
    }
}
