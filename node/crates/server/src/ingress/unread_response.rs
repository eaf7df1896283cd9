//! Memory accounting for responses that clients have not read yet.
//!
//! A response cannot be rejected because its call has already run, and hyper cannot discard data that it has queued.
//! The only way to reclaim the memory is to close the connection. Under memory pressure, the node therefore disconnects
//! clients that have stopped reading.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use outpost_call::routing::{activity::ConnectionActivity, memory::Reservation};
use parking_lot::Mutex;
use tonic::{Status, body::Body};

/// The first frame of a response does not count toward the memory limit if it is smaller than this.
const SMALL: usize = 2 << 10;
/// Chunk size used to split large frames, which makes it possible to track a slow client's progress.
const PART: usize = 64 << 10;

/// A response body that reserves memory for its data until the data has been written to the client.
pub(super) struct CountedBody {
    body: Body,
    connection: Arc<ConnectionActivity>,
    is_first: bool,
    /// Remainder of a frame that is being sent in chunks.
    rest: Option<CountedData>,
}

/// A chunk of a frame. The frame's reservation is held until hyper has written its last chunk.
struct CountedData {
    data: Bytes,
    frame: Arc<Mutex<Reservation>>,
    connection: Arc<ConnectionActivity>,
}

impl AsRef<[u8]> for CountedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for CountedData {
    fn drop(&mut self) {
        // A chunk was written but others remain, so the client is making progress.
        if Arc::strong_count(&self.frame) > 1 {
            self.connection.renew(&mut self.frame.lock());
        }
    }
}

impl CountedBody {
    pub(super) fn new(body: Body, connection: Arc<ConnectionActivity>) -> Self {
        Self { body, connection, is_first: true, rest: None }
    }

    /// Splits off the next chunk and stores the remainder.
    fn part(&mut self, mut whole: CountedData) -> Frame<Bytes> {
        if whole.data.len() > PART {
            let data = whole.data.split_off(PART);
            self.rest =
                Some(CountedData { data, frame: Arc::clone(&whole.frame), connection: Arc::clone(&whole.connection) });
        }
        // Making the chunk the owner of the `Bytes` lets us detect when hyper has written and dropped it.
        Frame::data(Bytes::from_owner(whole))
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(rest) = self.rest.take() {
            return Poll::Ready(Some(Ok(self.part(rest))));
        }
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
        let is_first = std::mem::take(&mut self.is_first);
        Poll::Ready(Some(Ok(match frame.into_data() {
            Ok(data) if is_first && data.len() < SMALL => Frame::data(data),
            Ok(data) => {
                let frame = Arc::new(Mutex::new(self.connection.unread(data.len())));
                let connection = Arc::clone(&self.connection);
                self.part(CountedData { data, frame, connection })
            }
            Err(trailers) => trailers,
        })))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && self.body.is_end_stream()
    }

    /// Returns the inner body's size hint. hyper only calls this before the first frame.
    fn size_hint(&self) -> SizeHint {
        if self.rest.is_none() { self.body.size_hint() } else { SizeHint::default() }
    }
}
