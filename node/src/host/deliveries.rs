//! Gives operators access to the events, one-way calls, reminders and jobs of a shard.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, DeliveryFilter, change_deliveries_request::Action},
    delivery::DeliveryKind,
    shard::Key,
};
use parking_lot::Mutex;

use super::inbox::Inbox;

/// The operators' view of one source of deliveries. Runs no code of the module.
pub(crate) trait DeliverySource: fmt::Debug + Send + Sync {
    fn kind(&self) -> DeliveryKind;
    fn backlogs(&self) -> Vec<Backlog>;
    /// Returns the next deliveries, without their shard. Leaves out those that are listed from the store.
    fn list(&self, selection: &Selection, limit: usize) -> DeliveriesResponse;
    fn orders(&self) -> &Inbox<(Selection, Action)>;
}

/// The sources of one instance. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeliverySources(Arc<Mutex<Vec<Weak<dyn DeliverySource>>>>);

impl DeliverySources {
    /// Adds a source. The reference is weak, since a source owns the context that has this list.
    pub(crate) fn add(&self, source: Weak<dyn DeliverySource>) {
        self.0.lock().push(source);
    }

    pub(crate) fn all(&self) -> Vec<Arc<dyn DeliverySource>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn backlogs(&self) -> Vec<Backlog> {
        self.all().iter().flat_map(|source| source.backlogs()).collect()
    }
}

/// The deliveries that an operator asks about. The default is all.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    /// The name of a [`DeliveryKind`].
    pub(crate) kind: Option<String>,
    pub(crate) key: Option<Key>,
    /// The name of a reminder or a job, or the path of a call's method.
    pub(crate) name: Option<String>,
    pub(crate) only_dead_letters: bool,
}

impl Selection {
    pub(crate) fn new(filter: Option<&DeliveryFilter>, only_dead_letters: bool) -> Self {
        let DeliveryFilter { kind, key, name } = filter.cloned().unwrap_or_default();
        Self {
            kind: (!kind.is_empty()).then_some(kind),
            key: (!key.is_empty()).then(|| Key::new(&key)),
            name: (!name.is_empty()).then_some(name),
            only_dead_letters,
        }
    }

    pub(crate) fn has_kind(&self, kind: DeliveryKind) -> bool {
        self.kind.as_ref().is_none_or(|wanted| wanted == kind.as_str())
    }

    pub(crate) fn matches(&self, key: Option<&Key>, name: &str, is_dead_letter: bool) -> bool {
        self.key.as_ref().is_none_or(|wanted| Some(wanted) == key)
            && self.name.as_ref().is_none_or(|wanted| wanted == name)
            && (is_dead_letter || !self.only_dead_letters)
    }
}
