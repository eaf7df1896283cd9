//! Buffers the chunks that an attempt appends to its job's output, and stores them in batches.

use std::sync::Arc;

use outpost_module::Broadcast;
use outpost_store::{
    engine::StoreError,
    jobs::{
        output::{MAX_PAGE, OutputAppend, OutputId, StoredChunk},
        row::JobRow,
    },
    node_store::NodeStore,
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Duration, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Maximum size of a chunk, and the size at which an append waits for the store, in bytes.
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// Maximum size of a job's output, all of which a retry reads into memory, in bytes.
const MAX_OUTPUT_BYTES: usize = 64 << 20;
/// Size that each chunk counts toward the limits in addition to its JSON, in bytes.
const CHUNK_OVERHEAD: usize = 32;
/// Delay before retrying a failed request to the store.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Tells the followers of a job, whose ID is the broadcast key, that chunks have been stored or that the job has ended.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OutputNotice {
    #[prost(sfixed64, tag = "1")]
    pub(crate) claim: i64,
    /// Position of the first chunk.
    #[prost(uint64, tag = "2")]
    pub(crate) first: u64,
    /// The chunks as JSON. If there are none, the job's state has changed.
    #[prost(string, repeated, tag = "3")]
    pub(crate) chunks: Vec<String>,
}

impl prost::Name for OutputNotice {
    const NAME: &str = "Appended";
    const PACKAGE: &str = "outpost.jobs";
}

pub(crate) fn announce_end(notices: &Broadcast<OutputNotice>, job: &str) {
    // The notice is empty, so it cannot exceed the size limit.
    let _ = notices.send(job, OutputNotice::default());
}

/// The part of an attempt that its method and the node's sweeper can reach.
#[derive(Debug)]
pub(crate) struct AttemptOutput {
    job: String,
    id: OutputId,
    claim: i64,
    /// Cancelled if the job has been cancelled or deleted, or its claim has been taken away.
    pub(crate) aborted: CancellationToken,
    buffer: Mutex<OutputBuffer>,
    on_append: Notify,
    /// Held while chunks are being stored or read.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct OutputBuffer {
    /// Number of times that the output has been opened. Only the latest writer may append.
    writers: u32,
    /// Number of chunks in the store.
    stored: u64,
    pending: Vec<String>,
    pending_bytes: usize,
    total_bytes: usize,
    is_closed: bool,
}

fn closed() -> Status {
    Status::cancelled("cannot append to the job's output, because this attempt has ended or was cancelled or replaced")
}

impl AttemptOutput {
    pub(crate) fn new(row: &JobRow) -> Self {
        Self {
            job: row.job.id.clone(),
            id: OutputId::new(row.job.created_at, row.job.nonce),
            claim: row.claim,
            aborted: CancellationToken::new(),
            buffer: Mutex::default(),
            on_append: Notify::new(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the stored chunks, and returns them along with the number of the writer that may continue them.
    pub(crate) async fn open(
        &self,
        store: &NodeStore,
        notices: &Broadcast<OutputNotice>,
    ) -> Result<(Vec<StoredChunk>, u32), Status> {
        let writer = {
            let mut buffer = self.buffer.lock();
            buffer.writers += 1;
            buffer.writers
        };
        self.flush(store, notices).await?;
        let _turn = self.turn.lock().await;
        let chunks = read_all(store, self.id).await.map_err(|error| {
            tracing::warn!(job = self.job, %error, "failed to read a job's output");
            Status::unavailable("failed to read the job's output from the store")
        })?;
        let mut buffer = self.buffer.lock();
        if buffer.writers == writer {
            buffer.stored = chunks.len() as u64;
            buffer.total_bytes = chunks.iter().map(|chunk| chunk.json.len() + CHUNK_OVERHEAD).sum();
        }
        Ok((chunks, writer))
    }

    /// Buffers a chunk, and returns `true` if the buffer is full.
    pub(crate) fn append(&self, writer: u32, chunk: String) -> Result<bool, Status> {
        let size = chunk.len();
        if size > MAX_CHUNK_BYTES {
            return Err(Status::resource_exhausted(format!("chunk is {size} bytes; the limit is {MAX_CHUNK_BYTES}")));
        }
        let mut buffer = self.buffer.lock();
        if buffer.is_closed || buffer.writers != writer || self.aborted.is_cancelled() {
            return Err(closed());
        }
        if buffer.total_bytes + size > MAX_OUTPUT_BYTES {
            return Err(Status::resource_exhausted(format!(
                "the job's output would exceed {MAX_OUTPUT_BYTES} bytes; store large results elsewhere"
            )));
        }
        buffer.total_bytes += size + CHUNK_OVERHEAD;
        buffer.pending_bytes += size + CHUNK_OVERHEAD;
        buffer.pending.push(chunk);
        self.on_append.notify_one();
        Ok(buffer.pending_bytes >= MAX_CHUNK_BYTES)
    }

    /// Rejects any further chunks.
    pub(crate) fn close(&self) {
        self.buffer.lock().is_closed = true;
    }

    /// Stores the buffered chunks, retrying until the store responds. This method is cancel safe.
    pub(crate) async fn flush(&self, store: &NodeStore, notices: &Broadcast<OutputNotice>) -> Result<(), Status> {
        let _turn = self.turn.lock().await;
        let (append, bytes) = {
            let buffer = self.buffer.lock();
            if buffer.is_closed {
                return Err(closed());
            }
            if buffer.pending.is_empty() {
                return Ok(());
            }
            let chunks = buffer.pending.clone();
            let first = buffer.stored + 1;
            (
                OutputAppend { job: self.job.clone(), output: self.id, claim: self.claim, first, chunks },
                buffer.pending_bytes,
            )
        };
        let append = Arc::new(append);
        loop {
            match store.append_output(Arc::clone(&append)).await {
                Ok(true) => break,
                Ok(false) => {
                    self.close();
                    return Err(closed());
                }
                // The node's health probe reports store failures.
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
        let mut buffer = self.buffer.lock();
        let chunks = buffer.pending.drain(..append.chunks.len()).collect();
        buffer.stored += append.chunks.len() as u64;
        buffer.pending_bytes -= bytes;
        drop(buffer);
        // If the notice were too large, followers would notice the missing positions and read them.
        let _ = notices.send(&self.job, OutputNotice { claim: self.claim, first: append.first, chunks });
        Ok(())
    }

    /// Stores chunks as they are appended. Completes if the store rejects them.
    pub(crate) async fn flush_until_rejected(&self, store: &NodeStore, notices: &Broadcast<OutputNotice>) {
        loop {
            self.on_append.notified().await;
            // Box the future, so that it doesn't increase the size of the many attempts that have no output.
            if Box::pin(self.flush(store, notices)).await.is_err() {
                return;
            }
        }
    }
}

pub(crate) async fn read_all(store: &NodeStore, output: OutputId) -> Result<Vec<StoredChunk>, StoreError> {
    let mut chunks = Vec::new();
    loop {
        let (page, is_truncated) = store.read_output(output, chunks.len() as u64 + 1, MAX_PAGE).await?;
        chunks.extend(page);
        if !is_truncated {
            return Ok(chunks);
        }
    }
}
