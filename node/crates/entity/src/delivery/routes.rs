//! Routing information for a module's events and one-way calls.

use std::sync::Arc;

use indexmap::{IndexMap, IndexSet};
use outpost_call::call::{channel::DeclaredCalls, shard::key_field::KeyReader};
use outpost_core::config::SchemaName;
use outpost_module::{queue_options::QueueOptions, service::definition::EventAdapter};
use outpost_proto::{
    id::{ModuleName, Timestamp},
    shard::Key,
};
use outpost_store::entry;
use twox_hash::XxHash3_64;

use super::call::Call;

/// The routing table for a module's outbox, shared by all of the module's instances on a node.
#[derive(Debug)]
pub struct OutboxRoutes {
    /// The sending module and the calls it has declared.
    pub sender: Arc<DeclaredCalls>,
    /// The module that runs the dispatcher. This is normally the sender, but a sender that manages its own tables uses
    /// a companion module instead.
    pub dispatcher: ModuleName,
    /// Method paths of the subscribers, indexed by event type.
    pub subscribers: IndexMap<String, Vec<String>>,
    /// The conversion of an event for each subscriber that is defined in Rust, indexed by method path.
    pub event_adapters: IndexMap<String, EventAdapter>,
    /// Names of the receiving modules, indexed by service name.
    pub receivers: IndexMap<String, String>,
    /// Key extractors, indexed by method path.
    pub keys: IndexMap<String, KeyReader>,
    /// The declared queues, indexed by method path.
    pub queues: IndexMap<String, Arc<QueueOptions>>,
    /// Paths of the methods that commit their change and the end of the call in one transaction.
    pub transactional: IndexSet<String>,
    /// The sender's methods that receive replies whose own method is missing, indexed by service name.
    pub reply_fallbacks: IndexMap<String, String>,
    /// The schema of the node's store, or `None` if the node doesn't use PostgreSQL.
    pub postgres_schema: Option<SchemaName>,
}

impl OutboxRoutes {
    pub(super) fn has_own_tables(&self) -> bool {
        self.sender.module != self.dispatcher
    }

    /// Returns the sender's method that receives the replies to a `method` that this version doesn't have.
    pub(super) fn reply_fallback(&self, method: &str) -> Option<&String> {
        self.reply_fallbacks.get(service_of(method))
    }

    /// Returns the routing key of an encoded request, or `None` if the method has no key.
    pub(super) fn receiver_key(&self, method: &str, request: &[u8]) -> Option<Key> {
        self.keys.get(method)?.read(request).ok()
    }

    /// Returns the lane that a call waits in: `MODULE`, or `MODULE/SERVICE/METHOD#KEY` if its queue has limits or a key.
    pub(crate) fn lane(&self, call: &Call) -> String {
        let module = self.module_of(&call.method);
        match self.queues.get(&call.method) {
            Some(queue) if queue.has_limits() || queue.key.is_some() => {
                let key = XxHash3_64::oneshot(queue.key_of(&call.request).as_bytes());
                format!("{module}{}#{key:x}", call.method)
            }
            _ => module.to_owned(),
        }
    }

    /// Returns the name of the module that implements `method`, or `method` itself if it is unknown.
    pub(crate) fn module_of<'a>(&'a self, method: &'a str) -> &'a str {
        self.receivers.get(service_of(method)).map_or(method, String::as_str)
    }

    /// Returns the stream ID for a call. Calls in the same lane with the same stream ID are delivered in order.
    ///
    /// For an ordered call, this is a hash of the sending and receiving keys. An unkeyed receiver is treated as having a
    /// single key.
    pub(crate) fn stream(&self, sender: &Key, call: &Call, deadline: Option<Timestamp>) -> Vec<u8> {
        let is_unordered = call.options.is_unordered
            || call.options.start.is_some()
            || deadline.is_some()
            || self.queues.get(&call.method).is_some_and(|queue| queue.is_unordered);
        if is_unordered {
            return entry::unique_stream(deadline);
        }
        let receiver = self.receiver_key(&call.method, &call.request);
        let seed = XxHash3_64::oneshot(sender.as_bytes());
        XxHash3_64::oneshot_with_seed(seed, receiver.as_ref().map_or(&[], Key::as_bytes)).to_be_bytes().to_vec()
    }
}

fn service_of(method: &str) -> &str {
    method.split('/').nth(1).unwrap_or_default()
}
