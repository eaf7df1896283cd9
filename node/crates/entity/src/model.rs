//! The node-wide description of a durable module's data, which its shards and all queries share.

use std::{
    any::{Any, TypeId},
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use outpost_call::context::panics::panic_text;
use outpost_core::{debug_fields, machine::disk};
use outpost_jobs::deletion::PrefixScope;
use outpost_module::{
    broadcast::hub::BroadcastHub,
    data::{CollectionDefinition, DataOptions, DeleteHook, IndexDefinition},
};
use outpost_store::{
    engine::StoreError,
    index_stamps::{DeclaredIndex, KEY_INDEX, KEY_INDEX_DEFINITION},
    indexes::IndexProgress,
    node_store::NodeStore,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};

use crate::{
    error::{IndexError, QueryError},
    metadata::IndexedValue,
    query::{
        ordered::{IndexValue, MAX_VALUE_LEN},
        verification::IndexVerdicts,
    },
};

/// Maximum number of values that an entity can have in one index.
const MAX_VALUES: usize = 4096;
/// Maximum total size of those values, in bytes. They are listed in the entity's row, which every change rewrites.
const MAX_VALUES_BYTES: usize = 512 << 10;
/// Maximum number of a module's shards on one node that delete a prefix at the same time.
const MAX_CONCURRENT_PURGES: usize = 4;
/// How long the progress of a module's indexes is cached.
const PROGRESS_TTL: Duration = Duration::from_millis(500);
/// How long a failed query continues to be reported as a problem.
const FAILURE_REPORT_DURATION: Duration = Duration::from_secs(30);

/// The parts of a durable module's registration that describe its data.
pub struct DurableModule<'a> {
    pub name: &'a str,
    pub state_type: TypeId,
    /// The `Arc<dyn StateCodec>` of the entity state.
    pub codec: Arc<dyn Any + Send + Sync>,
    pub data: &'a DataOptions,
}

pub struct EntityModel {
    pub(crate) module: Arc<str>,
    pub(crate) store: Arc<NodeStore>,
    state_type: TypeId,
    /// The `Arc<dyn StateCodec>` of the entity state.
    pub(crate) codec: Arc<dyn Any + Send + Sync>,
    pub(crate) indexes: Vec<IndexDefinition>,
    /// The key index, followed by `indexes`.
    pub(crate) declared: Vec<DeclaredIndex>,
    pub(crate) verdicts: IndexVerdicts,
    pub(crate) collections: Vec<CollectionDefinition>,
    pub(crate) delete_hooks: Vec<DeleteHook>,
    hub: OnceLock<Arc<BroadcastHub>>,
    /// The live queries that have watchers on this node.
    pub(crate) live_queries: Mutex<HashMap<Vec<u8>, Weak<dyn Any + Send + Sync>>>,
    /// Lets one shard at a time build its indexes, so that a build adds little latency to calls.
    pub(crate) sweeps: Semaphore,
    pub(crate) purges: Semaphore,
    /// Wakes the shards that report problems with indexes and queries.
    pub(crate) on_problem: Notify,
    query_failure: Mutex<Option<(Instant, String)>>,
    progress: tokio::sync::Mutex<Option<(Instant, Vec<IndexProgress>)>>,
}

debug_fields!(EntityModel { module });

