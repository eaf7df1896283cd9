//! Knows who receives the events and one-way calls of a module, and which of them must stay in order.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::{id::ModuleName, shard::Key};
use twox_hash::XxHash3_64;

use super::call::Call;
use crate::{
    call::{channel::DeclaredCalls, shard::key_field::KeyReader},
    store::dialect::Dialect,
};

/// The routes of a module's outbox. All its instances on a node share them.
#[derive(Debug)]
pub(crate) struct Routes {
    /// The module that sends.
    pub(crate) sender: Arc<DeclaredCalls>,
    /// The module that delivers. It is a companion of the sender, if that has its own tables.
    pub(crate) dispatcher: ModuleName,
    /// The paths of the subscribers of each event.
    pub(crate) subscribers: BTreeMap<String, Vec<String>>,
    /// The module of each service.
    pub(crate) receivers: BTreeMap<String, Receiver>,
    /// The reader of each method's key, by the method's path.
    pub(crate) keys: BTreeMap<String, KeyReader>,
    /// The kind of the node's store, if it has one.
    pub(crate) dialect: Option<Dialect>,
}

/// A module that may receive calls.
#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) module: String,
    /// Whether a crash can undo a call that the module has acknowledged.
    pub(crate) is_checkpointed: bool,
}

impl Routes {
    pub(super) fn has_own_tables(&self) -> bool {
        self.sender.module != self.dispatcher
    }

    fn receiver(&self, method: &str) -> Option<&Receiver> {
        self.receivers.get(method.split('/').nth(1)?)
    }

    /// Returns the name of the module that has a method.
    pub(crate) fn module_of<'a>(&'a self, method: &'a str) -> &'a str {
        self.receiver(method).map_or(method, |receiver| &receiver.module)
    }

    pub(crate) fn is_checkpointed(&self, method: &str) -> bool {
        self.receiver(method).is_some_and(|receiver| receiver.is_checkpointed)
    }

    /// Returns the stream of a call: a hash of the sending key and the receiving key. The calls of one stream to one module are
    /// delivered in order. A module without keys counts as a single key.
    pub(crate) fn stream(&self, sender: &Key, call: &Call) -> Vec<u8> {
        let receiver = self.keys.get(&call.method).and_then(|reader| reader.read(&call.request).ok());
        let seed = XxHash3_64::oneshot(sender.as_bytes());
        XxHash3_64::oneshot_with_seed(seed, receiver.as_ref().map_or(&[], Key::as_bytes)).to_be_bytes().to_vec()
    }
}
