//! Protects answers that leave before the whole request has come, such as the refusal of an upload.
//!
//! When such an answer is complete and nobody holds the request any more, hyper resets the stream over HTTP/2, and closes
//! the connection over HTTP/1.1. Some proxies pass on the reset in place of the answer: a client behind haproxy sees
//! CANCELLED. A client of HTTP/1.1 would send its next call on the closed connection.
//!
//! So the node reads on for a moment after an early answer, and discards what comes. An early answer over HTTP/1.1 says
//! `connection: close`.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::{runtime::Handle, sync::Notify};
use tonic::{Status, body::Body};

use crate::link::received_body::ReceivedBody;

/// Time for which the rest of a request is discarded after its answer.
const DISCARD_TIME: Duration = Duration::from_millis(200);

/// The progress of a request, which its answer depends on.
pub(super) struct Progress {
    version: Version,
    /// `None` for a request without a body.
    responded: Option<ResponseGuard>,
}

/// Notifies the request when the answer has been sent, or will never be.
struct ResponseGuard(Arc<Exchange>);

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        self.0.responded.notify_one();
    }
}

#[derive(Default)]
struct Exchange {
    /// The request has come to its end.
    read: AtomicBool,
    /// Notified when the answer has been sent, or will never be.
    responded: Notify,
}

/// Returns a request that outlasts its answer.
pub(super) fn watch(request: Request<ReceivedBody>) -> (Request<Body>, Progress) {
    let version = request.version();
    if request.body().is_end_stream() {
        return (request.map(|_| Body::empty()), Progress { version, responded: None });
    }
    let shared = Arc::new(Exchange::default());
    let progress = Progress { version, responded: Some(ResponseGuard(Arc::clone(&shared))) };
    (request.map(|body| Body::new(WatchedBody { body: Some(body), shared })), progress)
}

impl Progress {
    /// Returns the answer, in a form that reaches the client even if the request goes on.
    pub(super) fn respond(self, mut response: Response<Body>) -> Response<Body> {
        let Some(responded) = self.responded.filter(|guard| !guard.0.read.load(Ordering::Relaxed)) else {
            return response;
        };
        if self.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // `map_err` only ties the guard to the body. Unlike `map_frame`, it keeps the size hint.
        response.map(|body| {
            Body::new(body.map_err(move |status| {
                let _held = &responded;
                status
            }))
        })
    }
}

struct WatchedBody {
    /// `None` once the rest is being discarded.
    body: Option<ReceivedBody>,
    shared: Arc<Exchange>,
}

impl http_body::Body for WatchedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(&mut *body).poll_frame(cx);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) || body.is_end_stream() {
            self.shared.read.store(true, Ordering::Relaxed);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(http_body::Body::size_hint).unwrap_or_default()
    }
}

impl Drop for WatchedBody {
    fn drop(&mut self) {
        if !self.shared.read.load(Ordering::Relaxed)
            && let Some(body) = self.body.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(discard(body, Arc::clone(&self.shared)));
        }
    }
}

async fn discard(mut body: ReceivedBody, shared: Arc<Exchange>) {
    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
    let responded = async {
        shared.responded.notified().await;
        tokio::time::sleep(DISCARD_TIME).await;
    };
    tokio::select! {
        () = rest => {}
        () = responded => {}
    }
}