impl EntityModel {
    /// Creates the model of a module. `version` is the application's version.
    fn new(module: &DurableModule<'_>, version: &str, store: &Arc<NodeStore>) -> Self {
        let keys = DeclaredIndex {
            name: KEY_INDEX,
            definition: KEY_INDEX_DEFINITION.into(),
            program: "outpost".into(),
            is_verified: true,
        };
        let mut declared = vec![keys];
        for index in &module.data.indexes {
            let build = blake3::hash(format!("{version} {}", disk::program_digest()).as_bytes());
            let program = build.to_hex()[..16].into();
            let definition = Arc::clone(&index.definition);
            declared.push(DeclaredIndex { name: index.name, definition, program, is_verified: false });
        }
        Self {
            module: module.name.into(),
            store: Arc::clone(store),
            state_type: module.state_type,
            codec: Arc::clone(&module.codec),
            indexes: module.data.indexes.clone(),
            declared,
            verdicts: IndexVerdicts::default(),
            collections: module.data.collections.clone(),
            delete_hooks: module.data.delete_hooks.clone(),
            hub: OnceLock::new(),
            live_queries: Mutex::default(),
            sweeps: Semaphore::new(1),
            purges: Semaphore::new(MAX_CONCURRENT_PURGES),
            on_problem: Notify::new(),
            query_failure: Mutex::default(),
            progress: tokio::sync::Mutex::default(),
        }
    }

    /// Connects the model to the node's broadcasts, which only exist once the node is running.
    pub(crate) fn attach(self: &Arc<Self>, hub: &Arc<BroadcastHub>) -> Arc<Self> {
        self.hub.get_or_init(|| Arc::clone(hub));
        Arc::clone(self)
    }

    pub(crate) fn has_delete_hook(&self) -> bool {
        !self.delete_hooks.is_empty()
    }

    pub(crate) fn hub(&self) -> &Arc<BroadcastHub> {
        self.hub.get().expect("a model is attached before a factory receives it")
    }

    /// Checks that the module declares a collection with this name and positions of type `P`.
    pub(crate) fn check_collection<P: IndexValue>(&self, name: &'static str) -> Result<(), QueryError> {
        if self.collections.iter().any(|it| it.name == name && it.position == P::KINDS) {
            return Ok(());
        }
        Err(QueryError::Undeclared { kind: "collection", name })
    }

    pub(crate) fn collection(&self, name: &str) -> Option<&CollectionDefinition> {
        self.collections.iter().find(|it| it.name == name)
    }

    /// Returns the indexes over the entities' states, as opposed to their rows.
    pub(crate) fn state_indexes(&self) -> impl Iterator<Item = &IndexDefinition> {
        self.indexes.iter().filter(|index| index.collection.is_none())
    }

    /// Returns the sorted values of an `Entity<T>` in all indexes over its state.
    pub(crate) fn values_of(&self, entity: &dyn Any) -> Result<Vec<IndexedValue>, IndexError> {
        let mut values = Vec::new();
        for index in self.state_indexes() {
            add_values(index, entity, &mut values)?;
        }
        values.sort_unstable();
        Ok(values)
    }

    /// Returns the progress of each declared index, starting with the key index.
    pub(crate) async fn progress(&self) -> Result<Vec<IndexProgress>, StoreError> {
        let mut cached = self.progress.lock().await;
        if let Some((read_at, progress)) = &*cached
            && read_at.elapsed() < PROGRESS_TTL
        {
            return Ok(progress.clone());
        }
        let stored = self.store.database.index_progress(&self.module).await?;
        let mut progress = Vec::new();
        for DeclaredIndex { name, definition, .. } in &self.declared {
            let found = stored.iter().find(|it| it.name == *name && *it.definition == **definition);
            let mut index = found.cloned().unwrap_or_else(|| IndexProgress {
                name: (*name).to_owned(),
                definition: definition.to_string(),
                ..IndexProgress::default()
            });
            index.is_ready &= self.verdicts.latest(name) != Some(false);
            progress.push(index);
        }
        *cached = Some((Instant::now(), progress.clone()));
        Ok(progress)
    }

    /// Records why a query failed. The reason is only shown to operators.
    pub(crate) fn report_query_failure(&self, text: String) {
        if self.query_failure().is_none() {
            tracing::error!(module = %self.module, "{text}");
        }
        *self.query_failure.lock() = Some((Instant::now(), text));
        self.on_problem.notify_waiters();
    }

    /// Returns the reason why a query has recently failed.
    pub(crate) fn query_failure(&self) -> Option<String> {
        let (failed_at, text) = self.query_failure.lock().clone()?;
        (failed_at.elapsed() < FAILURE_REPORT_DURATION).then_some(text)
    }
}

