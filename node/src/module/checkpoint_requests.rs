//! Lets the entities of a checkpointed instance ask for a checkpoint, and tells them whether they follow a crash.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::sync::watch;

/// The link between the entities of an instance and the writer of its checkpoints. Requests have numbers.
#[derive(Debug, Default)]
pub(crate) struct CheckpointRequests {
    asked: watch::Sender<u64>,
    written: watch::Sender<u64>,
    follows_crash: AtomicBool,
}

impl CheckpointRequests {
    /// Notes that the instance has read a checkpoint that lacks the last changes of its writer.
    pub(crate) fn note_crash(&self) {
        self.follows_crash.store(true, Relaxed);
    }

    pub(crate) fn follows_crash(&self) -> bool {
        self.follows_crash.load(Relaxed)
    }

    /// Asks for a checkpoint. The future ends when one is stored that has all changes until now.
    pub(crate) fn ask(&self) -> impl Future<Output = ()> {
        self.asked.send_modify(|asked| *asked += 1);
        let request = self.last_asked();
        async move {
            // `self` keeps the channel open.
            let _ = self.written.subscribe().wait_for(|written| *written >= request).await;
        }
    }

    /// Returns the number of the last request. The writer reads it before it takes a snapshot.
    pub(crate) fn last_asked(&self) -> u64 {
        *self.asked.borrow()
    }

    /// Answers the requests up to this one, and waits for the next.
    pub(crate) async fn respond(&self, request: u64) {
        self.written.send_replace(request);
        // `self` keeps the channel open.
        let _ = self.asked.subscribe().wait_for(|asked| *asked > request).await;
    }
}
