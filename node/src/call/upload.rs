//! The part of a request that has yet to come when its call begins.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tonic::Status;

use super::memory::Reservation;

/// The messages of a request, as its listener receives them.
#[derive(Default)]
pub(crate) enum Upload {
    /// The body of the request has them, and its sender is trusted.
    #[default]
    Trusted,
    /// The only message, with its prefix and its room in memory. The call takes nothing scarce before it is there.
    Message(BoxFuture<'static, Result<(Bytes, Reservation), Status>>),
    /// The body of the request has them, and may turn out to have a fault.
    Stream(RequestFault),
}

/// The fault in a stream of requests, once there is one. It is the status of the call, whatever the module makes of it.
/// A module on another node sees only a stream that breaks off. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestFault(Arc<OnceLock<Status>>);

impl RequestFault {
    pub(crate) fn set(&self, status: Status) {
        self.0.get_or_init(|| status);
    }

    pub(crate) fn get(&self) -> Option<Status> {
        self.0.get().cloned()
    }
}
