//! Serves short answers by HTTP/1.1 or HTTP/2 in plain text, for orchestrators, balancers and monitoring.
//!
//! Everybody who can connect gets an answer, so no client may keep others out. Each connection serves one request,
//! which must arrive in time, and the number of open connections is limited.

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{rt::TokioIo, server::conn::auto};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    executor::{ConnectionTask, StreamExecutor},
    machine::{TcpListener, TcpStream},
};

/// Time limit for the head of a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The most bytes of the head of a request.
const MAX_HEAD: u32 = 8 << 10;
/// Maximum number of open connections. A further one closes the oldest, so that no client can keep others out.
const MAX_CONNECTIONS: usize = 64;

/// An answer to a request.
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

/// Answers requests by their heads until the future is dropped. `setting` is the key that holds the address. `limit` is
/// the time for a request and its answer together.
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
                tracing::warn!(%error, setting, "can't accept a connection");
                // The process may be out of file descriptors. The next try would fail at once.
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
    let asked = CancellationToken::new();
    let asks = asked.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        asks.cancel();
        let is_head = request.method() == Method::HEAD;
        let future = handler(request.into_parts().0).map(PlainResponse::into_response);
        // hyper would send the body of a HEAD over HTTP/2.
        future.map(move |response| {
            Ok::<_, Infallible>(if is_head { response.map(|_| Full::default()) } else { response })
        })
    });
    let streams = StreamExecutor::staying();
    let mut http = auto::Builder::new(streams.clone());
    http.http1().keep_alive(false).max_buf_size(MAX_HEAD as usize);
    http.http2().max_concurrent_streams(1).max_header_list_size(MAX_HEAD);
    let mut connection = ConnectionTask::new(http.serve_connection(TokioIo::new(stream), service), streams);
    tokio::select! {
        biased;
        _ = &mut connection => return,
        () = asked.cancelled() => {}
        () = sleep(HEADER_TIMEOUT) => return,
    }
    // A client of HTTP/2 would keep the connection, and its next probe would meet the end of the time limit.
    if let Some(connection) = connection.connection() {
        connection.graceful_shutdown();
    }
    let _ = connection.await;
}
