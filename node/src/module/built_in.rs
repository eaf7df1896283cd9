//! The modules that Outpost adds to an application to store and deliver its calls.

use outpost_entity::{delivery::queues_module, entities::CallStore};
use outpost_module::queue_options::QUEUES_MODULE;
use outpost_proto::cluster::v1::queues_server::SERVICE_NAME;

use super::{Module, program::Dependency};

impl Module {
    /// Returns the companion module that delivers this module's events, if this module manages its own tables.
    ///
    /// The publisher may run on many hosts, but ordered delivery requires a single owner. The companion acts as that
    /// owner, and is protected by a lease and fencing.
    pub(crate) fn dispatcher(&self) -> Option<Self> {
        if self.events.is_empty() || self.uses_store() {
            return None;
        }
        let name = format!("{}-outbox", self.name);
        let mut dispatcher = Self::worker(&name, async |_: CallStore| Ok::<_, outpost_core::BoxError>(()));
        dispatcher.delivers_for = Some(self.name.clone());
        Some(dispatcher)
    }

    /// Returns `true` if the module enqueues calls, or limits the calls to one of its methods.
    pub(crate) fn needs_queues(&self) -> bool {
        self.depends_on.contains(&Dependency::Service(SERVICE_NAME)) || self.queues.iter().any(|it| it.has_limits())
    }

    pub(crate) fn built_in_queues() -> Self {
        Self::new(QUEUES_MODULE, queues_module::new)
    }
}
