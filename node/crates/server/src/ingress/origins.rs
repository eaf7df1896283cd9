//! Cross-origin request protection.
//!
//! CORS only prevents a page from reading a response. Form submissions, WebSockets and some API calls don't trigger a
//! preflight and would still run, so the node rejects them itself. Like Go's `CrossOriginProtection`, this relies on
//! headers that browsers add and does not affect other clients.
//!
//! The check is built in because a middleware would be easy to forget. It needs no CSRF tokens. A web module's
//! own CORS policy takes precedence, so the node asks its router before it rejects a request.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};
use outpost_proto::keys::metadata as keys;
use tonic::{Status, body::Body};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer, ExposeHeaders};

/// The origins that are allowed to make cross-origin requests.
#[derive(Debug, Default)]
pub(super) struct AllowedOrigins {
    any: bool,
    listed: Vec<HeaderValue>,
}

impl AllowedOrigins {
    pub(super) fn new(origins: &[String]) -> Self {
        let listed = origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()).collect();
        Self { any: origins.iter().any(|origin| origin == "*"), listed }
    }

    /// Rejects an API call from a disallowed origin.
    pub(super) fn check_call<B>(&self, request: &Request<B>) -> Result<(), Status> {
        // Following a link from another site sends no `origin` header, and that site cannot read the response.
        let is_link = request.method().is_safe() && !request.headers().contains_key(header::ORIGIN);
        if self.any || is_link { Ok(()) } else { self.check(request) }
    }

    /// Rejects a web module request from a disallowed origin if it uses an unsafe method or opens a WebSocket.
    ///
    /// The `*` wildcard is ignored here. It is intended for public APIs and must not let arbitrary sites use visitors'
    /// cookies.
    pub(super) fn check_page<B>(&self, request: &Request<B>, is_upgrade: bool) -> Result<(), Status> {
        if request.method().is_safe() && !is_upgrade { Ok(()) } else { self.check(request) }
    }

    fn check<B>(&self, request: &Request<B>) -> Result<(), Status> {
        let origin = request.headers().get(header::ORIGIN);
        let is_own = match request.headers().get("sec-fetch-site") {
            // Prefer the browser's verdict, since a proxy can rewrite the host. `none` means that the user initiated
            // the request.
            Some(site) => site == "same-origin" || site == "none",
            None => origin.is_none_or(|origin| has_host(origin, authority(request))),
        };
        if is_own || origin.is_some_and(|origin| self.listed.contains(origin)) {
            return Ok(());
        }
        let origin = String::from_utf8_lossy(origin.map_or(b"null", HeaderValue::as_bytes));
        Err(Status::permission_denied(format!(
            "cross-origin requests from `{origin:.200}` are not allowed; add the origin to `ingress.allowed_origins`"
        )))
    }

    /// Returns a CORS layer that advertises the allowed origins to browsers.
    pub(super) fn cors(&self) -> CorsLayer {
        let exposed = [
            "grpc-status",
            "grpc-message",
            "grpc-status-details-bin",
            keys::OUTCOME,
            keys::REASON,
            keys::EPOCH,
            keys::CALL_ID,
        ];
        CorsLayer::new()
            .allow_origin(if self.any { AllowOrigin::any() } else { AllowOrigin::list(self.listed.clone()) })
            .allow_methods(AllowMethods::mirror_request())
            .allow_headers(AllowHeaders::mirror_request())
            .expose_headers(ExposeHeaders::list(exposed.map(HeaderName::from_static)))
    }
}

/// Returns the CORS preflight that asks a router whether it accepts `request`, or `None` if that has no origin.
pub(super) fn preflight(request: &Request<Body>) -> Option<Request<Body>> {
    // Any site can make its origin opaque, by means of a sandboxed frame.
    request.headers().get(header::ORIGIN).filter(|origin| *origin != "null")?;
    let mut preflight = Request::builder()
        .method(Method::OPTIONS)
        .uri(request.uri())
        .header(header::ACCESS_CONTROL_REQUEST_METHOD, request.method().as_str());
    // The node's own policy may require the token.
    for name in [header::HOST, header::ORIGIN, header::AUTHORIZATION] {
        if let Some(value) = request.headers().get(&name) {
            preflight = preflight.header(name, value);
        }
    }
    preflight.body(Body::empty()).ok()
}

/// Returns `true` if the response to a [`preflight`] allows the request.
///
/// A request with cookies needs a response that names its origin and allows credentials, as it would in a browser.
pub(super) fn is_allowed_by(request: &HeaderMap, preflight_response: &HeaderMap) -> bool {
    let Some(allowed) = preflight_response.get(header::ACCESS_CONTROL_ALLOW_ORIGIN) else { return false };
    let is_named = request.get(header::ORIGIN) == Some(allowed);
    if !request.contains_key(header::COOKIE) {
        return is_named || allowed == "*";
    }
    is_named && preflight_response.get(header::ACCESS_CONTROL_ALLOW_CREDENTIALS).is_some_and(|value| value == "true")
}

/// Returns the request's host, including the port if present.
pub(super) fn authority<B>(request: &Request<B>) -> &str {
    let in_uri = request.uri().authority().and_then(|authority| authority.as_str().rsplit('@').next());
    in_uri.or_else(|| request.headers().get(header::HOST)?.to_str().ok()).unwrap_or_default()
}

/// Returns `true` if `origin` matches `host`. The scheme is ignored because it may be unknown behind a proxy.
fn has_host(origin: &HeaderValue, host: &str) -> bool {
    let parts = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    parts.is_some_and(|(_, of_origin)| of_origin.eq_ignore_ascii_case(host))
}
