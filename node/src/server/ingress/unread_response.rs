//! Counts the bytes of answers until their clients have read them.
//!
//! An answer can't be refused, since its call has run. And hyper can't take back what it has queued. So a client that
//! does not read loses its connection, once others need the memory.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use tonic::{Status, body::Body};

use crate::call::{activity::Activity, memory::Reservation};

/// The first frame of an answer is not counted if it is smaller.
const SMALL: usize = 2 << 10;
/// A frame goes out in parts of this size, so that a client that reads shows progress.
const PART: usize = 64 << 10;

/// The body of an answer to a client.
pub(super) struct CountedBody {
    body: Body,
    connection: Arc<Activity>,
    is_first: bool,
    /// The rest of a large frame.
    rest: Option<CountedData>,
}

/// A part of a frame. The frame is reserved until hyper has written its last part.
struct CountedData {
    data: Bytes,
    frame: Arc<Mutex<Reservation>>,
    connection: Arc<Activity>,
}

impl AsRef<[u8]> for CountedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for CountedData {
    fn drop(&mut self) {
        if Arc::strong_count(&self.frame) > 1 {
            self.connection.renew(&mut self.frame.lock());
        }
    }
}

impl CountedBody {
    pub(super) fn new(body: Body, connection: Arc<Activity>) -> Self {
        Self { body, connection, is_first: true, rest: None }
    }

    /// Returns the next part, and keeps the rest.
    fn part(&mut self, mut whole: CountedData) -> Frame<Bytes> {
        if whole.data.len() > PART {
            let data = whole.data.split_off(PART);
            self.rest =
                Some(CountedData { data, frame: Arc::clone(&whole.frame), connection: Arc::clone(&whole.connection) });
        }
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

    /// hyper asks only before the first frame.
    fn size_hint(&self) -> SizeHint {
        if self.rest.is_none() { self.body.size_hint() } else { SizeHint::default() }
    }
}
