//! A minimal plaintext HTTP/1.1 and HTTP/2 server for health probes and metrics.
//!
//! These endpoints are unauthenticated, so the server has to prevent one client from locking out the others. Each
//! connection serves a single request, which has to arrive within a timeout, and the number of open connections is
//! limited.

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{rt::TokioIo, server::conn::auto};
use outpost_call::executor::{ConnectionTask, StreamExecutor};
use outpost_core::machine::{TcpListener, TcpStream};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// Timeout for receiving the request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of the request headers, in bytes.
const MAX_HEAD: u32 = 8 << 10;
/// Maximum number of open connections. Accepting another one closes the oldest, so idle clients cannot lock out others.
const MAX_CONNECTIONS: usize = 64;

/// A simple HTTP response with an in-memory body.
pub(crate) struct PlainResponse {
    pub(crate) status: StatusCode,
    pub(crate) content_type: &'static str,
    pub(crate) text: Bytes,
}

impl PlainResponse {
    pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", text: text.into() }
    }

    pub(crate) fn into_response(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(self.text));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        response
    }
}

/// Serves requests with the `response` handler until the returned future is dropped. Request bodies are ignored.
///
/// `setting` is the configuration key for the listen address, which is used in log messages. `limit` is the total time
/// allowed for reading a request and writing its response.
pub(crate) async fn serve<F, A>(listener: TcpListener, setting: &'static str, limit: Duration, response: F)
where
    F: Fn(Parts) -> A + Clone + Send + 'static,
    A: Future<Output = PlainResponse> + Send + 'static,
{
    let mut open = JoinSet::new();
    let mut oldest: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let stream = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = open.join_next() => continue,
        };
        let stream = match stream {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, setting, "failed to accept connection; retrying");
                // The process is probably out of file descriptors, so retrying immediately would fail again.
                sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        let served = timeout(limit, serve_connection(stream, response.clone()));
        oldest.retain(|connection| !connection.is_finished());
        while oldest.len() >= MAX_CONNECTIONS
            && let Some(connection) = oldest.pop_front()
        {
            connection.abort();
        }
        oldest.push_back(open.spawn(async move { drop(served.await) }.boxed()));
    }
}

async fn serve_connection<F, A>(stream: TcpStream, handler: F)
where
    F: Fn(Parts) -> A + Send + 'static,
    A: Future<Output = PlainResponse> + Send + 'static,
{
    let request_received = CancellationToken::new();
    let on_request = request_received.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        on_request.cancel();
        let is_head = request.method() == Method::HEAD;
        let future = handler(request.into_parts().0).map(PlainResponse::into_response);
        // hyper does not strip the body from `HEAD` responses over HTTP/2.
        future.map(move |response| {
            Ok::<_, Infallible>(if is_head { response.map(|_| Full::default()) } else { response })
        })
    });
    let streams = StreamExecutor::attached();
    let mut http = auto::Builder::new(streams.clone());
    http.http1().keep_alive(false).max_buf_size(MAX_HEAD as usize);
    http.http2().max_concurrent_streams(1).max_header_list_size(MAX_HEAD);
    let mut connection = ConnectionTask::new(http.serve_connection(TokioIo::new(stream), service), streams);
    tokio::select! {
        biased;
        _ = &mut connection => return,
        () = request_received.cancelled() => {}
        () = sleep(HEADER_TIMEOUT) => return,
    }
    // Shut down after the first request. Otherwise, an HTTP/2 client would reuse the connection, and its next probe
    // could hit the connection's timeout.
    if let Some(connection) = connection.connection() {
        connection.graceful_shutdown();
    }
    let _ = connection.await;
}
