//! Changes a registered module for a test.

use std::sync::Arc;

use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{self, BoxFuture},
};
use outpost_placement::{Count, Kind};

use super::{BuiltService, ErasedFactory, Module, ServiceSet, Supply, factory, state_class::StateClass};
use crate::{BoxError, config::ModuleConfig};

impl Module {
    /// Lets each instance share these servers, which then need no state to move. The module's settings stay valid.
    pub(crate) fn fake(&mut self, servers: impl ServiceSet + Clone + Sync) {
        let shared = move || future::ok::<_, BoxError>(servers.clone());
        self.factory = factory::erase(shared, self.factory.config().copied(), ServiceSet::into_built);
        self.resources.clear();
        self.state = Some(StateClass::None);
        self.states.clear();
        self.versioned = None;
        self.sharding = None;
        if self.kind == Kind::External {
            self.kind = Kind::Replicated(Count::Every);
        }
    }

    pub(crate) fn encode_all_calls(&mut self) {
        self.factory = Arc::new(EncodingFactory(Arc::clone(&self.factory)));
    }
}

/// A factory whose services take no direct calls.
struct EncodingFactory(Arc<dyn ErasedFactory>);

impl ErasedFactory for EncodingFactory {
    fn config(&self) -> Option<&ModuleConfig> {
        self.0.config()
    }

    fn build(&self, supply: Supply) -> BoxFuture<'static, Result<Vec<BuiltService>, BoxError>> {
        let encoded = |built: BuiltService| BuiltService { local: built.local.without_direct(), ..built };
        self.0.build(supply).map_ok(move |services| services.into_iter().map(encoded).collect()).boxed()
    }
}
