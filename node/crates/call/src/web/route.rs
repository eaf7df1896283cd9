//! Lets a router report which route handled a request.

use std::task::{Context, Poll};

use futures_util::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use http::{Method, Request, Response};

/// The pattern of the route that handled a request, such as `/orders/{id}`.
///
/// When present as a response extension, the pattern is used to label the request in metrics, traces and the dashboard.
/// The [`routes`] layer inserts it for you.
///
/// Never build a pattern from the request path. Each distinct value creates a new metric series, so doing so would lead
/// to unbounded cardinality.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route(String);

impl Route {
    /// Creates a new `Route` from a pattern.
    pub fn new(pattern: impl Into<String>) -> Self {
        Self(pattern.into())
    }

    /// Returns the metric label for this route. Nonstandard HTTP methods are reported as `OTHER` to limit cardinality.
    pub(super) fn with_verb(&self, verb: &Method) -> String {
        const VERBS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
        let verb = VERBS.into_iter().find(|known| *known == verb.as_str()).unwrap_or("OTHER");
        [verb, " ", &self.0].concat()
    }
}

/// Returns a layer that adds a [`Route`] extension to each response.
///
/// The `pattern` function extracts the route pattern from a request extension of type `T`. With axum, use
/// `router.layer(outpost::web::routes(MatchedPath::as_str))`.
///
/// Metrics record each response under the gRPC code that is closest to its HTTP status, such as `NOT_FOUND` for 404.
/// Statuses below 400 are recorded as `OK`. If there is no matching code, 4xx statuses are recorded as
/// `INVALID_ARGUMENT` and 5xx statuses as `INTERNAL`.
pub fn routes<T>(pattern: fn(&T) -> &str) -> RouteLayer<T> {
    RouteLayer(pattern)
}

/// Layer returned by [`routes`].
#[derive(Debug, Clone)]
pub struct RouteLayer<T>(fn(&T) -> &str);

/// Middleware produced by the [`routes`] layer.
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
                // A route that the handler or an inner layer has already set takes precedence.
                response.extensions_mut().get_or_insert(route);
            }
            response
        });
        response.boxed()
    }
}
