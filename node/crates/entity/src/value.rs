//! The [`Entity`] type, through which methods access their per-key state.
//!
//! Applications cannot construct an `Entity`, because assigning a new one would drop the messages that the method has
//! already sent. Unit tests use `DetachedEntity` instead.

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, SystemTime},
};

use outpost_call::context::chain;
use outpost_jobs::{call::Call, reminder::Reminder};
use outpost_module::state::{
    error::StateError,
    format::{AnyState, StateFormat},
    unknown_fields::{Decoded, UnknownFields},
};
use outpost_proto::{
    id::Timestamp,
    shard::{AsKey, Key},
};
use outpost_store::batch::RowValue;
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

use crate::{
    delivery::reminders::reminder::{EXPIRY, SavedReminder, expiry},
    error::QueryError,
    metadata::{EntityMetadata, PendingRows},
    model::EntityModel,
    query::{
        ordered::{IndexValue, MAX_VALUE_LEN},
        row_fields::ReadRows,
    },
};

/// Maximum number of reminders per entity. This is limited because every commit reconciles all of them with the
/// schedule.
const MAX_REMINDERS: usize = 128;
/// Maximum size of a collection row, in bytes.
const MAX_ROW_BYTES: usize = 1 << 20;
/// Maximum number of collection rows that a transaction can write or remove.
///
/// Writes are group-committed, so one large transaction delays all other writes on the node.
const MAX_PENDING_ROWS: usize = 10_000;
/// Maximum total size of the collection rows that a transaction writes, in bytes.
const MAX_PENDING_BYTES: usize = 4 << 20;

/// Types that can be used as the state of an entity.
///
/// This trait is implemented automatically for every type that satisfies its bounds.
///
/// # Serialization
///
/// State is transferred between nodes as MessagePack and persisted in the store as JSON. Annotate the type with
/// `#[serde(default)]` so that newer versions of the application can add fields and still read existing state. Unknown
/// fields are preserved, so rolling back to an older version does not lose them. For other kinds of changes, see
/// [`Versions`](crate::Versions).
///
/// Note that serde cannot deserialize 128-bit integers or numeric map keys inside a `flatten` struct or an enum with a
/// `tag`.
///
/// # Performance
///
/// Every mutating method operates on a clone of the state, so that it can be rolled back on error. Keep the state
/// small, or wrap large parts in an `Arc` and modify them with `Arc::make_mut`.
pub trait EntityState: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> EntityState for T {}

/// The state and reminders associated with a single key.
///
/// An `Entity<T>` dereferences to its state. Entities don't need to be created explicitly: the first call for a key
/// sees `T::default()`. To remove an entity, call [`delete`](Entity::delete) from one of its methods.
///
/// # Transactions
///
/// Every method that receives `&mut Entity<T>` runs as a transaction. If it returns `Ok`, its changes to the state,
/// collections and reminders are committed atomically with any events, one-way calls and broadcasts that it sent. If it returns `Err`
/// or panics, all of these are discarded, regardless of how the method was called. To commit the changes and still
/// return an error, use [`commit_anyway`](outpost_call::context::error_marks::commit_anyway).
///
/// Calls made through a handle are not part of the transaction and are not rolled back. The same applies to changes
/// made through interior mutability, such as an `Arc<Mutex<_>>` in the state. If a method talks to an external system, see
/// [`Entity::wait_until_durable`].
///
/// # Examples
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
pub struct Entity<T: ?Sized> {
    pub(crate) key: Key,
    pub(crate) extras: Option<Box<EntityExtras>>,
    /// The index entries and collections that the store has for the entity.
    pub(crate) metadata: Option<Arc<EntityMetadata>>,
    /// Size of the entity's row in the store, in bytes.
    pub(crate) row_size: u32,
    /// Whether the entity has been written at least once and has not been deleted since.
    pub(crate) exists: bool,
    /// Whether the current transaction has modified the entity.
    pub(crate) is_changed: bool,
    /// This must be the last field, so that its type can be erased.
    pub(crate) state: T,
}

