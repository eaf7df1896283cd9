//! Routing information for a module's events and one-way calls.

use std::{fmt::Debug, sync::Arc};

use indexmap::IndexMap;
use outpost_call::routing::channel::DeclaredCalls;
use outpost_module::{FactoryInputs, service::definition::EventAdapter};
use outpost_proto::{id::Timestamp, shard::Key};
use outpost_store::entry;
use tonic::Status;
use twox_hash::XxHash3_64;

use crate::{call::Call, routes::MethodRoutes};

/// The routing table for a module's outbox, shared by all of the module's instances on a node.
#[derive(Debug)]
pub struct OutboxRoutes {
    /// The sending module and the calls it has declared.
    pub sender: Arc<DeclaredCalls>,
    /// Method paths of the subscribers, indexed by event type.
    pub subscribers: IndexMap<String, Vec<String>>,
    /// The conversion of an event for each subscriber that is defined in Rust, indexed by method path.
    pub event_adapters: IndexMap<String, EventAdapter>,
    pub methods: Arc<MethodRoutes>,
    /// Starts delivering the calls that an instance's entities send. Returns `None` unless those are durable.
    pub start_dispatcher: fn(&mut FactoryInputs) -> Option<Arc<dyn OutboxBacklog>>,
}

/// The calls that a shard's entities have sent, and that have not been delivered yet.
pub trait OutboxBacklog: Debug + Send + Sync {
    /// Fails if the backlog for `method` has reached its limit.
    fn check_backlog(&self, method: &str) -> Result<(), Status>;
}

impl OutboxRoutes {
    /// Returns the lane that a call waits in, which is the name of the receiving module.
    pub fn lane<'a>(&'a self, call: &'a Call) -> &'a str {
        self.methods.module_of(&call.method)
    }

    /// Returns the stream ID for a call. Calls in the same lane with the same stream ID are delivered in order.
    ///
    /// For an ordered call, this is a hash of the sending and receiving keys. An unkeyed receiver is treated as having a
    /// single key.
    pub fn stream(&self, sender: &Key, call: &Call, deadline: Option<Timestamp>) -> Vec<u8> {
        if call.is_unordered(&self.methods) {
            return entry::unique_stream(deadline);
        }
        let receiver = self.methods.receiver_key(&call.method, &call.request);
        let seed = XxHash3_64::oneshot(sender.as_bytes());
        XxHash3_64::oneshot_with_seed(seed, receiver.as_ref().map_or(&[], Key::as_bytes)).to_be_bytes().to_vec()
    }
}
