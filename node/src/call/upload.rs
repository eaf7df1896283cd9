//! The part of a request that has yet to come when its call begins.

use std::{
    future::ready,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    activity::{Activity, RunningCall},
    memory::Reservation,
};

/// The messages of a request, as its listener receives them.
#[derive(Default)]
pub(crate) enum Upload {
    /// The body of the request has them, and its sender is trusted.
    #[default]
    Trusted,
    /// The only message, with its prefix and its room in memory. The call takes nothing scarce before it is there.
    Message(BoxFuture<'static, Result<(Bytes, Reservation), Status>>),
    /// The only message, once it has come. The body of the request has it too.
    Whole(Bytes),
    /// The body of the request has them, and may turn out to have a fault.
    Stream(Arc<RequestStream>),
}

impl Upload {
    /// Reads what has arrived. Returns whether the call would have to wait for its only message.
    pub(crate) fn is_late(&mut self) -> bool {
        let Self::Message(message) = self else { return false };
        let Some(received) = message.now_or_never() else { return true };
        *message = ready(received).boxed();
        false
    }
}

/// The facts that a stream of requests shares with its call.
#[derive(Debug, Default)]
pub(crate) struct RequestStream {
    fault: OnceLock<Status>,
    /// Cancelled when the node takes the stream's memory for other calls.
    pub(crate) evicted: CancellationToken,
    /// The connection, if the call is to keep it busy from its first message on.
    pub(crate) connection: OnceLock<Arc<Activity>>,
    running: OnceLock<RunningCall>,
}

impl RequestStream {
    /// Notes that a message has passed, in either direction.
    pub(crate) fn begin(&self) {
        if let Some(connection) = self.connection.get() {
            self.running.get_or_init(|| connection.run());
        }
    }

    pub(crate) fn fail(&self, status: Status) {
        self.fault.get_or_init(|| status);
    }

    /// Returns the fault in the stream, once there is one. It is the status of the call, whatever the module makes of it. A
    /// module on another node sees only a stream that breaks off.
    pub(crate) fn fault(&self) -> Option<Status> {
        self.fault.get().cloned()
    }
}
