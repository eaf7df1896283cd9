//! Stands in for `enabled.rs` without the `entities` feature, when no module can have any.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;
use outpost_call::host::entity_admin::StoreAdmin;
use outpost_jobs::{outbox_routes::OutboxBacklog, sample::StoredCall};
use outpost_module::{FactoryInputs, broadcast::hub::BroadcastHub};
use outpost_placement::{Node, State};
use outpost_proto::id::ModuleName;
use outpost_server::moves::ModuleRuntime;
use outpost_store::{database::StoreDatabase, engine::StoreError, node_store::NodeStore};
use tokio::sync::watch;

use crate::module::Module;

#[derive(Clone)]
pub(crate) struct ProgramEntities;

impl ProgramEntities {
    pub(crate) fn new(_: &[Module], _: &str, _: Option<&Arc<NodeStore>>) -> Self {
        Self
    }

    pub(crate) fn catalog(&self, _: &Arc<NodeStore>, _: &ModuleName) -> Option<Arc<dyn StoreAdmin>> {
        None
    }

    pub(crate) fn share<'a>(&self, _: &[Module], _: impl Iterator<Item = &'a ModuleRuntime>, _: &Arc<BroadcastHub>) {}

    pub(crate) async fn verify_indexes(self, _: ModuleName, _: Arc<[String]>) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }

    pub(crate) async fn check_indexes(self, _: ModuleName) -> Result<BTreeMap<String, String>, StoreError> {
        Ok(BTreeMap::new())
    }

    pub(crate) fn verifiers(&self, _: &watch::Receiver<Arc<State>>, _: &Node) -> Vec<BoxFuture<'static, ()>> {
        Vec::new()
    }
}

pub(crate) fn start_dispatcher(_: &mut FactoryInputs) -> Option<Arc<dyn OutboxBacklog>> {
    None
}

pub(crate) async fn stored_reminders(_: &StoreDatabase, _: &str) -> Result<Vec<StoredCall>, StoreError> {
    Ok(Vec::new())
}
