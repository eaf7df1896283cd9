//! Unblocks the next job of a sequence after this node has added to the sequence, or has finished one of its jobs.
//!
//! If the node crashes in between, or the statement fails, the next backlog scan unblocks the job.

use std::mem;

use outpost_store::{engine::StoreError, jobs::sequences::UNBLOCK_CHUNK};

use super::JobRunner;

impl JobRunner {
    /// Notes that the first job of a sequence may be a blocked one now.
    pub(crate) fn announce_sequence(&self, sequence: &[u8]) {
        self.changed_sequences.lock().insert(sequence.to_vec());
        self.on_changed_sequence.notify_one();
    }
}

/// Unblocks the sequences that have been announced. Never returns.
pub(crate) async fn run(runner: &JobRunner) {
    loop {
        runner.on_changed_sequence.notified().await;
        let sequences = Vec::from_iter(mem::take(&mut *runner.changed_sequences.lock()));
        for chunk in sequences.chunks(UNBLOCK_CHUNK) {
            // The node's health probe reports store failures.
            match runner.store.unblock_sequences(chunk).await {
                Ok(queues) => announce(runner, &queues),
                Err(_) => runner.count_now.notify_one(),
            }
        }
    }
}

pub(crate) async fn unblock_all(runner: &JobRunner) -> Result<(), StoreError> {
    announce(runner, &runner.store.unblock_all_sequences().await?);
    Ok(())
}

fn announce(runner: &JobRunner, queues: &[String]) {
    for queue in queues {
        runner.announce(queue);
    }
}
