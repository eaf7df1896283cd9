//! Unblocks the next job of a stream after this node has added to the stream, or has finished one of its jobs.
//!
//! If the node crashes in between, or the statement fails, the next census unblocks the job.

use std::mem;

use outpost_store::engine::StoreError;

use super::JobRunner;

/// Maximum number of streams that one statement covers.
const CHUNK: usize = 2000;

impl JobRunner {
    /// Notes that the first job of a stream may be a blocked one now.
    pub(crate) fn announce_stream(&self, stream: &[u8]) {
        self.changed_streams.lock().insert(stream.to_vec());
        self.on_changed_stream.notify_one();
    }
}

/// Unblocks the streams that have been announced. Never returns.
pub(crate) async fn run(runner: &JobRunner) {
    loop {
        runner.on_changed_stream.notified().await;
        let streams = Vec::from_iter(mem::take(&mut *runner.changed_streams.lock()));
        for chunk in streams.chunks(CHUNK) {
            // The node's health probe reports store failures.
            match runner.store.unblock_streams(chunk).await {
                Ok(queues) => announce(runner, &queues),
                Err(_) => runner.count_now.notify_one(),
            }
        }
    }
}

pub(crate) async fn unblock_all(runner: &JobRunner) -> Result<(), StoreError> {
    announce(runner, &runner.store.unblock_all_streams().await?);
    Ok(())
}

fn announce(runner: &JobRunner, queues: &[String]) {
    for queue in queues {
        runner.announce(queue);
    }
}
