//! Connects the entities of a program to its node.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::{context::reads::EntityChanges, host::entity_admin::StoreAdmin};
use outpost_entity::{ProgramModels, StoreCatalog, entity_changes};
use outpost_module::broadcast::hub::BroadcastHub;
use outpost_placement::{Node, State};
use outpost_proto::id::ModuleName;
use outpost_server::moves::ModuleRuntime;
use outpost_store::{engine::StoreError, node_store::NodeStore};
use tokio::sync::watch;

use crate::module::Module;
pub(crate) use outpost_entity::{start_dispatcher, stored_reminders};

/// The durable entities of a program's modules. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ProgramEntities(ProgramModels);

impl ProgramEntities {
    pub(crate) fn new(modules: &[Module], version: &str, store: Option<&Arc<NodeStore>>) -> Self {
        let durable: Vec<_> = modules.iter().filter_map(Module::as_durable).collect();
        Self(ProgramModels::new(&durable, version, store))
    }

    /// Returns the admin API's access to what a module has stored.
    pub(crate) fn catalog(&self, store: &Arc<NodeStore>, module: &ModuleName) -> Option<Arc<dyn StoreAdmin>> {
        Some(Arc::new(StoreCatalog::new(store, module.clone(), self.0.get(module.as_str()))))
    }

    /// Lets each module query the entities that it may read, and live pages watch those that they have read.
    pub(crate) fn share<'a>(
        &self,
        modules: &[Module],
        runtimes: impl Iterator<Item = &'a ModuleRuntime>,
        hub: &Arc<BroadcastHub>,
    ) {
        let durable: Vec<_> = modules.iter().filter_map(Module::as_durable).collect();
        for runtime in runtimes {
            let name = runtime.supervisor.module().clone();
            runtime.shared.insert(Arc::new(self.0.visible_to(name.as_str(), &durable)));
            runtime.shared.insert(Arc::new(self.0.prefix_scope()));
            // The hub must not be kept alive by a module that its subscribers may refer to.
            let hub = Arc::downgrade(hub);
            let changes = EntityChanges(Arc::new(move |key| match hub.upgrade() {
                Some(hub) => entity_changes(&hub, name.as_str(), key),
                None => Box::pin(futures_util::stream::pending()),
            }));
            runtime.supervisor.info.entity_changes.get_or_init(|| changes);
        }
    }

    /// Returns the builds of a module's indexes that match this program. Those in `known` are not compared again.
    pub(crate) async fn verify_indexes(
        self,
        module: ModuleName,
        known: Arc<[String]>,
    ) -> Result<Vec<String>, StoreError> {
        let Some(model) = self.0.get(module.as_str()) else { return Ok(Vec::new()) };
        model.verify_indexes(&known).await
    }

    /// Returns each index of a module that this program cannot build, with the reason.
    pub(crate) async fn check_indexes(self, module: ModuleName) -> Result<BTreeMap<String, String>, StoreError> {
        let Some(model) = self.0.get(module.as_str()) else { return Ok(BTreeMap::new()) };
        model.check_indexes().await
    }

    /// Returns a task for each module that verifies the later builds of its indexes.
    pub(crate) fn verifiers(&self, states: &watch::Receiver<Arc<State>>, record: &Node) -> Vec<BoxFuture<'static, ()>> {
        let models = record.modules.keys().filter_map(|module| self.0.get(module.as_str()));
        models.map(|model| Arc::clone(model).keep_indexes_verified(states.clone(), record.clone()).boxed()).collect()
    }
}