/// An entity whose state can be encoded, but not inspected.
pub(crate) type ErasedEntity = Entity<dyn AnyState + Send + Sync>;

/// Fields that most entities don't need, stored out of line to keep [`Entity`] small.
#[derive(Debug, Default, Clone)]
pub(crate) struct EntityExtras {
    reminders: Vec<SavedReminder>,
    /// State fields written by another version of the application that this version doesn't recognize.
    unknown: Option<Box<UnknownFields>>,
    /// Idempotency key of the delivery that started the current transaction.
    idempotency_key: Option<String>,
    /// Events and one-way calls sent by the current transaction.
    sent: Vec<Call>,
    /// Total size of the requests in `sent`, in bytes.
    sent_bytes: usize,
    /// Collection rows written by the current transaction.
    rows: Option<Box<PendingRows>>,
    /// The location of the entity's collections, or `None` if its module doesn't declare any.
    row_source: Option<RowSource>,
    /// This is only set during a transaction on an entity that has stored rows.
    read_rows: Option<ReadRows>,
}

#[derive(Debug, Clone)]
enum RowSource {
    Store(Arc<EntityModel>),
    /// The entity is detached, so its rows remain pending forever.
    Memory,
}

/// An entity that is not attached to a node, for use in unit tests.
///
/// This type is created by [`Entity::detached`] and dereferences to [`Entity`]. There is no transaction, so changes
/// made by a failing method are not rolled back.
///
/// This is a separate type so that application code can never own an `Entity`. If it could, a method would be able to
/// overwrite its entity with a new one and lose the messages it had already sent.
///
/// # Examples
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
    pub(crate) fn empty(key: Key) -> Self {
        Self { key, state: T::default(), extras: None, metadata: None, row_size: 0, exists: false, is_changed: false }
    }

    /// Deletes the entity, including its state, reminders, index entries and collections.
    ///
    /// The state is reset to `T::default()` immediately, and the entity is removed from the store when the transaction
    /// commits. Events and one-way calls sent in the same transaction are still delivered.
    ///
    /// Mutably accessing the state or scheduling a reminder afterwards recreates the entity, so this should be the last
    /// change that a method makes.
    ///
    /// Simply assigning `T::default()` is not equivalent. That keeps the entity in the store, along with its reminders
    /// and any unknown fields written by other versions of the application.
    ///
    /// # Examples
    ///
    /// ```
    /// let mut visits = outpost::Entity::detached("ada", 3_u32);
    /// visits.delete();
    /// assert_eq!(**visits, 0);
    /// ```
    pub fn delete(&mut self) {
        if let Some(extras) = &mut self.extras {
            extras.reminders.clear();
            extras.unknown = None;
            extras.rows = None;
            if let Some(read_rows) = &extras.read_rows {
                read_rows.forget_all();
            }
        }
        self.discard_stored_rows();
        if self.stored_metadata().identity.is_some() {
            self.set_identity(None);
        }
        self.state = T::default();
        self.exists = false;
        self.is_changed = true;
    }
}

impl<T> Entity<T> {
    /// Creates an entity that is not attached to a node, for use in unit tests.
    pub fn detached(key: &(impl AsKey + ?Sized), state: T) -> DetachedEntity<T> {
        let mut entity = Self::restored(Key::new(key), state.into());
        entity.extras.get_or_insert_default().row_source = Some(RowSource::Memory);
        DetachedEntity(entity)
    }

    /// Creates an entity from state that was read from the store or a snapshot.
    pub(crate) fn restored(key: Key, Decoded { state, unknown }: Decoded<T>) -> Self {
        let extras = unknown.is_some().then(|| Box::new(EntityExtras { unknown, ..EntityExtras::default() }));
        Self { key, state, extras, metadata: None, row_size: 0, exists: true, is_changed: false }
    }
}