/// Appends the distinct values of an `Entity<T>` or a row in one index. Appends nothing if it returns an error.
pub(crate) fn add_values(
    index: &IndexDefinition,
    entity: &dyn Any,
    values: &mut Vec<IndexedValue>,
) -> Result<(), IndexError> {
    let name = index.name;
    let computed = catch_unwind(AssertUnwindSafe(|| (index.values)(entity)));
    let mut computed = computed.map_err(|panic| IndexError::Panicked { name, message: panic_text(&*panic) })?;
    computed.sort_unstable();
    computed.dedup();
    if computed.len() > MAX_VALUES {
        return Err(IndexError::TooManyValues { name, count: computed.len(), limit: MAX_VALUES });
    }
    if let Some(value) = computed.iter().find(|value| value.len() > MAX_VALUE_LEN) {
        return Err(IndexError::ValueTooLarge { name, size: value.len(), limit: MAX_VALUE_LEN });
    }
    let size = computed.iter().map(Vec::len).sum();
    if size > MAX_VALUES_BYTES {
        return Err(IndexError::ValuesTooLarge { name, size, limit: MAX_VALUES_BYTES });
    }
    for value in computed {
        values.push(IndexedValue { index: name.to_owned(), value, is_unique: index.is_unique });
    }
    Ok(())
}

/// The models of all durable modules in a program. Empty if the node has no store.
#[derive(Debug, Clone, Default)]
pub struct ProgramModels(Vec<Arc<EntityModel>>);

impl ProgramModels {
    pub fn new(modules: &[DurableModule<'_>], version: &str, store: Option<&Arc<NodeStore>>) -> Self {
        let Some(store) = store else { return Self::default() };
        Self(modules.iter().map(|module| Arc::new(EntityModel::new(module, version, store))).collect())
    }

    pub fn get(&self, module: &str) -> Option<&Arc<EntityModel>> {
        self.0.iter().find(|model| *model.module == *module)
    }

    /// Returns the modules whose entities a deleted prefix applies to.
    pub fn prefix_scope(&self) -> PrefixScope {
        let mut scope = PrefixScope::default();
        for model in &self.0 {
            scope.add(&model.module, model.has_delete_hook());
        }
        scope
    }

    /// Returns the models that `module` may use.
    pub fn visible_to(&self, module: &str, program: &[DurableModule<'_>]) -> VisibleModels {
        let own = self.get(module).cloned();
        let mut visible = VisibleModels { readable: own.iter().cloned().collect(), own };
        for other in program {
            let Some(model) = self.get(other.name) else { continue };
            if other.data.readers.iter().any(|reader| reader == module) {
                visible.readable.push(Arc::clone(model));
            }
        }
        visible
    }
}

/// The models that one module has access to.
#[derive(Debug, Default)]
pub struct VisibleModels {
    pub(crate) own: Option<Arc<EntityModel>>,
    /// The models that the module may query, starting with its own.
    readable: Vec<Arc<EntityModel>>,
}

impl VisibleModels {
    pub(crate) fn readable<T: 'static>(&self) -> Option<&Arc<EntityModel>> {
        self.readable.iter().find(|model| model.state_type == TypeId::of::<T>())
    }
}

#[cfg(test)]
mod tests {
    use outpost_module::data::StateType;

    use super::*;

    #[test]
    fn index_values_of_an_entity_are_limited() {
        for (count, is_allowed) in [(4096_u16, true), (4097, false)] {
            let index = IndexDefinition {
                name: "seats",
                state_type: StateType::of::<()>(),
                is_unique: false,
                definition: "(integer)".into(),
                components: &["integer"],
                collection: None,
                values: Arc::new(move |_| (0..count).map(|seat| seat.to_be_bytes().to_vec()).collect()),
            };
            assert_eq!(add_values(&index, &(), &mut Vec::new()).is_ok(), is_allowed, "{count} values");
        }
    }
}
