//! Reads the body of a request or response from a connection, and ends it only if its sender has.
//!
//! hyper reports a stream of HTTP/2 that was reset with NO_ERROR as a body that has ended. `destroy()` of Node's `http2` sends
//! that. Half an upload would pass for a whole one.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::Version;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tonic::Status;

use crate::context::message::broken_off;

/// A body that has come over a connection. Each such body of a call is read through this type.
#[derive(Debug)]
pub(crate) struct ReceivedBody {
    body: Incoming,
    /// Whether the body can be reset. With HTTP/1.1, hyper reports each early end as an error.
    is_stream: bool,
}

impl ReceivedBody {
    pub(crate) fn new(body: Incoming, version: Version) -> Self {
        Self { body, is_stream: version >= Version::HTTP_2 }
    }

    /// Returns a body of HTTP/2, as tonic takes it.
    pub(crate) fn of_stream(body: Incoming) -> tonic::body::Body {
        tonic::body::Body::new(Self::new(body, Version::HTTP_2))
    }
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            None if self.is_stream && !self.body.is_end_stream() => {
                Some(Err(broken_off("the sender has reset the stream before its end: what has come is not whole")))
            }
            frame => frame.map(|frame| frame.map_err(|error| Status::from_error(error.into()))),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