impl<T: ?Sized> Entity<T> {
    /// Returns the key that identifies this entity.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// Returns `false` if the entity has never been changed or has been deleted, so that it only has the default state.
    ///
    /// Sending a call that expects a reply counts as a change.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.exists
    }

    /// Checks that the entity [exists](Entity::exists). Call this first in a method that must not create it.
    ///
    /// # Errors
    ///
    /// Returns `NOT_FOUND` if the entity has never been changed or has been deleted. The message leaves out the key,
    /// because end users can see it and keys often contain a tenant's ID.
    ///
    /// # Examples
    ///
    /// ```
    /// # use outpost::prelude::*;
    /// fn rename(name: &mut Entity<String>, new_name: String) -> Result<(), Status> {
    ///     name.must_exist()?;
    ///     **name = new_name;
    ///     Ok(())
    /// }
    ///
    /// let mut name = Entity::detached("ada", String::new());
    /// name.delete();
    /// assert_eq!(rename(&mut name, "Ada".to_owned()).unwrap_err().code(), tonic::Code::NotFound);
    /// ```
    pub fn must_exist(&self) -> Result<(), Status> {
        if self.exists { Ok(()) } else { Err(Status::not_found("not found")) }
    }

    /// Waits until the state that the current method started from is durable.
    ///
    /// On a busy entity, a mutating method can start while the changes of earlier methods are still being committed.
    /// Outpost holds back the method's response, and any calls that it makes through a handle, until they are. Call this
    /// before any other side effect that depends on the state, such as an HTTP request or spawning a task.
    ///
    /// This does not commit the method's own changes. It returns immediately if there is nothing to wait for, which is
    /// always the case in read-only methods and in those that run for a reminder, event or one-way call.
    ///
    /// # Errors
    ///
    /// Returns `UNAVAILABLE` if an earlier commit has failed. The current call then fails too, whatever it returns.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn print_shipping_label() {}
    /// async fn ship(is_paid: &mut outpost::Entity<bool>) -> Result<(), tonic::Status> {
    ///     is_paid.wait_until_durable().await?;
    ///     if **is_paid {
    ///         print_shipping_label().await;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn wait_until_durable(&self) -> Result<(), Status> {
        Ok(chain::wait_until_durable().await?)
    }

    /// Schedules a [`Reminder`] that calls one of this entity's methods at a later time.
    ///
    /// Any existing reminder with the same name is replaced. Reminders are stored as part of the entity, so they move
    /// with it and are exactly as durable as its state. If the reminder's method belongs to another module, the calling
    /// method fails with `INTERNAL` and is rolled back.
    ///
    /// # Errors
    ///
    /// - `INTERNAL` if the key in the reminder's request is not this entity's key, or if the period is shorter than one
    ///   millisecond.
    /// - `RESOURCE_EXHAUSTED` if the entity already has 128 other reminders.
    pub fn remind(&mut self, name: &str, reminder: impl Into<Reminder>) -> Result<(), Status> {
        let saved = SavedReminder::new(reminder.into(), name, &self.key)?;
        // Cancel first, so that a reminder can be replaced even when the entity is at the limit.
        self.cancel_reminder(name);
        if self.reminders().len() >= MAX_REMINDERS {
            return Err(Status::resource_exhausted(format!(
                "entity {:?} has reached the limit of {MAX_REMINDERS} reminders",
                self.key
            )));
        }
        self.extras.get_or_insert_default().reminders.push(saved);
        self.exists = true;
        self.is_changed = true;
        Ok(())
    }

    /// Cancels the reminder with the given name, returning `true` if it existed.
    ///
    /// Once the transaction commits, the reminder is guaranteed not to run.
    pub fn cancel_reminder(&mut self, name: &str) -> bool {
        let Some(extras) = &mut self.extras else { return false };
        let cancelled = extras.reminders.extract_if(.., |it| it.name == name).count() > 0;
        self.is_changed |= cancelled;
        cancelled
    }

    /// Schedules the entity to be [deleted](Entity::delete) after `delay`, replacing any earlier expiry.
    ///
    /// Call this from every method that should extend the entity's life, such as those of a session. The expiry is a
    /// reminder, so it is as durable as the entity and can run slightly late. To notify anyone of the deletion, use a
    /// reminder of your own instead.
    ///
    /// # Errors
    ///
    /// Returns `RESOURCE_EXHAUSTED` if the entity already has 128 other reminders.
    ///
    /// # Examples
    ///
    /// ```
    /// let mut session = outpost::Entity::detached("3f9a", "ada".to_owned());
    /// session.expire_after(std::time::Duration::from_secs(30 * 60))?;
    /// assert!(session.cancel_expiry());
    /// # Ok::<_, tonic::Status>(())
    /// ```
    pub fn expire_after(&mut self, delay: Duration) -> Result<(), Status> {
        self.remind(EXPIRY, expiry(&self.key).after(delay))
    }

    /// Schedules the entity to be deleted at `time`. In all other respects, this behaves like [`Entity::expire_after`].
    ///
    /// # Errors
    ///
    /// Returns `RESOURCE_EXHAUSTED` if the entity already has 128 other reminders.
    pub fn expire_at(&mut self, time: SystemTime) -> Result<(), Status> {
        self.remind(EXPIRY, expiry(&self.key).at(time))
    }

    /// Cancels the entity's expiry, returning `true` if it had one.
    pub fn cancel_expiry(&mut self) -> bool {
        self.cancel_reminder(EXPIRY)
    }

    /// Returns the events and one-way calls sent by the current transaction. This is mainly useful in unit tests.
    pub fn sent(&self) -> &[Call] {
        self.extras.as_ref().map_or(&[], |extras| &extras.sent)
    }

    pub(crate) fn sent_bytes(&self) -> usize {
        self.extras.as_ref().map_or(0, |extras| extras.sent_bytes)
    }

    pub(crate) fn send(&mut self, mut calls: Vec<Call>) {
        for call in calls.iter_mut().filter(|call| call.options.reply_to.is_some()) {
            call.options.sender_identity = Some(self.ensure_identity());
        }
        let extras = self.extras.get_or_insert_default();
        extras.sent_bytes += calls.iter().map(|call| call.request.len()).sum::<usize>();
        extras.sent.extend(calls);
    }

    pub(crate) fn take_sent(&mut self) -> Vec<Call> {
        let Some(extras) = &mut self.extras else { return Vec::new() };
        extras.sent_bytes = 0;
        let sent = std::mem::take(&mut extras.sent);
        self.shrink();
        sent
    }

    /// Returns the idempotency key of the current call if it was triggered by a reminder, event or one-way call.
    ///
    /// The key stays the same across retries, even on other nodes. Pass it to external systems so that they can
    /// deduplicate side effects.
    pub fn idempotency_key(&self) -> Option<&str> {
        self.extras.as_ref()?.idempotency_key.as_deref()
    }

    pub(crate) fn set_idempotency_key(&mut self, key: String) {
        self.extras.get_or_insert_default().idempotency_key = Some(key);
    }

    pub(crate) fn reminders(&self) -> &[SavedReminder] {
        self.extras.as_ref().map_or(&[], |extras| &extras.reminders)
    }

    pub(crate) fn reminders_mut(&mut self) -> &mut Vec<SavedReminder> {
        &mut self.extras.get_or_insert_default().reminders
    }

    /// Adds the reminders that were stored along with the entity's state.
    pub(crate) fn restore_reminders(&mut self, reminders: Vec<SavedReminder>) {
        if !reminders.is_empty() {
            *self.reminders_mut() = reminders;
        }
    }

    pub(crate) fn unknown(&self) -> Option<&UnknownFields> {
        self.extras.as_ref()?.unknown.as_deref()
    }

    /// Merges the preserved unknown fields into the encoded state.
    pub(crate) fn with_unknown(&self, format: StateFormat, encoded: Vec<u8>) -> Result<Vec<u8>, StateError> {
        match self.unknown() {
            Some(unknown) => unknown.merge(format, &encoded),
            None => Ok(encoded),
        }
    }

    /// Frees the [`EntityExtras`] allocation if it is no longer needed.
    fn shrink(&mut self) {
        self.extras.take_if(|extras| {
            let has_collections = extras.rows.is_some() || extras.row_source.is_some();
            extras.reminders.is_empty() && extras.unknown.is_none() && extras.sent.is_empty() && !has_collections
        });
    }

    /// Returns the approximate size of the reminders and unknown fields, in bytes.
    pub(crate) fn extras_size(&self) -> usize {
        let reminders: usize = self.reminders().iter().map(SavedReminder::size).sum();
        reminders + self.unknown().map_or(0, UnknownFields::size)
    }
}

