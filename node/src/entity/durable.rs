//! Defines [`Durable`] and [`DurableMap`]: entities in the node's store, for a service of any shape.

use std::sync::Arc;

use futures_util::FutureExt as _;
use outpost_proto::shard::{AsKey, Key};
use tonic::Status;

use super::{
    entities::{Entities, maker},
    live::LiveEntities,
    table::Cell,
    transaction::{Receipts, Transaction, commits},
    value::{Entity, EntityState},
    versions::Versions,
};
use crate::{
    call::shard::key_field,
    context::chain::Frame,
    module::{Needs, Parameter, StateParameter, Supply},
};

/// The key of a [`Durable`] in the store.
const ONLY_KEY: &str = "value";
const TOO_EARLY: &str = "a durable value can't be used before its instance serves, since another node may still own it; \
                         use it in `Context::on_activate`, and not in the factory";

/// One value that survives a crash. A parameter of a module's factory, which makes the module durable. Cheap to clone.
///
/// The value is `T::default()` until its first change. Each change writes the whole value, so keep it small. It can be used
/// once the instance serves: in calls, in supervised tasks, and in [`Context::on_activate`](crate::Context::on_activate).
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

/// A value for each key, which survives a crash. A parameter of a module's factory, which makes the module durable. Cheap to
/// clone.
///
/// This is for a service that [`Entities`] do not suit: it has streams, or its methods make their keys themselves. A value is
/// `T::default()` until its first change. In a sharded module, each shard has only the keys of its own range.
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
pub struct DurableMap<T>(Arc<LiveEntities<T>>);

impl<T: EntityState> Durable<T> {
    /// Looks at the value as the store has it.
    ///
    /// # Errors
    /// As for [`DurableMap::read`].
    ///
    /// # Cancel safety
    /// Cancel safe: a read changes nothing.
    pub async fn read<R>(&self, f: impl FnOnce(&T) -> R) -> Result<R, Status> {
        self.0.read(ONLY_KEY, f).await
    }

    /// Changes the value, and returns after the commit.
    ///
    /// # Errors
    /// As for [`DurableMap::update`].
    /// # Cancel safety
    /// If the future is dropped, the change is stored whole or not at all.
    pub async fn update<R>(&self, edit: impl FnOnce(&mut T) -> R) -> Result<R, Status> {
        self.0.update(ONLY_KEY, edit).await
    }

    /// Changes the value like [`Durable::update`], unless `edit` fails.
    ///
    /// # Errors
    /// As for [`DurableMap::try_update`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change is stored whole or not at all.
    pub async fn try_update<R>(&self, edit: impl FnOnce(&mut T) -> Result<R, Status>) -> Result<R, Status> {
        self.0.try_update(ONLY_KEY, edit).await
    }

    /// Changes the value like [`Durable::try_update`], and saves the events and calls of `edit` with it.
    ///
    /// # Errors
    /// It fails as [`DurableMap::update_entity`] does.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change is stored whole or not at all.
    pub async fn update_entity<R>(&self, edit: impl FnOnce(&mut Entity<T>) -> Result<R, Status>) -> Result<R, Status> {
        self.0.update_entity(ONLY_KEY, edit).await
    }
}

impl<T: EntityState> DurableMap<T> {
    /// Looks at the value of a key as the store has it. Only a key that is not in memory costs a request.
    ///
    /// # Errors
    /// UNAVAILABLE if the store fails. INVALID_ARGUMENT unless the key has 1 to 1,024 bytes, and belongs to this shard.
    /// ABORTED if changes hold the key for five seconds. FAILED_PRECONDITION before the instance serves.
    ///
    /// # Cancel safety
    /// Cancel safe: a read changes nothing.
    pub async fn read<R>(&self, key: &(impl AsKey + ?Sized), f: impl FnOnce(&T) -> R) -> Result<R, Status> {
        let cell = self.cell(Key::new(key)).await?;
        if let Ok(Some(entity)) = cell.entity.try_read().as_deref() {
            return Ok(f(&entity.state));
        }
        let mut locked = self.0.lock(&cell).await?;
        self.0.load(&cell, &mut locked).await?;
        Ok(f(&locked.as_ref().expect("the entity is loaded").state))
    }

