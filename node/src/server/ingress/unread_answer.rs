//! Counts the bytes of answers until their clients have read them.
//!
//! An answer can't be refused, since its call has run. And hyper can't take back what it has queued. So a client that
//! does not read loses its connection, once others need the memory.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::Instant;
use tonic::{Status, body::Body};

use crate::call::{
    ending::Activity,
    memory::{MemoryLimit, Reservation},
};

/// Smaller frames are not counted. A connection has two of them at most for each of its streams.
const SMALL: usize = 2 << 10;
/// How long a frame may wait for its client when memory is short.
const PATIENCE: Duration = Duration::from_secs(1);

/// The body of an answer to a client.
pub(super) struct CountedBody {
    pub(super) body: Body,
    pub(super) memory: Arc<MemoryLimit>,
    pub(super) connection: Arc<Activity>,
}

/// Bytes that are reserved until hyper has written the last of them.
struct CountedData {
    data: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for CountedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl CountedBody {
    fn count(&self, data: Bytes) -> Bytes {
        if data.len() < SMALL {
            return data;
        }
        let mut reservation = self.memory.insist(data.len());
        reservation.lag(Instant::now() + PATIENCE, self.connection.displaced.clone());
        Bytes::from_owner(CountedData { data, _reservation: reservation })
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| frame.map_data(|data| self.count(data)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
