//! Decides which pages may call.
//!
//! CORS only keeps a page from reading a response. Forms, WebSockets and some calls need no preflight, and would run. So the
//! node itself refuses them. Like Go's `CrossOriginProtection`, it relies on the headers that browsers add, so other clients
//! are not affected.

use http::{HeaderName, HeaderValue, Request, header};
use outpost_proto::keys::metadata as keys;
use tonic::Status;
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer, ExposeHeaders};

/// The origins whose pages may call, beside the node's own.
#[derive(Debug, Default)]
pub(super) struct Origins {
    any: bool,
    listed: Vec<HeaderValue>,
}

impl Origins {
    pub(super) fn new(origins: &[String]) -> Self {
        let listed = origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()).collect();
        Self { any: origins.iter().any(|origin| origin == "*"), listed }
    }

    /// Refuses a call of a service that a foreign page makes.
    pub(super) fn check_call<B>(&self, request: &Request<B>) -> Result<(), Status> {
        // A link from another site has no `origin`, and that site can't read the response.
        let is_link = request.method().is_safe() && !request.headers().contains_key(header::ORIGIN);
        if self.any || is_link { Ok(()) } else { self.check(request) }
    }

    /// Refuses a request to a web module that a foreign page makes, if it may change something or opens a socket.
    ///
    /// `*` does not apply here. It is meant for a public API, and must not expose the visitors' cookies to every site.
    pub(super) fn check_page<B>(&self, request: &Request<B>, is_upgrade: bool) -> Result<(), Status> {
        if request.method().is_safe() && !is_upgrade { Ok(()) } else { self.check(request) }
    }

    fn check<B>(&self, request: &Request<B>) -> Result<(), Status> {
        let origin = request.headers().get(header::ORIGIN);
        let is_own = match request.headers().get("sec-fetch-site") {
            // The browser knows best, since a proxy may change the host. `none` is the user's own action.
            Some(site) => site == "same-origin" || site == "none",
            None => origin.is_none_or(|origin| has_host(origin, authority(request))),
        };
        if is_own || origin.is_some_and(|origin| self.listed.contains(origin)) {
            return Ok(());
        }
        let origin = String::from_utf8_lossy(origin.map_or(b"null", HeaderValue::as_bytes));
        Err(Status::permission_denied(format!(
            "cross-origin requests from `{origin:.200}` are not allowed; list the origin in `ingress.allowed_origins`"
        )))
    }

    /// Returns the layer that tells browsers the same.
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

/// Returns the host that a request names, with its port if it has one.
pub(super) fn authority<B>(request: &Request<B>) -> &str {
    let in_uri = request.uri().authority().and_then(|authority| authority.as_str().rsplit('@').next());
    in_uri.or_else(|| request.headers().get(header::HOST)?.to_str().ok()).unwrap_or_default()
}

/// The scheme is not compared: behind a proxy, the node may not know it.
fn has_host(origin: &HeaderValue, host: &str) -> bool {
    let parts = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    parts.is_some_and(|(_, of_origin)| of_origin.eq_ignore_ascii_case(host))
}
