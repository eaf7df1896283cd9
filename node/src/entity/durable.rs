//! [`Durable`] and [`DurableMap`], which provide persistent state to ordinary services.

use std::{marker::PhantomData, sync::Arc};

use futures_util::FutureExt as _;
use outpost_proto::shard::{AsKey, Key};
use tonic::Status;

use super::{
    entities::{EntityOptions, state_factory},
    live::EntityRuntime,
    table::EntityCell,
    transaction::{DedupeRecords, EntityTransaction, commits},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    call::shard::key_field,
    context::chain::{self, EntityFrame},
    module::{FactoryInputs, Parameter, Requirements, StateParameter},
    util::Opaque,
};

/// Key under which the value of a [`Durable`] is stored.
const ONLY_KEY: &str = "value";
const NOT_ACTIVATED: &str = "cannot access a durable value before the module is activated, because another node may still own it; access it \
     from `Context::on_activate` instead of the factory";

/// A single value that is persisted in the node's store and survives crashes.
///
/// Add a `Durable<T>` parameter to a module's factory to obtain one. Doing so makes the module durable. This type is
/// cheap to clone, and all clones refer to the same value.
///
/// The value is `T::default()` until it is first updated. Every update rewrites the entire value, so it should be kept
/// small.
///
/// The value cannot be accessed from the factory itself, because another node may still own the module at that point.
/// Access it from method calls, supervised tasks or [`Context::on_activate`](crate::Context::on_activate) instead.
///
/// # Examples
///
/// ```
/// use outpost::Durable;
/// use serde::{Deserialize, Serialize};
/// use tonic::Status;
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Limits {
///     daily: u64,
/// }
///
/// async fn raise(limits: &Durable<Limits>) -> Result<u64, Status> {
///     limits.update(|it| it.daily += 500).await?;
///     limits.read(|it| it.daily).await
/// }
/// ```
#[derive(Debug)]
pub struct Durable<T>(DurableMap<T>);

/// A key-value map that is persisted in the node's store and survives crashes.
///
/// Add a `DurableMap<T>` parameter to a module's factory to obtain one. Doing so makes the module durable. This type is
/// cheap to clone, and all clones refer to the same map.
///
/// Use this type when [`Entities`](super::Entities) is not a good fit, for example because the service has streaming methods or computes
/// its keys instead of reading them from the request.
///
/// Every key maps to `T::default()` until it is first updated. In a sharded module, each shard can only access the
/// keys in its own hash range. To list keys or look up values across shards, use [`Queries`](crate::Queries).
///
/// # Examples
///
/// ```
/// use outpost::DurableMap;
/// use tonic::Status;
///
/// async fn take_one(stock: &DurableMap<u32>, product: &str) -> Result<(), Status> {
///     stock
///         .try_update(product, |left| {
///             *left = left.checked_sub(1).ok_or_else(|| Status::failed_precondition("sold out"))?;
///             Ok(())
///         })
///         .await
/// }
/// ```
#[derive(Debug)]
pub struct DurableMap<T>(pub(super) Opaque<EntityRuntime>, PhantomData<fn() -> T>);

impl<T: EntityState> Durable<T> {
    /// Calls `f` with a reference to the committed value and returns the result.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`DurableMap::read`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn read<R>(&self, f: impl FnOnce(&T) -> R) -> Result<R, Status> {
        self.0.read(ONLY_KEY, f).await
    }

    /// Modifies the value with `edit` and waits for the change to be committed.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`DurableMap::update`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the update may or may not be committed, but it is never partially applied.
    pub async fn update<R>(&self, edit: impl FnOnce(&mut T) -> R) -> Result<R, Status> {
        self.0.update(ONLY_KEY, edit).await
    }

    /// Modifies the value with a fallible closure, rolling back the change if the closure returns an error.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`DurableMap::try_update`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the update may or may not be committed, but it is never partially applied.
    pub async fn try_update<R>(&self, edit: impl FnOnce(&mut T) -> Result<R, Status>) -> Result<R, Status> {
        self.0.try_update(ONLY_KEY, edit).await
    }

    /// Modifies the value through an [`Entity`], so that events and one-way calls can be committed atomically with the
    /// change.
    ///
    /// In all other respects, this behaves like [`Durable::try_update`].
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`DurableMap::update_entity`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the update may or may not be committed, but it is never partially applied.
    pub async fn update_entity<R>(&self, edit: impl FnOnce(&mut Entity<T>) -> Result<R, Status>) -> Result<R, Status> {
        self.0.update_entity(ONLY_KEY, edit).await
    }
}

