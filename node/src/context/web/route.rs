//! Lets a router tell the node which of its routes has answered.

use std::task::{Context, Poll};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use http::{Method, Request, Response};

/// The pattern of the route that has answered, such as `/orders/{id}`. As an extension of a response, it names the request
/// in metrics, in traces and in the dashboard. [`routes`] sets it.
///
/// It must come from the program, and never from the request's own path: each route is a series of the metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route(String);

impl Route {
    /// Wraps a pattern.
    pub fn new(pattern: impl Into<String>) -> Self {
        Self(pattern.into())
    }

    /// Returns the name of a series. A client can make verbs up, so those share one.
    pub(super) fn with_verb(&self, verb: &Method) -> String {
        const VERBS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
        let verb = VERBS.into_iter().find(|known| *known == verb.as_str()).unwrap_or("OTHER");
        [verb, " ", &self.0].concat()
    }
}

/// Returns a layer that gives each response a [`Route`]. `pattern` reads it from an extension of the request.
///
/// With axum, write `router.layer(outpost::web::routes(MatchedPath::as_str))`.
pub fn routes<T>(pattern: fn(&T) -> &str) -> RouteLayer<T> {
    RouteLayer(pattern)
}

/// The layer of [`routes`].
#[derive(Debug, Clone)]
pub struct RouteLayer<T>(fn(&T) -> &str);

/// The service of [`routes`].
#[derive(Debug, Clone)]
pub struct RouteService<S, T>(S, fn(&T) -> &str);

impl<S, T> tower::Layer<S> for RouteLayer<T> {
    type Service = RouteService<S, T>;

    fn layer(&self, inner: S) -> Self::Service {
        RouteService(inner, self.0)
    }
}

impl<S, T, A, B> tower::Service<Request<A>> for RouteService<S, T>
where
    S: tower::Service<Request<A>, Response = Response<B>, Future: Send + 'static>,
    T: Send + Sync + 'static,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<B>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let route = request.extensions().get().map(|matched| Route::new(self.1(matched)));
        let response = self.0.call(request).map_ok(move |mut response| {
            if let Some(route) = route {
                response.extensions_mut().get_or_insert(route);
            }
            response
        });
        response.boxed()
    }
}
