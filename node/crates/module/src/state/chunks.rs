//! The two ends of the channel through which a snapshot travels.

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::sync::mpsc;

/// Chunk size for state transfers, in bytes.
pub(super) const CHUNK_SIZE: usize = 256 << 10;
/// Number of chunks that can be buffered before the writer has to wait.
const QUEUE_CAPACITY: usize = 8;

/// An error writing or reading a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The snapshot exceeded `cluster.max_state_size`.
    #[error(
        "state exceeds the limit of {limit} bytes; increase `cluster.max_state_size` or reduce the size of the state"
    )]
    TooLarge {
        /// The value of `cluster.max_state_size`, in bytes.
        limit: u64,
    },
    /// The receiving side stopped reading the snapshot.
    #[error("snapshot receiver was closed")]
    ReceiverClosed,
    /// The snapshot ended before the requested number of bytes could be read.
    #[error("unexpected end of snapshot: expected {wanted} bytes, got {got}")]
    UnexpectedEof {
        /// Number of bytes that were available.
        got: usize,
        /// Number of bytes that were requested.
        wanted: usize,
    },
    /// The transfer failed before the entire snapshot was received.
    #[error("{0}")]
    Transfer(String),
}

/// The output stream passed to [`super::snapshot::Snapshot::snapshot`] and [`super::snapshot::Snapshot::changes`].
#[derive(Debug)]
pub struct SnapshotWriter {
    to: mpsc::Sender<Bytes>,
    /// Buffer that coalesces small writes into a chunk.
    buffer: BytesMut,
    left: u64,
    limit: u64,
    /// Whether entries that are in use can be left out of the snapshot. This is allowed if [`super::snapshot::Snapshot::changes`] will
    /// be called afterwards, or if the snapshot is only a sample.
    #[doc(hidden)]
    pub is_precopy: bool,
    /// Whether the snapshot is only used to check that another version of the program can read it.
    #[doc(hidden)]
    pub is_sample: bool,
}

impl SnapshotWriter {
    /// Creates a writer that accepts up to `limit` bytes, along with the receiver for its chunks.
    #[doc(hidden)]
    pub fn new(limit: u64) -> (Self, mpsc::Receiver<Bytes>) {
        let (to, from) = mpsc::channel(QUEUE_CAPACITY);
        (Self { to, buffer: BytesMut::new(), left: limit, limit, is_precopy: false, is_sample: false }, from)
    }

    /// Appends `data` to the snapshot, waiting if the receiver has fallen behind.
    ///
    /// Small writes are buffered. Large `Bytes` and `Vec<u8>` values are sent without copying.
    ///
    /// # Errors
    /// Returns an error if the snapshot exceeds `cluster.max_state_size` or the receiver has been closed.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. If the future is dropped, `data` may be partially written, leaving the snapshot
    /// corrupt.
    pub async fn write(&mut self, data: impl Into<Bytes>) -> Result<(), SnapshotError> {
        let mut data = data.into();
        let size = data.len() as u64;
        self.left = self.left.checked_sub(size).ok_or(SnapshotError::TooLarge { limit: self.limit })?;
        // Small writes are copied into the buffer, so that each of them doesn't become a chunk of its own.
        if data.len() < CHUNK_SIZE / 4 {
            self.buffer.extend_from_slice(&data);
            if self.buffer.len() >= CHUNK_SIZE {
                self.flush().await?;
            }
            return Ok(());
        }
        // Flush earlier small writes first to keep the bytes in order.
        self.flush().await?;
        while !data.is_empty() {
            let chunk = data.split_to(data.len().min(CHUNK_SIZE));
            self.to.send(chunk).await.map_err(|_| SnapshotError::ReceiverClosed)?;
        }
        Ok(())
    }

    /// Sends any buffered data.
    #[doc(hidden)]
    pub async fn flush(&mut self) -> Result<(), SnapshotError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = self.buffer.split().freeze();
        self.to.send(chunk).await.map_err(|_| SnapshotError::ReceiverClosed)
    }
}

/// The input stream passed to [`super::snapshot::Snapshot::restore`] and [`super::snapshot::Snapshot::apply`].
///
/// The reader yields the bytes that were written to the corresponding [`SnapshotWriter`], in order.
#[derive(Debug)]
pub struct SnapshotReader {
    from: mpsc::Receiver<Result<Bytes, SnapshotError>>,
    chunk: Bytes,
    /// Whether the snapshot is a sample from another version of the program, sent for this node's compatibility check.
    #[doc(hidden)]
    pub is_sample: bool,
}

impl SnapshotReader {
    /// Creates a reader, along with the sender for its chunks.
    #[doc(hidden)]
    pub fn new() -> (mpsc::Sender<Result<Bytes, SnapshotError>>, Self) {
        let (to, from) = mpsc::channel(QUEUE_CAPACITY);
        (to, Self { from, chunk: Bytes::new(), is_sample: false })
    }

    /// Creates a reader over an in-memory snapshot.
    pub(crate) fn of(state: Vec<Bytes>) -> Self {
        // `mpsc::channel` panics if the capacity is zero.
        let (to, from) = mpsc::channel(state.len().max(1));
        for chunk in state {
            to.try_send(Ok(chunk)).expect("the channel has capacity for every chunk");
        }
        Self { from, chunk: Bytes::new(), is_sample: false }
    }

    /// Returns the next chunk of bytes, or `None` at the end of the snapshot.
    ///
    /// Chunk boundaries are arbitrary and do not correspond to calls to [`SnapshotWriter::write`].
    ///
    /// # Errors
    /// Returns an error if the transfer fails.
    ///
    /// # Cancel safety
    /// This method is cancel safe. No data is lost if the future is dropped.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        while self.chunk.is_empty() {
            match self.from.recv().await {
                Some(chunk) => self.chunk = chunk?,
                None => return Ok(None),
            }
        }
        Ok(Some(std::mem::take(&mut self.chunk)))
    }

    /// Reads exactly `count` bytes, or returns `None` if the end of the snapshot has already been reached.
    ///
    /// # Errors
    /// Returns an error if the transfer fails, or [`SnapshotError::UnexpectedEof`] if the snapshot ends partway through
    /// the requested bytes.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. If the future is dropped, data may be lost and the restore cannot continue.
    pub async fn take(&mut self, count: usize) -> Result<Option<Bytes>, SnapshotError> {
        let Some(first) = self.chunk().await? else { return Ok(None) };
        // Put the chunk back, so that any bytes beyond `count` remain available for the next read.
        self.chunk = first;
        if self.chunk.len() >= count {
            return Ok(Some(self.chunk.split_to(count)));
        }
        // `count` may come from the snapshot itself, so don't trust it for the initial allocation.
        let mut taken = BytesMut::with_capacity(count.min(CHUNK_SIZE));
        while taken.len() < count {
            match self.chunk().await? {
                Some(mut chunk) => {
                    let more = chunk.split_to(chunk.remaining().min(count - taken.len()));
                    taken.extend_from_slice(&more);
                    self.chunk = chunk;
                }
                None => return Err(SnapshotError::UnexpectedEof { got: taken.len(), wanted: count }),
            }
        }
        Ok(Some(taken.freeze()))
    }

    /// Reads all remaining bytes into a single buffer.
    ///
    /// For large states, prefer reading incrementally with [`chunk`](Self::chunk) or [`take`](Self::take).
    ///
    /// # Errors
    /// Returns an error if the transfer fails.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. If the future is dropped, data may be lost and the restore cannot continue.
    pub async fn rest(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let mut rest = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            rest.extend_from_slice(&chunk);
        }
        Ok(rest)
    }
}
