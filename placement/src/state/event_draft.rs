//! Defines [`EventDraft`]: what a command has to say about its change.

use std::borrow::Cow;

use outpost_proto::id::{ModuleName, NodeId};

/// An event without the index, the time and the author of its entry.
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

    /// Appends the reason to the text, unless it is empty.
    pub(super) fn because(self, why: &str) -> Self {
        if why.is_empty() { self } else { Self { text: format!("{}: {why}", self.text), ..self } }
    }
}
