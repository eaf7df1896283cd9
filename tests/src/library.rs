//! A service that echoes the raw request bytes, so that JSON clients observe only the ingress's transcoding.
//!
//! If the request has a `refuse` header, the call fails with the header value as the error reason.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    task::{Context, Poll},
};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use outpost::{App, Module};
use tonic::{Code, Status, body::Body, server::NamedService};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::ScriptedService;

#[derive(Clone)]
struct Library;

impl NamedService for Library {
    const NAME: &'static str = "library.v1.Library";
}

impl tower::Service<Request<Body>> for Library {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if let Some(reason) = request.headers().get("refuse").and_then(|reason| reason.to_str().ok()) {
            let details = ErrorDetails::with_error_info(reason, "library", []);
            return ready(Ok(Status::with_error_details(Code::NotFound, "no such book", details).into_http()));
        }
        let field = |(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let trailers = HeaderMap::from_iter([("grpc-status", "0"), ("shelf", "top")].map(field));
        let mut response = Response::new(Body::new(request.into_body().with_trailers(ready(Some(Ok(trailers))))));
        response.headers_mut().extend([field(("content-type", "application/grpc"))]);
        ready(Ok(response))
    }
}

/// Returns the `library` module.
#[must_use]
pub fn module() -> Module {
    private_module().public()
}

/// Returns the `library` module without exposing it to clients.
#[must_use]
pub fn private_module() -> Module {
    Module::new("library", async || Ok::<_, Infallible>(Library))
        .descriptors(include_bytes!(concat!(env!("OUT_DIR"), "/library.v1.descriptors.bin")))
        .stateless()
}

/// Returns [`crate::app`] with the `library` module.
#[must_use]
pub fn app(kinds: ScriptedService) -> App {
    crate::app(kinds).add(module())
}
