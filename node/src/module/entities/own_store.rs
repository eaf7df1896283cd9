//! Defines [`Store`] and [`OwnStore`], for entities in a schema of the module's own.

use futures_util::FutureExt as _;
use outpost_proto::shard::{HashRange, Key};
use prost::Message as _;

use super::{
    Entities, Entity, EntityState, IDLE, Versions,
    answers::Answers,
    maker,
    reminder::SavedReminders,
    store::{Backing, StoreFuture, caught},
};
use crate::{
    BoxError,
    module::{Needs, Parameter, StateParameter, Supply, unknown_fields::Decoded},
};

/// Entities that wait for a database of the module's own. A parameter of the module's factory, in place of [`Entities`].
///
/// The type tells the cluster that the module does not need the node's store.
///
/// ```
/// use outpost::{Entities, OwnStore, Store};
///
/// fn in_own_schema(wallets: OwnStore<u64>, rows: impl Store<u64>) -> Entities<u64> {
///     wallets.with(rows).max_loads(16)
/// }
/// ```
#[derive(Debug)]
pub struct OwnStore<T>(Entities<T>);

impl<T: EntityState> Parameter for OwnStore<T> {
    fn declare(needs: &mut Needs) {
        needs.states.push(maker(StateParameter::OwnStore, Versions::<T>::default()));
    }

    fn take(supply: &mut Supply) -> Self {
        Self(Entities::take(supply))
    }
}

impl<T: EntityState> OwnStore<T> {
    /// Keeps the entities in a store. An entity is loaded by its first call. It is saved when it leaves memory, when a
    /// reminder fires, and when its node stops and no other node takes it. In a
    /// [durable](crate::StateClass::Durable) module, each change is saved before its call is answered.
    ///
    /// The entities first use the store after all hooks of [`Context::on_activate`](crate::Context::on_activate), so such a
    /// hook can raise its fence.
    #[must_use]
    pub fn with(self, store: impl Store<T>) -> Entities<T> {
        Entities { store: Some(Backing::Own(Box::new(store))), idle: Some(IDLE), ..self.0 }
    }
}

/// An entity as a store keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredEntity<T> {
    /// The state.
    pub state: T,
    /// The entity's reminders, encoded. Empty if it has none.
    pub reminders: Vec<u8>,
    /// The entity's last answers of `DEDUPE` methods, encoded. Empty if it has none.
    pub answers: Vec<u8>,
}

/// A database of the module's own, behind the entities of a shard. [`OwnStore::with`] takes one.
///
/// An error or a panic fails one call with UNAVAILABLE, and `outpost status` shows it until the key works again. A replaced
/// owner may still save, so a store should [fence](crate::fence) its writes.
///
/// ```
/// use outpost::{BoxError, HashRange, Key, Store, StoredEntity};
/// # struct Database;
/// # impl Database {
/// #     async fn row(&self, _: &Key) -> Result<Option<(u64, Vec<u8>, Vec<u8>)>, BoxError> { Ok(None) }
/// #     async fn fenced_put(&self, _: &Key, _: u64, _: &[u8], _: &[u8]) -> Result<(), BoxError> { Ok(()) }
/// #     async fn fenced_delete(&self, _: &Key) -> Result<(), BoxError> { Ok(()) }
/// #     async fn rows_with_reminders(&self, _: HashRange) -> Result<Vec<(Key, Vec<u8>)>, BoxError> { Ok(Vec::new()) }
/// # }
///
/// struct Balances(Database);
///
/// impl Store<u64> for Balances {
///     async fn load(&self, key: &Key) -> Result<Option<StoredEntity<u64>>, BoxError> {
///         let row = self.0.row(key).await?;
///         Ok(row.map(|(state, reminders, answers)| StoredEntity { state, reminders, answers }))
///     }
///
///     async fn save(&self, key: &Key, entity: Option<StoredEntity<&u64>>) -> Result<(), BoxError> {
///         match entity {
///             Some(entity) => self.0.fenced_put(key, *entity.state, &entity.reminders, &entity.answers).await,
///             None => self.0.fenced_delete(key).await,
///         }
///     }
///
///     async fn reminders(&self, range: HashRange) -> Result<Vec<(Key, Vec<u8>)>, BoxError> {
///         self.0.rows_with_reminders(range).await
///     }
/// }
/// ```
pub trait Store<T>: Send + Sync + 'static {
    /// Returns an entity, or `None` for a new key. The future is dropped if the call ends first.
    fn load(&self, key: &Key) -> impl Future<Output = Result<Option<StoredEntity<T>>, BoxError>> + Send;

    /// Writes all parts of an entity in one transaction, or deletes the entity if it is `None`.
    ///
    /// After an error, the write may have happened or not. The future runs to its end even if the call does not, for
    /// [`Entities::store_timeout`] at most.
    fn save(&self, key: &Key, entity: Option<StoredEntity<&T>>) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Returns whether a write may still happen after [`Store::save`] has returned this error, as after a broken connection.
    /// The key then fails until its shard has restarted, at an epoch that fences the write off.
    ///
    /// The default says so of each error. Return `false` for an answer of the database itself, to save that restart.
    fn may_arrive_late(&self, _error: &BoxError) -> bool {
        true
    }

    /// Returns the key and the [`StoredEntity::reminders`] of each entity in `range` that has some. A shard asks before it
    /// serves after a crash. Keys outside the range are ignored, but a column with
    /// [`key_hash`](crate::AsKey::key_hash) saves reading them.
    fn reminders(&self, range: HashRange) -> impl Future<Output = Result<Vec<(Key, Vec<u8>)>, BoxError>> + Send;
}

/// A [`Store`] without its type.
pub(super) trait ErasedStore<T>: Send + Sync {
    fn load<'a>(&'a self, key: &'a Key) -> StoreFuture<'a, Option<StoredEntity<Decoded<T>>>>;
    fn save<'a>(&'a self, entity: &'a Entity<T>) -> StoreFuture<'a, ()>;
    fn may_arrive_late(&self, error: &BoxError) -> bool;
    fn reminders(&self, range: HashRange) -> StoreFuture<'_, Vec<(Key, Vec<u8>)>>;
}

impl<T: EntityState, S: Store<T>> ErasedStore<T> for S {
    fn load<'a>(&'a self, key: &'a Key) -> StoreFuture<'a, Option<StoredEntity<Decoded<T>>>> {
        caught(async move {
            let Some(StoredEntity { state, reminders, answers }) = Store::load(self, key).await? else {
                return Ok(None);
            };
            Ok(Some(StoredEntity { state: state.into(), reminders, answers }))
        })
    }

    fn save<'a>(&'a self, entity: &'a Entity<T>) -> StoreFuture<'a, ()> {
        let reminders = SavedReminders { reminders: entity.reminders().to_vec() }.encode_to_vec();
        let answers = entity.answers().map(Answers::encode_to_vec).unwrap_or_default();
        let stored = entity.exists.then_some(StoredEntity { state: &entity.state, reminders, answers });
        caught(async move { Store::save(self, entity.key(), stored).await })
    }

    fn may_arrive_late(&self, error: &BoxError) -> bool {
        Store::may_arrive_late(self, error)
    }

    fn reminders(&self, range: HashRange) -> StoreFuture<'_, Vec<(Key, Vec<u8>)>> {
        Store::reminders(self, range).boxed()
    }
}
