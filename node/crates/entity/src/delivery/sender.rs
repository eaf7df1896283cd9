//! Lets an entity's transaction send messages.

use outpost_jobs::{
    call::Call,
    transaction::{CallSender, EntityOutbox, Transaction},
};
use tonic::Status;

use crate::value::{DetachedEntity, Entity};

/// Maximum total size of the requests sent by one entity transaction, in bytes.
///
/// Writes are group-committed, so one large transaction delays all other writes on the node.
const MAX_SENT_BYTES: usize = 4 << 20;
/// Per-request overhead counted toward [`MAX_SENT_BYTES`], in bytes.
const ENTRY_OVERHEAD: usize = 256;

impl<T> EntityOutbox for Entity<T> {
    fn add_calls(&mut self, calls: Vec<Call>) -> Result<(), Status> {
        let requests = self.sent_bytes() + calls.iter().map(|call| call.request.len()).sum::<usize>();
        let bytes = requests + ENTRY_OVERHEAD * (self.sent().len() + calls.len());
        if bytes > MAX_SENT_BYTES {
            return Err(Status::resource_exhausted(format!(
                "events and calls in this transaction total {bytes} bytes, which exceeds the limit of {MAX_SENT_BYTES}"
            )));
        }
        self.send(calls);
        Ok(())
    }
}

impl<T> Transaction for Entity<T> {
    fn sender(&mut self) -> CallSender<'_> {
        CallSender::Entity(self)
    }
}

impl<T> Transaction for DetachedEntity<T> {
    fn sender(&mut self) -> CallSender<'_> {
        CallSender::Entity(&mut **self)
    }
}
