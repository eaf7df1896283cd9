//! Changes a registered module for a test.

use std::sync::Arc;

use futures_util::{FutureExt as _, TryFutureExt as _, future};
use outpost_placement::{Count, Kind};

use super::{BuiltService, ErasedFactory, Module, ServiceSet, state_class::StateClass};
use crate::BoxError;

impl Module {
    /// Lets each instance share these servers, which then need no state to move. The module's settings stay valid.
    pub(crate) fn fake(&mut self, servers: impl ServiceSet + Clone + Sync) {
        let shared = move || future::ok::<_, BoxError>(servers.clone());
        self.factory = ErasedFactory::new(shared, self.factory.config, ServiceSet::into_built);
        self.resources.clear();
        self.state = Some(StateClass::None);
        self.states.clear();
        self.versioned = None;
        self.sharding = None;
        if self.kind == Kind::External {
            self.kind = Kind::Replicated(Count::Every);
        }
    }

    /// Makes the module's services take no direct calls.
    pub(crate) fn encode_all_calls(&mut self) {
        let build = Arc::clone(&self.factory.build);
        self.factory.build = Arc::new(move |supply| build(supply).map_ok(without_direct_calls).boxed());
    }
}

fn without_direct_calls(services: Vec<BuiltService>) -> Vec<BuiltService> {
    services.into_iter().map(|built| BuiltService { local: built.local.without_direct(), ..built }).collect()
}
