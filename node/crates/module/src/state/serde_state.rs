//! The [`SerdeState`] type, which makes a serde value movable.

use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use outpost_core::BoxError;
use outpost_placement::StateSchema;
use outpost_proto::shard::HashRange;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    chunks::{SnapshotReader, SnapshotWriter},
    error::StateError,
    format::StateFormat,
    json, schema,
    snapshot::Snapshot,
    unknown_fields::{self, Decoded, UnknownFields},
};

/// A read-write lock that implements [`Snapshot`] for any serde-compatible value.
///
/// The value is transferred as a single JSON document, so this type is best suited to states of up to about a megabyte.
///
/// ```
/// use std::collections::BTreeMap;
///
/// use outpost::{SerdeState, State};
///
/// // Factories receive this as a parameter. Tests can create one directly.
/// let visits: State<SerdeState<BTreeMap<String, u64>>> = State::new(SerdeState::default());
/// *visits.write().entry("ada".to_owned()).or_default() += 1;
/// assert_eq!(visits.read()["ada"], 1);
/// ```
///
/// Snapshots are taken while holding the lock, so they are always consistent.
///
/// Mark new fields with `#[serde(default)]` so that a new version of the program can read state written by the old one.
/// After a rollback, the old version preserves any fields that it does not recognize. While there are such fields
/// inside a map, option or enum, every call to [`write`](Self::write) serializes the state once.
///
/// JSON cannot represent NaN or infinity, and map keys must be strings or numbers. If the state contains an unsupported
/// value, snapshots fail with an error that identifies the field.
#[derive(Debug, Default)]
pub struct SerdeState<T> {
    content: RwLock<T>,
    retain: OnceLock<fn(&mut T, HashRange)>,
    /// Fields written by another version of the program. `content` must be locked before this lock is taken.
    unknown: Mutex<Option<Box<UnknownFields>>>,
    /// Callback that prunes `unknown` to match the content. Set once a restore has found unknown fields.
    follow: OnceLock<fn(&Self, &T)>,
}

impl<T> SerdeState<T> {
    /// Creates a new `SerdeState` containing `content`.
    pub fn new(content: T) -> Self {
        Self {
            content: RwLock::new(content),
            retain: OnceLock::new(),
            unknown: Mutex::new(None),
            follow: OnceLock::new(),
        }
    }

    /// Registers a function that removes the keys outside of a new shard's range after a split.
    ///
    /// Call this from the module's factory. Subsequent calls have no effect. See [`Snapshot::retain`] for details.
    pub fn on_split(&self, retain: fn(&mut T, HashRange)) {
        self.retain.get_or_init(|| retain);
    }

    /// Locks the state for reading.
    ///
    /// The guard should not be held across an `.await` point.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.content.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state for writing.
    ///
    /// The guard should not be held across an `.await` point.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let content = self.content.write().unwrap_or_else(PoisonError::into_inner);
        // We return a plain std guard and cannot run code when it is dropped, so account for the previous write here.
        if let Some(follow) = self.follow.get() {
            follow(self, &content);
        }
        content
    }

    /// Discards any preserved fields that this version of the program does not recognize.
    ///
    /// When a release removes a field, its values are preserved so that they are still available after a rollback. If
    /// the field is inside a map, option or enum, this makes every [`write`](Self::write) serialize the state. Once you
    /// no longer need to roll back, release a version that calls this method while serving. Calling it from the factory
    /// has no effect, because the state is restored after the factory returns.
    ///
    /// ```
    /// # use std::collections::BTreeMap;
    /// let carts = outpost::SerdeState::<BTreeMap<String, u32>>::default();
    /// carts.forget_unknown_fields();
    /// carts.write().insert("ada".into(), 1);
    /// ```
    pub fn forget_unknown_fields(&self) {
        *self.unknown.lock() = None;
    }
}

impl<T: Serialize> SerdeState<T> {
    fn encode(&self) -> Result<Vec<u8>, StateError> {
        let content = self.read();
        let text = json::encode(&*content)?;
        match &*self.unknown.lock() {
            Some(unknown) => unknown.merge(StateFormat::Json, &text),
            None => Ok(text),
        }
    }
}

impl<T> Snapshot for SerdeState<T>
where
    T: Default + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        let text = self.encode()?;
        Ok(out.write(text).await?)
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let text = from.rest().await?;
        let schema = schema::of::<T>();
        let Decoded { state, unknown } = unknown_fields::decode::<T>(&schema, StateFormat::Json, &text)?;
        if from.is_sample {
            unknown_fields::check_sample(&schema, StateFormat::Json, &text, &state)?;
        }
        let mut content = self.write();
        *content = state;
        if unknown.is_some() {
            self.follow.get_or_init(|| |this, content| UnknownFields::follow(&mut this.unknown.lock(), content));
        }
        *self.unknown.lock() = unknown;
        Ok(())
    }

    fn schema() -> Option<StateSchema> {
        Some(schema::of::<T>())
    }

    fn retain(&self, range: HashRange) {
        match self.retain.get() {
            Some(retain) => retain(&mut self.write(), range),
            None => tracing::warn!(
                state = std::any::type_name::<T>(),
                "new shard retains stale copies of keys that belong to other shards; call `SerdeState::on_split` in \
                 the module's factory"
            ),
        }
    }
}
