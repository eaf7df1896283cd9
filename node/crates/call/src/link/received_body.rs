//! A wrapper for incoming bodies that detects truncation.
//!
//! hyper 1.12.0 treats an HTTP/2 stream that was reset with `NO_ERROR` as having ended normally, and only
//! `is_end_stream` tells the difference. Node.js sends such a reset when `destroy()` is called on an `http2` stream, so
//! a partial upload could otherwise be mistaken for a complete one.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::Version;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tonic::Status;

use crate::context::message::truncated_body;

/// A request or response body received from the network. All incoming call bodies must be read through this type.
#[derive(Debug)]
pub struct ReceivedBody {
    body: Incoming,
    /// Whether the body is an HTTP/2 stream. For HTTP/1.1, hyper already reports truncation as an error.
    is_stream: bool,
}

impl ReceivedBody {
    pub fn new(body: Incoming, version: Version) -> Self {
        Self { body, is_stream: version >= Version::HTTP_2 }
    }

    /// Wraps an HTTP/2 body and converts it into a tonic body.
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
                Some(Err(truncated_body("incomplete body: the stream was reset by the sender")))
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
