//! Exposes the driver's modules and instances to the routing layer.

use std::collections::{BTreeMap, HashMap};

use outpost_placement::{
    destination::LocalState,
    moves::{InstanceId, MoveCore},
};
use outpost_proto::id::ModuleName;

use super::{ModuleRuntime, instance::Instance};
use crate::routing::{ModuleLookup, Routable};

/// A borrowed view of the modules and instances on this node.
pub(super) struct LocalProgram<'a> {
    pub(super) modules: &'a BTreeMap<ModuleName, ModuleRuntime>,
    pub(super) core: &'a MoveCore,
    pub(super) instances: &'a HashMap<InstanceId, Instance>,
}

impl ModuleLookup for LocalProgram<'_> {
    fn names(&self) -> impl ExactSizeIterator<Item = &ModuleName> {
        self.modules.keys()
    }

    fn hosted(&self) -> impl Iterator<Item = ModuleName> {
        self.core.instances().into_keys()
    }

    fn get(&self, name: &ModuleName) -> Option<Routable<'_>> {
        let ModuleRuntime { shard, slots, supervisor, .. } = self.modules.get(name)?;
        let mut module = Routable { shard, slots, supervisor, own: LocalState::Nothing, instance: None, services: &[] };
        let Some((id, own)) = self.core.instance_of(name) else { return Some(module) };
        module.own = own;
        if let Some(instance) = self.instances.get(&id) {
            module.instance = Some(id);
            module.services = &instance.services;
            // Restarts are invisible to the core, so they have to be detected here.
            if own == LocalState::Instance && instance.down.is_some() {
                module.own = LocalState::Restarting;
            }
        }
        Some(module)
    }
}
