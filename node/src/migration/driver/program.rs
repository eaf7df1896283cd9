//! Shows a driver's modules and instances to the routes.

use std::collections::{BTreeMap, HashMap};

use outpost_placement::{
    destination::LocalState,
    migration::{Core, InstanceId},
};
use outpost_proto::id::ModuleName;

use super::{Runnable, instance::Instance};
use crate::routing::{Program, Routable};

/// The parts of a driver that say what runs on this node.
pub(super) struct LocalProgram<'a> {
    pub(super) modules: &'a BTreeMap<ModuleName, Runnable>,
    pub(super) core: &'a Core,
    pub(super) instances: &'a HashMap<InstanceId, Instance>,
}

impl Program for LocalProgram<'_> {
    fn names(&self) -> impl ExactSizeIterator<Item = &ModuleName> {
        self.modules.keys()
    }

    fn hosted(&self) -> impl Iterator<Item = ModuleName> {
        self.core.instances().into_keys()
    }

    fn get(&self, name: &ModuleName) -> Option<Routable<'_>> {
        let Runnable { shard, slots, supervisor, .. } = self.modules.get(name)?;
        let mut module = Routable { shard, slots, supervisor, own: LocalState::Nothing, instance: None, services: &[] };
        let Some((id, own)) = self.core.instance_of(name) else { return Some(module) };
        module.own = own;
        if let Some(instance) = self.instances.get(&id) {
            module.instance = Some(id);
            module.services = &instance.services;
            // The core does not see a restart.
            if own == LocalState::Instance && instance.down.is_some() {
                module.own = LocalState::Restarting;
            }
        }
        Some(module)
    }
}
