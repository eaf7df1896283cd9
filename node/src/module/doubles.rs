//! Test doubles for registered modules.

use std::sync::Arc;

use futures_util::{FutureExt as _, TryFutureExt as _, future};
use outpost_core::BoxError;
use outpost_module::{BuiltService, ErasedFactory, ServiceSet, state_class::StateClass};
use outpost_placement::{HostingKind, ReplicaCount};

use super::Module;

impl Module {
    /// Replaces the module's services with `servers`.
    ///
    /// All instances share the same servers, so the module becomes stateless. Its configuration is still accepted.
    pub(crate) fn fake(&mut self, servers: impl ServiceSet + Clone + Sync) {
        self.factory = ErasedFactory::new(
            move || future::ok::<_, BoxError>(servers.clone()),
            self.factory.config,
            ServiceSet::into_built,
        );
        // The routes are kept, and still need their resources.
        if self.routes.is_none() {
            self.resources.clear();
        }
        self.sends = false;
        self.data.indexes.clear();
        self.data.collections.clear();
        self.data.delete_hooks.clear();
        self.state = Some(StateClass::None);
        self.states.clear();
        self.versioned = None;
        self.sharding = None;
        if self.kind == HostingKind::External {
            self.kind = HostingKind::Replicated(ReplicaCount::Every);
        }
    }

    /// Makes a module of entities in-memory and unsharded, without conflicting with builder calls that say otherwise.
    pub(crate) fn clear_entity_defaults(&mut self) {
        self.state = Some(StateClass::Ephemeral);
        self.sharding = None;
    }

    /// Disables direct calls to the module's services, so that every call is encoded.
    pub(crate) fn encode_all_calls(&mut self) {
        for factory in [&mut self.factory].into_iter().chain(&mut self.routes) {
            let build = Arc::clone(&factory.build);
            factory.build = Arc::new(move |inputs| build(inputs).map_ok(without_direct_calls).boxed());
        }
    }
}

fn without_direct_calls(services: Vec<BuiltService>) -> Vec<BuiltService> {
    services.into_iter().map(|built| BuiltService { local: built.local.without_direct(), ..built }).collect()
}
