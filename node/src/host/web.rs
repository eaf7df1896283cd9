//! Serves the calls of a web module by its router.

mod upgrade;

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use http::{Method, StatusCode, header};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Full};
use tower::ServiceExt as _;

use super::local::GrpcService;
use crate::{
    BoxError,
    context::{
        error::CallError,
        message::{PREFIX, Request, Response},
        web::{self, Exchange},
    },
};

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
        Ok(self.oneshot(request).await.map_err(Into::into)?.map(Body::new))
    }
}

/// The router of a web module, as a service that takes calls.
pub(crate) struct Router<S>(pub(crate) S);

impl<S: WebService> GrpcService for Router<S> {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        Box::pin(serve(self.0.clone(), request))
    }
}

async fn serve(router: impl WebService, request: Request) -> Result<Response, BoxError> {
    let (mut head, mut messages) = request.into_parts();
    let exchange = Exchange::of(head.uri.path()).filter(|_| web::unwrap_request(&mut head).is_some());
    let verb = head.method.clone();
    let response = match exchange {
        None => return Err(tonic::Status::from(CallError::Malformed("it is no request of HTTP".to_owned())).into()),
        Some(Exchange::Request) => {
            let whole = messages.frame().await.transpose()?.map(unframed).and_then(|frame| frame.into_data().ok());
            router.respond(Request::from_parts(head, Body::new(Full::new(whole.unwrap_or_default())))).await?
        }
        Some(Exchange::Upload) => {
            router.respond(Request::from_parts(head, Body::new(messages.map_frame(unframed)))).await?
        }
        Some(Exchange::Upgrade) => {
            let respond = |offer| {
                head.extensions.insert(offer);
                router.respond(Request::from_parts(head, Body::empty()))
            };
            Box::pin(upgrade::offer(Body::new(messages.map_frame(unframed)), respond)).await?
        }
    };
    Ok(wrapped(response, &verb))
}

/// The intake gives one message in each frame.
fn unframed(frame: Frame<Bytes>) -> Frame<Bytes> {
    frame.map_data(|mut message| {
        message.advance(PREFIX.min(message.len()));
        message
    })
}

fn wrapped(response: Response, verb: &Method) -> Response {
    let (mut head, body) = response.into_parts();
    // The length of a body does not outlast its way. That of an empty one needs no field.
    let has_body = !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if let Some(length @ 1..) = body.size_hint().exact().filter(|_| has_body) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    web::wrap_response(&mut head, verb);
    let hide_trailers = |mut frame: Frame<Bytes>| {
        if let Some(trailers) = frame.trailers_mut() {
            web::escape(trailers);
        }
        frame
    };
    Response::from_parts(head, Body::new(body.map_frame(hide_trailers)))
}