/// Access to the entity's collections.
impl<T: ?Sized> Entity<T> {
    pub(crate) fn stored_metadata(&self) -> &EntityMetadata {
        self.metadata.as_deref().unwrap_or(EntityMetadata::empty())
    }

    /// Returns the entity's [identity](EntityMetadata::identity), after creating it and the entity if necessary.
    fn ensure_identity(&mut self) -> u64 {
        if let Some(identity) = self.stored_metadata().identity {
            return identity;
        }
        let identity = rand::random();
        self.set_identity(Some(identity));
        self.exists = true;
        self.is_changed = true;
        identity
    }

    fn set_identity(&mut self, identity: Option<u64>) {
        self.metadata = EntityMetadata { identity, ..self.stored_metadata().clone() }.into_shared();
    }

    /// Lets the entity's methods access the module's collections, if it has any.
    pub(crate) fn attach(&mut self, model: &Arc<EntityModel>) {
        if !model.collections.is_empty() {
            self.extras.get_or_insert_default().row_source = Some(RowSource::Store(Arc::clone(model)));
        }
    }

    /// Returns the model that declares a collection, or `None` if the entity is detached.
    pub(crate) fn collection_model<P: IndexValue>(
        &self,
        name: &'static str,
    ) -> Result<Option<&Arc<EntityModel>>, QueryError> {
        match self.extras.as_ref().and_then(|extras| extras.row_source.as_ref()) {
            Some(RowSource::Store(model)) => model.check_collection::<P>(name).map(|()| Some(model)),
            Some(RowSource::Memory) => Ok(None),
            None => Err(QueryError::Undeclared { kind: "collection", name }),
        }
    }