    /// Changes the value of a key, and returns after the commit. Changes of one key take turns, and no read sees one before
    /// its commit. A panic of `edit` undoes the change.
    ///
    /// # Errors
    /// The errors of [`DurableMap::read`]. INTERNAL, with the field, if the value would not be read back as
    /// it is. After UNAVAILABLE, the change may be stored or not, and the next read tells which.
    /// # Cancel safety
    /// If the future is dropped, the change is stored whole or not at all.
    pub async fn update<R>(&self, key: &(impl AsKey + ?Sized), edit: impl FnOnce(&mut T) -> R) -> Result<R, Status> {
        self.try_update(key, |value| Ok(edit(value))).await
    }

    /// Changes the value of a key like [`DurableMap::update`], unless `edit` fails.
    ///
    /// # Errors
    /// The error of `edit`, which rolls the change back unless it is [`commit_anyway`](crate::commit_anyway). Or an error of
    /// [`DurableMap::update`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change is stored whole or not at all.
    pub async fn try_update<R>(
        &self,
        key: &(impl AsKey + ?Sized),
        edit: impl FnOnce(&mut T) -> Result<R, Status>,
    ) -> Result<R, Status> {
        self.update_entity(key, |entity| edit(entity)).await
    }

    /// Changes the value of a key like [`DurableMap::try_update`]. `edit` gets it as an [`Entity`], so it can
    /// [publish](crate::Topic::publish) events and [send](crate::Outbox::send) calls with the change.
    ///
    /// # Errors
    /// It fails as [`DurableMap::try_update`] does. It returns INTERNAL if `edit` sets a reminder, since a value has no
    /// methods.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change is stored whole or not at all.
    pub async fn update_entity<R>(
        &self,
        key: &(impl AsKey + ?Sized),
        edit: impl FnOnce(&mut Entity<T>) -> Result<R, Status>,
    ) -> Result<R, Status> {
        let cell = self.cell(Key::new(key)).await?;
        self.0.check_store()?;
        let mut transaction = self.0.begin(&cell).boxed().await?;
        let mut frame = Frame::new("", cell.key.clone());
        let result = Frame::enter(&mut frame, || edit(&mut transaction.entity));
        if !commits(&result) {
            return result;
        }
        if !transaction.entity.reminders().is_empty() {
            return Err(Status::internal("a durable value can't have reminders; take `Entities`"));
        }
        let broadcasts = frame.map(|frame| frame.after_commit).unwrap_or_default();
        transaction.commit(Receipts::default(), broadcasts).boxed().await?;
        result
    }

    /// Deletes the value of a key, and returns after the commit.
    ///
    /// # Errors
    /// As for [`DurableMap::update`].
    /// # Cancel safety
    /// If the future is dropped, the value may be deleted or not.
    pub async fn remove(&self, key: &(impl AsKey + ?Sized)) -> Result<(), Status> {
        let cell = self.cell(Key::new(key)).await?;
        let locked = self.0.lock(&cell).await?;
        let transaction = Transaction::replace(&self.0, &cell, locked, Entity::empty(cell.key.clone()));
        Ok(transaction.commit(Receipts::default(), Vec::new()).boxed().await?)
    }

    fn cell(&self, key: Key) -> impl Future<Output = Result<Arc<Cell<T>>, Status>> + Send {
        async move {
            if self.0.storage.as_ref().is_some_and(|storage| storage.rows.era().is_none()) {
                return Err(Status::failed_precondition(TOO_EARLY));
            }
            key_field::check("key", key.as_bytes())?;
            if !self.0.context.range().contains(&key) {
                return Err(key_field::fault("key", "belongs to another shard than the call").into());
            }
            Ok(self.0.open_cell(key).await?)
        }
        .boxed()
    }
}

impl<T: EntityState> Parameter for DurableMap<T> {
    fn declare(needs: &mut Needs) {
        needs.states.push(maker(StateParameter::DurableMap, Versions::<T>::default()));
    }

    fn take(supply: &mut Supply) -> Self {
        Self(Entities::take(supply).start())
    }
}

impl<T: EntityState> Parameter for Durable<T> {
    fn declare(needs: &mut Needs) {
        needs.states.push(maker(StateParameter::Durable, Versions::<T>::default()));
    }

    fn take(supply: &mut Supply) -> Self {
        Self(DurableMap::take(supply))
    }
}

impl<T> Clone for DurableMap<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for Durable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}
