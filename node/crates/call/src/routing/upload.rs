//! Tracks the part of a request that is still being received when its call starts.

use std::{
    future::ready,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    activity::{ConnectionActivity, RunningCall},
    memory::Reservation,
};

/// The state of a request body as it is received by the listener.
#[derive(Default)]
pub enum Upload {
    /// The messages are in the request body, and the sender is trusted.
    #[default]
    Trusted,
    /// A future that resolves to the single length-prefixed request message and its memory reservation. The call does
    /// not acquire any limited resources until the message has arrived.
    Message(BoxFuture<'static, Result<(Bytes, Reservation), Status>>),
    /// The single message has been received in full. It is also available as the request body.
    Whole(Bytes),
    /// The messages are streamed through the request body, which may later turn out to be invalid.
    Stream(Arc<RequestStream>),
}

impl Upload {
    /// Reads any available data, and returns `true` if the single request message is still incomplete.
    pub fn is_incomplete(&mut self) -> bool {
        let Self::Message(message) = self else { return false };
        let Some(received) = message.now_or_never() else { return true };
        // A completed future can't be polled again, so store its output in a new one.
        *message = ready(received).boxed();
        false
    }
}

/// State shared between a request stream and its call.
#[derive(Debug, Default)]
pub struct RequestStream {
    fault: OnceLock<Status>,
    /// Cancelled when the node reclaims the stream's memory for other calls.
    pub evicted: CancellationToken,
    /// The connection, if any, to mark as busy once the first message is sent or received.
    pub connection: OnceLock<Arc<ConnectionActivity>>,
    running: OnceLock<RunningCall>,
}

impl RequestStream {
    /// Marks the connection as busy. Called whenever a message is sent or received.
    pub fn begin(&self) {
        if let Some(connection) = self.connection.get() {
            self.running.get_or_init(|| connection.run());
        }
    }

    pub fn fail(&self, status: Status) {
        self.fault.get_or_init(|| status);
    }

    /// Returns the error that occurred in the request stream, if any.
    ///
    /// This error becomes the status of the call, regardless of what the module returns. A module on another node sees
    /// only an interrupted stream.
    pub fn fault(&self) -> Option<Status> {
        self.fault.get().cloned()
    }
}