    /// Starts preserving the unknown fields of the rows that are read, until the commit.
    #[inline]
    pub(crate) fn preserve_row_fields(&mut self) {
        if let Some(extras) = &mut self.extras
            && self.metadata.as_ref().is_some_and(|metadata| metadata.collections_id.is_some())
        {
            extras.read_rows = Some(ReadRows::default());
        }
    }

    pub(crate) fn read_rows(&self) -> Option<&ReadRows> {
        self.extras.as_ref()?.read_rows.as_ref()
    }

    fn rows(&self) -> Option<&PendingRows> {
        self.extras.as_ref()?.rows.as_deref()
    }

    /// Returns `true` if the store may have rows that the current transaction can see.
    pub(crate) fn has_stored_rows(&self) -> bool {
        self.stored_metadata().collections_id.is_some() && !self.rows().is_some_and(|rows| rows.is_reset)
    }

    /// Returns the current transaction's writes to a collection, keyed by encoded position.
    pub(crate) fn pending_rows(&self, name: &str) -> BTreeMap<Vec<u8>, Option<RowValue>> {
        let writes = self.rows().into_iter().flat_map(|rows| &rows.writes).filter(|((it, _), _)| *it == name);
        writes.map(|((_, position), value)| (position.clone(), value.clone())).collect()
    }

