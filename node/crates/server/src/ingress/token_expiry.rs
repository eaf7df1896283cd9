//! Ends a stream when the token that opened it expires.
//!
//! The node that holds the client's connection does this, whatever the protocol and wherever the module runs.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use outpost_call::{
    auth::{callers::CallDenial, client::ClientIdentity, tokens::JwtError},
    context::{
        error::CallError,
        headers,
        message::{Response, truncated_body},
    },
    routing::response::status_trailers,
};
use outpost_core::machine::clock;
use outpost_proto::keys::metadata as keys;
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Status, body::Body, metadata::MetadataValue};

/// The time at which a client's token stops being accepted.
#[derive(Debug, Clone, Copy)]
pub(super) struct TokenExpiry(Instant);

impl TokenExpiry {
    /// Returns `None` if the client has no token, or one that practically never expires.
    pub(super) fn of(client: Option<&ClientIdentity>) -> Option<Self> {
        let time_left = client?.token_expires_at()?.saturating_sub(Duration::from_millis(clock::wall().0));
        Instant::now().checked_add(time_left).map(Self)
    }

    fn has_passed(self) -> bool {
        self.0 <= Instant::now()
    }

    /// Keeps the module from receiving any later request. Ending the response isn't enough for that, because a response
    /// is only polled while the client reads it.
    pub(super) fn limit_requests(self, body: Body) -> Body {
        let frames = BodyStream::new(body).map(move |frame| {
            if self.has_passed() {
                Err(truncated_body("request stream is incomplete because its token has expired"))
            } else {
                frame
            }
        });
        Body::new(StreamBody::new(frames))
    }

    /// Makes a response body end with an error status in its trailers, which also cancels the call.
    pub(super) fn limit_responses(self, body: Body) -> Body {
        Body::new(ExpiringBody { body: Some(body), expiry: self, timer: Box::pin(sleep_until(self.0)) })
    }

    /// Like [`TokenExpiry::limit_responses`], but also replaces the error that a truncated request stream has caused.
    pub(super) fn limit_call(self, response: Response) -> Response {
        if self.has_passed() { expired().into_http() } else { response.map(|body| self.limit_responses(body)) }
    }
}

fn expired() -> Status {
    let mut status = Status::from(CallError::from(CallDenial::from(JwtError::Expired)));
    // Unlike a call that is rejected at its start, this one has run.
    status.metadata_mut().insert(keys::OUTCOME, MetadataValue::from_static(headers::UNKNOWN));
    status
}

struct ExpiringBody {
    /// The module's response, or `None` once there have been trailers.
    body: Option<Body>,
    expiry: TokenExpiry,
    timer: Pin<Box<Sleep>>,
}

impl http_body::Body for ExpiringBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        // The timer is never polled while the stream has messages ready, so read the clock too.
        if !this.expiry.has_passed() {
            if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
                if matches!(&frame, Some(Ok(frame)) if frame.is_trailers()) {
                    this.body = None;
                }
                return Poll::Ready(frame);
            }
            ready!(this.timer.as_mut().poll(cx));
        }
        this.body = None;
        Poll::Ready(Some(status_trailers(expired())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(http_body::Body::is_end_stream)
    }
}
