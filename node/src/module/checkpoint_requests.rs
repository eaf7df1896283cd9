//! Allows the entities of a checkpointed instance to request a checkpoint and to detect that they were restored after a
//! crash.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::sync::watch;

/// Passes checkpoint requests from an instance's entities to its checkpoint writer. Each request has a sequence number.
#[derive(Debug, Default)]
pub(crate) struct CheckpointRequests {
    requested: watch::Sender<u64>,
    written: watch::Sender<u64>,
    recovered_from_crash: AtomicBool,
}

impl CheckpointRequests {
    /// Records that the instance was restored from a checkpoint that is missing the previous owner's last changes.
    pub(crate) fn mark_recovered_from_crash(&self) {
        self.recovered_from_crash.store(true, Relaxed);
    }

    pub(crate) fn recovered_from_crash(&self) -> bool {
        self.recovered_from_crash.load(Relaxed)
    }

    /// Requests a checkpoint. The returned future completes once a checkpoint containing all changes so far has been
    /// stored.
    pub(crate) fn request(&self) -> impl Future<Output = ()> {
        self.requested.send_modify(|requested| *requested += 1);
        let request = self.last_requested();
        async move {
            // This cannot fail, because `self` owns the sender.
            let _ = self.written.subscribe().wait_for(|written| *written >= request).await;
        }
    }

    /// Returns the sequence number of the latest request. The writer reads this before taking a snapshot.
    pub(crate) fn last_requested(&self) -> u64 {
        *self.requested.borrow()
    }

    /// Marks all requests up to and including `request` as completed, and waits for the next request.
    pub(crate) async fn respond(&self, request: u64) {
        self.written.send_replace(request);
        // This cannot fail, because `self` owns the sender.
        let _ = self.requested.subscribe().wait_for(|requested| *requested > request).await;
    }
}
