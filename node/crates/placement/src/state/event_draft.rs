//! A builder for the event that describes the effect of a command.

use std::borrow::Cow;

use outpost_proto::id::{ModuleName, NodeId};

/// An event that has not yet been stamped with the index, time and author of its log entry.
#[derive(Debug)]
pub(super) struct EventDraft {
    pub(super) kind: Cow<'static, str>,
    pub(super) module: Option<ModuleName>,
    pub(super) node: Option<NodeId>,
    pub(super) text: String,
}

impl EventDraft {
    pub(super) fn new(kind: &'static str, text: String) -> Self {
        Self { kind: kind.into(), module: None, node: None, text }
    }

    pub(super) fn on(self, node: &NodeId) -> Self {
        Self { node: Some(node.clone()), ..self }
    }

    pub(super) fn about(self, module: &ModuleName) -> Self {
        Self { module: Some(module.clone()), ..self }
    }

    /// Appends a reason to the event text. Does nothing if the reason is empty.
    pub(super) fn because(self, reason: &str) -> Self {
        if reason.is_empty() { self } else { Self { text: format!("{}: {reason}", self.text), ..self } }
    }
}