impl<T: EntityState> DurableMap<T> {
    /// Calls `f` with a reference to the committed value for `key` and returns the result.
    ///
    /// Values are cached in memory, so the store is only queried on a cache miss.
    ///
    /// # Errors
    ///
    /// - `UNAVAILABLE` if the value cannot be loaded from the store.
    /// - `INVALID_ARGUMENT` if the key is empty, is longer than 1,024 bytes, or belongs to a different shard.
    /// - `ABORTED` if the key stays locked by concurrent updates for five seconds.
    /// - `RESOURCE_EXHAUSTED` if the value cannot be loaded in time because the memory limit or the limit on concurrent
    ///   loads has been reached.
    /// - `FAILED_PRECONDITION` if the module has not been activated yet.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn read<R>(&self, key: &(impl AsKey + ?Sized), f: impl FnOnce(&T) -> R) -> Result<R, Status> {
        let cell = self.cell(Key::new(key)).await?;
        // Fast path: the value is cached and no update holds the lock. Otherwise, take the write lock, which loading
        // requires.
        if let Ok(loaded @ Some(entity)) = cell.entity.try_read().as_deref()
            && self.0.is_loaded(loaded)
            && self.0.is_committed(&cell)
        {
            return Ok(f(entity.downcast_ref::<T>()));
        }
        let mut locked = self.0.lock(&cell).await?;
        self.0.load(&cell, &mut locked).await?;
        Ok(f(locked.as_ref().expect("the entity was loaded above").downcast_ref::<T>()))
    }

    /// Modifies the value for `key` with `edit` and waits for the change to be committed.
    ///
    /// Updates to the same key are serialized, and readers never observe uncommitted changes. If `edit` panics, the
    /// change is rolled back.
    ///
    /// # Errors
    ///
    /// Returns any of the errors listed for [`DurableMap::read`], or `INTERNAL` if the new value is too large or would
    /// not survive a serialization round trip. In the latter case, the message identifies the offending field.
    ///
    /// After an `UNAVAILABLE` error, the update may or may not have been committed. Read the value again to find out.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the update may or may not be committed, but it is never partially applied.
    pub async fn update<R>(&self, key: &(impl AsKey + ?Sized), edit: impl FnOnce(&mut T) -> R) -> Result<R, Status> {
        self.try_update(key, |value| Ok(edit(value))).await
    }

    /// Modifies the value for `key` with a fallible closure, rolling back the change if the closure returns an error.
    ///
    /// To commit the change and still return an error, wrap the error in [`commit_anyway`](crate::commit_anyway).
    ///
    /// # Errors
    ///
    /// Returns the error from `edit`, or any of the errors listed for [`DurableMap::update`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the update may or may not be committed, but it is never partially applied.
    pub async fn try_update<R>(
        &self,
        key: &(impl AsKey + ?Sized),
        edit: impl FnOnce(&mut T) -> Result<R, Status>,
    ) -> Result<R, Status> {
        self.update_entity(key, |entity| edit(entity)).await
    }

    /// Modifies the value for `key` through an [`Entity`].
    ///
    /// This behaves like [`DurableMap::try_update`], but also allows `edit` to [publish](crate::Topic::publish) events
    /// and [send](crate::Outbox::send) one-way calls, which are committed atomically with the change.
    ///
    /// # Errors
    ///
    /// Returns any of the errors listed for [`DurableMap::try_update`], or `INTERNAL` if `edit` schedules a reminder.
    /// Reminders are not supported because a durable value has no methods to call.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the update may or may not be committed, but it is never partially applied.
    pub async fn update_entity<R>(
        &self,
        key: &(impl AsKey + ?Sized),
        edit: impl FnOnce(&mut Entity<T>) -> Result<R, Status>,
    ) -> Result<R, Status> {
        let cell = self.cell(Key::new(key)).await?;
        self.0.check_store()?;
        let mut transaction = self.0.begin(&cell).boxed().await?;
        // The frame collects the broadcasts that `edit` sends, so that they can be held back until the commit.
        let mut frame = EntityFrame::new("", cell.key.clone(), None);
        let result = EntityFrame::enter(&mut frame, || edit(transaction.entity.downcast_mut()));
        if !commits(&result) {
            return result;
        }
        if !transaction.entity.reminders().is_empty() {
            return Err(Status::internal("durable values do not support reminders or expiry; use `Entities` instead"));
        }
        let broadcasts = frame.map(|frame| frame.after_commit).unwrap_or_default();
        transaction.commit(DedupeRecords::default(), broadcasts).boxed().await?;
        result
    }

    /// Removes the value for `key` and waits for the deletion to be committed.
    ///
    /// Subsequent reads of the key see `T::default()`.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`DurableMap::update`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the value may or may not be removed.
    pub async fn remove(&self, key: &(impl AsKey + ?Sized)) -> Result<(), Status> {
        let cell = self.cell(Key::new(key)).await?;
        let locked = self.0.lock(&cell).await?;
        let transaction =
            EntityTransaction::replace(&self.0, &cell, locked, self.0.table.codec.empty(cell.key.clone()));
        let transaction = transaction.boxed().await?;
        Ok(transaction.commit(DedupeRecords::default(), Vec::new()).boxed().await?)
    }

    fn cell(&self, key: Key) -> impl Future<Output = Result<Arc<EntityCell>, Status>> + Send {
        async move {
            if self.0.storage.as_ref().is_some_and(|storage| storage.rows.reset_count().is_none()) {
                return Err(Status::failed_precondition(NOT_ACTIVATED));
            }
            key_field::check("key", key.as_bytes())?;
            if !self.0.context.range().contains(&key) {
                return Err(
                    key_field::fault("key", "belongs to a different shard than the one handling the call").into()
                );
            }
            chain::wait_until_durable().await?;
            Ok(self.0.open_cell(key).await?)
        }
        .boxed()
    }
}

impl<T: EntityState> Parameter for DurableMap<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.states.push(state_factory(StateParameter::DurableMap, Versions::<T>::default()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(EntityOptions::take(inputs).start().into(), PhantomData)
    }
}

impl<T: EntityState> Parameter for Durable<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.states.push(state_factory(StateParameter::Durable, Versions::<T>::default()));
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(DurableMap::take(inputs))
    }
}

impl<T> Clone for DurableMap<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T> Clone for Durable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}