    /// Returns the highest encoded position that has ever been written to a collection.
    pub(crate) fn last_position(&self, name: &str) -> Option<&[u8]> {
        let pending = self.rows().and_then(|rows| rows.last_positions.get(name));
        let is_reset = self.rows().is_some_and(|rows| rows.is_reset);
        let stored = if is_reset { None } else { self.stored_metadata().last_positions.get(name) };
        pending.max(stored).map(Vec::as_slice)
    }

    /// Adds a write to the current transaction. A value of `None` removes the row.
    pub(crate) fn write_row(
        &mut self,
        name: &'static str,
        position: Vec<u8>,
        value: Option<RowValue>,
    ) -> Result<(), QueryError> {
        let value_size = value.as_ref().map_or(0, |value| value.json.len());
        for (part, size, limit) in [("position", position.len(), MAX_VALUE_LEN), ("row", value_size, MAX_ROW_BYTES)] {
            if size > limit {
                return Err(QueryError::RowTooLarge { name, part, size, limit });
            }
        }
        let extras = self.extras.get_or_insert_default();
        let is_limited = !matches!(extras.row_source, Some(RowSource::Memory));
        let rows = extras.rows.get_or_insert_default();
        let bytes = rows.bytes + position.len() + value_size;
        if is_limited && (rows.writes.len() >= MAX_PENDING_ROWS || bytes > MAX_PENDING_BYTES) {
            return Err(QueryError::TransactionTooLarge { name, rows: MAX_PENDING_ROWS, bytes: MAX_PENDING_BYTES });
        }
        rows.bytes = bytes;
        if value.is_some() {
            self.exists = true;
            if rows.last_positions.get(name).is_none_or(|last| *last < position) {
                rows.last_positions.insert(name, position.clone());
            }
        } else if let Some(read_rows) = &extras.read_rows {
            read_rows.forget(name, &position);
        }
        rows.writes.insert((name, position), value);
        self.is_changed = true;
        Ok(())
    }

    /// Discards the stored rows of all collections when the transaction commits, but keeps its own writes.
    pub(crate) fn discard_stored_rows(&mut self) {
        let stored = self.stored_metadata();
        if stored.collections_id.is_some() || !stored.last_positions.is_empty() {
            self.extras.get_or_insert_default().rows.get_or_insert_default().is_reset = true;
        }
    }

    /// Replaces the collection writes of the current transaction.
    pub(crate) fn set_rows(&mut self, rows: PendingRows) {
        self.extras.get_or_insert_default().rows = Some(Box::new(rows));
        self.is_changed = true;
    }

    pub(crate) fn take_rows(&mut self) -> PendingRows {
        let rows = self.extras.as_mut().and_then(|extras| extras.rows.take());
        self.shrink();
        rows.map(|rows| *rows).unwrap_or_default()
    }
}

impl ErasedEntity {
    /// Returns `true` if the current transaction has anything to commit.
    #[inline]
    pub(crate) fn has_effect(&self) -> bool {
        self.is_changed || !self.sent().is_empty()
    }

    /// Finalizes a working copy before it is committed. `now` must return the cluster time.
    #[inline]
    pub(crate) fn prepare_commit(&mut self, now: impl Fn() -> Timestamp) {
        self.is_changed = false;
        let Some(extras) = &mut self.extras else { return };
        extras.idempotency_key = None;
        extras.read_rows = None;
        for reminder in &mut extras.reminders {
            reminder.resolve_delay(&now);
        }
        UnknownFields::follow(&mut extras.unknown, &self.state);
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
        // We can't tell whether the caller modifies the state, so any mutable access counts as a change.
        self.exists = true;
        self.is_changed = true;
        &mut self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reminder_limit_allows_replacing_but_not_adding() {
        let mut entity = Entity::<u8>::empty(Key::new(&7));
        let mut remind = |name: usize| entity.remind(&name.to_string(), Call::new("/a.B/C", Some(&7), &())).is_ok();
        assert!((0..MAX_REMINDERS).all(&mut remind) && remind(0) && !remind(MAX_REMINDERS));
    }
}
