//! Serves the calls of a web module by its router.

pub(crate) mod read_body;
mod upgrade;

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
use pin_project_lite::pin_project;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::local::{Direct, GrpcService, Local};
use crate::{
    BoxError,
    context::{
        error::CallError,
        headers,
        message::{PREFIX, Request, Response},
        web::{
            self, Exchange,
            parts::{JoinedParts, WholeFrames},
        },
    },
};

/// The size of fields from which a response is refused. Far larger ones would end a connection between nodes.
const MAX_HEAD: usize = 1 << 20;

/// The body of a request to a web module.
pub type Body = tonic::body::Body;

/// A tower service of HTTP, such as an `axum::Router`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a service of HTTP",
    note = "the factory of a web module builds a `tower::Service<http::Request<outpost::web::Body>>` that is `Clone`, `Send` \
            and `Sync`; an `axum::Router` is one once `with_state` has given it its state"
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
        for_the_way(self.oneshot(request).await.map_err(Into::into)?)
    }
}

/// Returns the router of a web module as a service in this process.
pub(crate) fn local(router: impl WebService) -> Local {
    let direct: Arc<dyn GrpcService> = Arc::new(Pages(router.clone()));
    Local::new(Some(Direct::new(direct)), Box::new(Router(router)))
}

/// The router of a web module, as a service that takes the requests of this node's clients as they are.
struct Pages<S>(S);

impl<S: WebService> GrpcService for Pages<S> {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        Box::pin(self.0.clone().respond(request))
    }
}

/// The router of a web module, as a service that takes calls.
struct Router<S>(S);

impl<S: WebService> GrpcService for Router<S> {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        Box::pin(serve(self.0.clone(), request))
    }
}

async fn serve(router: impl WebService, request: Request) -> Result<Response, BoxError> {
    let (mut head, mut messages) = request.into_parts();
    let exchange = match Exchange::of(head.uri.path()) {
        Some(exchange) if web::unwrap_request(&mut head).is_some() => exchange,
        _ => return Err(Status::from(CallError::MalformedCall("it is no request of HTTP".to_owned())).into()),
    };
    let verb = head.method.clone();
    let is_websocket =
        head.headers.get(header::UPGRADE).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let response = match exchange {
        Exchange::Request => {
            let whole = messages.frame().await.transpose()?.map(unframed).and_then(|frame| frame.into_data().ok());
            router.respond(Request::from_parts(head, Body::new(Full::new(whole.unwrap_or_default())))).await?
        }
        Exchange::Upload => router.respond(Request::from_parts(head, Body::new(messages.map_frame(unframed)))).await?,
        Exchange::Upgrade => {
            let inbound = Body::new(messages.map_frame(unframed));
            Box::pin(upgrade::offer(inbound, |offer| {
                head.extensions.insert(offer);
                router.respond(Request::from_parts(head, Body::empty()))
            }))
            .await?
        }
    };
    let (mut head, body) = response.into_parts();
    let has_frames = is_websocket && head.status == StatusCode::SWITCHING_PROTOCOLS;
    web::wrap_response(&mut head, &verb);
    Ok(Response::from_parts(head, if has_frames { WholeFrames::of(body) } else { JoinedParts::of(body) }))
}

/// The intake gives one message in each frame.
fn unframed(frame: Frame<Bytes>) -> Frame<Bytes> {
    frame.map_data(|mut message| {
        message.advance(PREFIX.min(message.len()));
        message
    })
}

/// Returns a response whose length, trailers and errors outlast the way to the client.
fn for_the_way<B>(response: http::Response<B>) -> Result<Response, BoxError>
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let (mut head, body) = response.into_parts();
    if let size @ MAX_HEAD.. = headers::size(&head.headers) {
        return Err(format!("the fields of a response have {size} bytes, and must have fewer than {MAX_HEAD}").into());
    }
    // The length of an empty body needs no field.
    let has_body = !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if has_body && let Some(length @ 1..) = body.size_hint().exact() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    Ok(Response::from_parts(head, Body::new(RouterBody { body })))
}

pin_project! {
    /// The body of a router's response. An error becomes a status in the trailers: between nodes it would reset the stream,
    /// which takes back what is on its way.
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
                    web::escape(trailers);
                }
                frame
            }
            Some(Err(error)) => {
                let error: BoxError = error.into();
                tracing::debug!(error, "the body of a response has failed");
                Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, (Code::Internal as i32).into())]))
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
