//! Dispatches calls to a web module's router.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full};
use outpost_core::BoxError;
use pin_project_lite::pin_project;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::{
    WebMethod,
    parts::{CoalescedBody, FrameAlignedBody},
    upgrade,
};
use crate::{
    context::{
        error::CallError,
        headers,
        message::{PREFIX, Request, Response},
        open_transactions,
    },
    host::local::{Direct, GrpcService, Local},
};

/// Size limit for response headers, in bytes. Much larger headers would cause the connection between nodes to be
/// closed.
const MAX_HEADER_SIZE: usize = 1 << 20;

/// The request body type that web modules receive.
pub type Body = tonic::body::Body;

/// A tower service that handles HTTP requests, such as an `axum::Router`.
///
/// This trait is implemented automatically for all compatible services.
///
/// Requests are normalized to HTTP/1.1 regardless of the protocol that the client used, so an HTTP/2 WebSocket
/// handshake arrives as a `GET` request. Only gRPC calls keep their version. Request trailers are discarded.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an HTTP service",
    note = "a web module's factory must return a `tower::Service<http::Request<outpost::web::Body>>` that is `Clone`, \
         `Send` and `Sync`; if this is an `axum::Router`, provide its state with `with_state`"
)]
pub trait WebService: Clone + Send + Sync + 'static {
    #[doc(hidden)]
    fn respond(
        self,
        request: http::Request<Body>,
    ) -> impl Future<Output = Result<http::Response<Body>, BoxError>> + Send;
}

impl<S, B> WebService for S
where
    S: tower::Service<http::Request<Body>, Response = http::Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    async fn respond(self, request: http::Request<Body>) -> Result<http::Response<Body>, BoxError> {
        #[cfg(feature = "axum")]
        let request = with_connect_info(request);
        prepare_for_forwarding(open_transactions::counted(self.oneshot(request)).await.map_err(Into::into)?)
    }
}

/// Makes axum's `ConnectInfo<SocketAddr>` extractor work. The port is 0, since a proxy doesn't report the client's.
#[cfg(feature = "axum")]
fn with_connect_info(mut request: http::Request<Body>) -> http::Request<Body> {
    if let Some(remote) = request.extensions().get::<super::ConnectionInfo>() {
        let address = std::net::SocketAddr::new(remote.address, 0);
        request.extensions_mut().insert(axum::extract::ConnectInfo(address));
    }
    request
}

/// Wraps a web module's router as a local service.
pub fn local(router: impl WebService) -> Local {
    let direct: Arc<dyn GrpcService> = Arc::new(DirectRouter(router.clone()));
    Local::new(Some(Direct::new(direct)), Box::new(TunneledRouter(router)))
}

/// Adapter that passes HTTP requests from this node's clients to the router unchanged.
struct DirectRouter<S>(S);

impl<S: WebService> GrpcService for DirectRouter<S> {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        Box::pin(self.0.clone().respond(request))
    }
}

/// Adapter that unwraps HTTP requests tunneled as gRPC calls before passing them to the router.
struct TunneledRouter<S>(S);

impl<S: WebService> GrpcService for TunneledRouter<S> {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        Box::pin(serve(self.0.clone(), request))
    }
}

async fn serve(router: impl WebService, request: Request) -> Result<Response, BoxError> {
    let (mut head, mut messages) = request.into_parts();
    let kind = match WebMethod::of(head.uri.path()) {
        Some(kind) if super::unwrap_request(&mut head).is_some() => kind,
        _ => return Err(Status::from(CallError::MalformedCall("expected an HTTP request".to_owned())).into()),
    };
    let verb = head.method.clone();
    let is_websocket =
        head.headers.get(header::UPGRADE).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let response = match kind {
        WebMethod::Request => {
            let whole = messages.frame().await.transpose()?.map(strip_prefix).and_then(|frame| frame.into_data().ok());
            router.respond(Request::from_parts(head, Body::new(Full::new(whole.unwrap_or_default())))).await?
        }
        WebMethod::Upload => {
            router.respond(Request::from_parts(head, Body::new(messages.map_frame(strip_prefix)))).await?
        }
        WebMethod::Upgrade => {
            let inbound = Body::new(messages.map_frame(strip_prefix));
            Box::pin(upgrade::offer(inbound, |offer| {
                head.extensions.insert(offer);
                router.respond(Request::from_parts(head, Body::empty()))
            }))
            .await?
        }
    };
    let (mut head, body) = response.into_parts();
    let has_frames = is_websocket && head.status == StatusCode::SWITCHING_PROTOCOLS;
    super::wrap_response(&mut head, &verb);
    Ok(Response::from_parts(head, if has_frames { FrameAlignedBody::of(body) } else { CoalescedBody::of(body) }))
}

/// Strips the gRPC length prefix from a frame. The intake guarantees that each frame holds exactly one message.
fn strip_prefix(frame: Frame<Bytes>) -> Frame<Bytes> {
    frame.map_data(|mut message| {
        message.advance(PREFIX.min(message.len()));
        message
    })
}

/// Prepares a router's response for forwarding, so that its length, trailers and body errors reach the client intact.
fn prepare_for_forwarding<B>(response: http::Response<B>) -> Result<Response, BoxError>
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let (mut head, body) = response.into_parts();
    if let size @ MAX_HEADER_SIZE.. = headers::size(&head.headers) {
        return Err(
            format!("response headers are {size} bytes, but must be smaller than {MAX_HEADER_SIZE} bytes").into()
        );
    }
    // The size hint is lost when the response is forwarded, so record it in a header. Empty bodies do not need one.
    let has_body = !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if has_body && let Some(length @ 1..) = body.size_hint().exact() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    Ok(Response::from_parts(head, Body::new(RouterBody { body })))
}

pin_project! {
    /// A response body that reports errors as a status in the trailers.
    ///
    /// Returning the error instead would reset the stream between nodes and discard any data still in flight.
    struct RouterBody<B> {
        #[pin]
        body: B,
    }
}

impl<B: http_body::Body<Data = Bytes, Error: Into<BoxError>>> http_body::Body for RouterBody<B> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = match ready!(self.project().body.poll_frame(cx)) {
            None => return Poll::Ready(None),
            Some(Ok(mut frame)) => {
                if let Some(trailers) = frame.trailers_mut() {
                    super::escape(trailers);
                }
                frame
            }
            Some(Err(error)) => {
                let error: BoxError = error.into();
                tracing::debug!(error, "error while streaming response body");
                Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, (Code::Internal as i32).into())]))
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
