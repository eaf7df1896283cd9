//! The module that Outpost adds to an application to deliver the events of a module with its own tables.

use outpost_entity::entities::CallStore;

use super::Module;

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
}
