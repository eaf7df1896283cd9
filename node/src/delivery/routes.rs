//! Routing information for a module's events and one-way calls.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::{id::ModuleName, shard::Key};
use twox_hash::XxHash3_64;

use super::call::Call;
use crate::{
    call::{channel::DeclaredCalls, shard::key_field::KeyReader},
    store::dialect::Dialect,
};

/// The routing table for a module's outbox, shared by all of the module's instances on a node.
#[derive(Debug)]
pub(crate) struct OutboxRoutes {
    /// The sending module and the calls it has declared.
    pub(crate) sender: Arc<DeclaredCalls>,
    /// The module that runs the dispatcher. This is normally the sender, but a sender that manages its own tables uses
    /// a companion module instead.
    pub(crate) dispatcher: ModuleName,
    /// Method paths of the subscribers, indexed by event type.
    pub(crate) subscribers: BTreeMap<String, Vec<String>>,
    /// Receiving modules, indexed by service name.
    pub(crate) receivers: BTreeMap<String, ReceiverModule>,
    /// Key extractors, indexed by method path.
    pub(crate) keys: BTreeMap<String, KeyReader>,
    /// SQL dialect of the node's store, if one is configured.
    pub(crate) dialect: Option<Dialect>,
}

/// A module that can be the target of an outbox entry.
#[derive(Debug)]
pub(crate) struct ReceiverModule {
    pub(crate) module: String,
    /// Whether the module is checkpointed, meaning that a crash can undo a call it has already acknowledged.
    pub(crate) is_checkpointed: bool,
}

impl OutboxRoutes {
    pub(super) fn has_own_tables(&self) -> bool {
        self.sender.module != self.dispatcher
    }

    fn receiver(&self, method: &str) -> Option<&ReceiverModule> {
        self.receivers.get(method.split('/').nth(1)?)
    }

    /// Returns the name of the module that implements `method`, or `method` itself if it is unknown.
    pub(crate) fn module_of<'a>(&'a self, method: &'a str) -> &'a str {
        self.receiver(method).map_or(method, |receiver| &receiver.module)
    }

    pub(crate) fn is_checkpointed(&self, method: &str) -> bool {
        self.receiver(method).is_some_and(|receiver| receiver.is_checkpointed)
    }

    /// Returns the stream ID for a call, which is a hash of the sending and receiving keys.
    ///
    /// Calls to the same module with the same stream ID are delivered in order. An unkeyed receiver is treated as
    /// having a single key.
    pub(crate) fn stream(&self, sender: &Key, call: &Call) -> Vec<u8> {
        let receiver = self.keys.get(&call.method).and_then(|reader| reader.read(&call.request).ok());
        let seed = XxHash3_64::oneshot(sender.as_bytes());
        XxHash3_64::oneshot_with_seed(seed, receiver.as_ref().map_or(&[], Key::as_bytes)).to_be_bytes().to_vec()
    }
}
