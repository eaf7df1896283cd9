//! Decides which pages may call.
//!
//! CORS only keeps a page from reading an answer. Some calls need no preflight, and would run. So the node itself refuses
//! each request of a foreign page.

use http::{HeaderName, HeaderValue, Request, header};
use outpost_proto::keys::metadata as keys;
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

    /// Returns the origin of a request that a foreign page makes.
    pub(super) fn foreign<'a, B>(&self, request: &'a Request<B>) -> Option<&'a HeaderValue> {
        let headers = request.headers();
        let origin = headers.get(header::ORIGIN).filter(|origin| !self.any && !self.listed.contains(origin))?;
        let is_own = match headers.get("sec-fetch-site") {
            // The browser knows best, since a proxy may change the host.
            Some(site) => site == "same-origin",
            None => {
                let host = request.uri().authority().map(|it| it.as_str());
                let host = host.or_else(|| headers.get(header::HOST)?.to_str().ok());
                let page = origin.to_str().ok().and_then(|origin| Some(origin.split_once("://")?.1));
                page.zip(host).is_some_and(|(page, host)| page.eq_ignore_ascii_case(host))
            }
        };
        (!is_own).then_some(origin)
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
