//! The response that carries a page's HTML to its viewer.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{HeaderValue, Response, header};
use http_body::Frame;
use outpost_call::web::router::Body;
use outpost_module::supervision::RouteCounters;
use tokio::time::{Instant, Sleep, sleep};

/// Interval between comments, without which the script takes the connection for dead.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum age of a stream. The script replaces it before then, which repeats the checks of proxies and of the policy.
const MAX_AGE: Duration = Duration::from_secs(360);

/// A body that only renders when it is polled, so that a slow viewer skips to the latest HTML.
struct EventBody {
    events: BoxStream<'static, Bytes>,
    heartbeat: Pin<Box<Sleep>>,
    ends_at: Instant,
    counters: Arc<RouteCounters>,
}

pub(crate) fn response(events: BoxStream<'static, Bytes>, counters: Arc<RouteCounters>) -> Response<Body> {
    counters.open_pages.fetch_add(1, Relaxed);
    let heartbeat = Box::pin(sleep(HEARTBEAT_INTERVAL));
    let ends_at = Instant::now() + MAX_AGE;
    let mut response = Response::new(Body::new(EventBody { events, heartbeat, ends_at, counters }));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    // These keep proxies from buffering the events.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

impl http_body::Body for EventBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let now = Instant::now();
        if now >= self.ends_at {
            return Poll::Ready(None);
        }
        if let Poll::Ready(event) = self.events.poll_next_unpin(cx) {
            return Poll::Ready(event.map(|event| Ok(Frame::data(event))));
        }
        ready!(self.heartbeat.as_mut().poll(cx));
        self.heartbeat.as_mut().reset(now + HEARTBEAT_INTERVAL);
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(b":\n\n")))))
    }
}

impl Drop for EventBody {
    fn drop(&mut self) {
        self.counters.open_pages.fetch_sub(1, Relaxed);
    }
}
