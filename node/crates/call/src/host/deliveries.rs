//! Interfaces that the admin API uses to inspect and manage a shard's events, one-way calls, reminders and jobs.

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

use super::inbox::CommandQueue;

/// Administrative access to one source of deliveries. These methods never run module code.
pub trait DeliverySource: fmt::Debug + Send + Sync {
    fn kind(&self) -> DeliveryKind;
    fn backlogs(&self) -> Vec<Backlog>;
    /// Lists up to `limit` pending deliveries. Deliveries that can be listed directly from the store are omitted.
    ///
    /// The returned entries do not have their shard filled in.
    fn list(&self, selection: &DeliverySelector, limit: usize) -> DeliveriesResponse;
    fn commands(&self) -> &CommandQueue<(DeliverySelector, Action)>;
}

/// The delivery sources registered by one module instance. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct DeliverySources(Arc<Mutex<Vec<Weak<dyn DeliverySource>>>>);

impl DeliverySources {
    /// Registers a source. A weak reference avoids a cycle, since each source owns the context that holds this list.
    pub fn add(&self, source: Weak<dyn DeliverySource>) {
        self.0.lock().push(source);
    }

    pub fn all(&self) -> Vec<Arc<dyn DeliverySource>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub fn backlogs(&self) -> Vec<Backlog> {
        self.all().iter().flat_map(|source| source.backlogs()).collect()
    }
}

/// A filter for deliveries, as specified by an operator. The default filter matches everything.
#[derive(Debug, Clone, Default)]
pub struct DeliverySelector {
    /// Name of the [`DeliveryKind`] to match.
    pub kind: Option<String>,
    pub key: Option<Key>,
    /// Reminder name, job name or method path to match.
    pub name: Option<String>,
    pub only_dead_letters: bool,
}

impl DeliverySelector {
    pub fn new(filter: Option<&DeliveryFilter>, only_dead_letters: bool) -> Self {
        let DeliveryFilter { kind, key, name } = filter.cloned().unwrap_or_default();
        Self {
            kind: (!kind.is_empty()).then_some(kind),
            key: (!key.is_empty()).then(|| Key::new(&key)),
            name: (!name.is_empty()).then_some(name),
            only_dead_letters,
        }
    }

    pub fn has_kind(&self, kind: DeliveryKind) -> bool {
        self.kind.as_ref().is_none_or(|wanted| wanted == kind.as_str())
    }

    pub fn matches(&self, key: Option<&Key>, name: &str, is_dead_letter: bool) -> bool {
        self.key.as_ref().is_none_or(|wanted| Some(wanted) == key)
            && self.name.as_ref().is_none_or(|wanted| wanted == name)
            && (is_dead_letter || !self.only_dead_letters)
    }
}
