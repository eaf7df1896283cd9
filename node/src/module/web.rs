//! Registers web modules.

use outpost_placement::{Count, Kind};

use super::{BuiltService, Factory, Module, StateClass, builder_call::Question, public::Exposure};
use crate::{
    context::web::{self, mount::Mount},
    host::web::{WebService, local},
};

impl Module {
    /// Creates a web module. Its factory returns a tower service of HTTP, such as an `axum::Router`.
    ///
    /// The ingress of each node serves it, on the port of gRPC. It gets each request that is for no service and no HTTP
    /// rule, unless [`at`](Module::at) and [`host`](Module::host) narrow that. Every node hosts it, unless its factory takes
    /// a state.
    ///
    /// ```
    /// use outpost::{BoxError, Module, web::WebService};
    ///
    /// async fn new() -> Result<impl WebService, BoxError> {
    ///     Ok(tower::service_fn(async |_| Ok::<_, BoxError>(http::Response::new("hello".to_owned()))))
    /// }
    ///
    /// let module = Module::web("admin", new).host("shop.example").at("/admin");
    /// ```
    pub fn web<F: Factory<P, Output: WebService>, P>(name: &str, factory: F) -> Self {
        let service = web::service(name);
        let services = vec![service.clone()];
        let module =
            Self::of(name, factory, services, move |router| vec![BuiltService { service, local: local(router) }]);
        Self {
            kind: if module.state.is_some() { Kind::Exclusive } else { Kind::Replicated(Count::Every) },
            state: module.state.or(Some(StateClass::None)),
            exposure: Exposure::Public,
            mount: Some(Mount::default()),
            ..module
        }
    }

    /// Gives a web module only the paths that begin with these segments: `/admin` has `/admin/users`, and not
    /// `/administrator`. The longest prefix wins. The router sees the whole path.
    #[must_use]
    pub fn at(mut self, prefix: &str) -> Self {
        self.record_builder_call(Question::Prefix, format!(".at({prefix:?})"));
        if let Some(mount) = &mut self.mount {
            prefix.trim_end_matches('/').clone_into(&mut mount.prefix);
        }
        self
    }

    /// Gives a web module only the requests for a host, on any port: `shop.example`, or `*.shop.example`. A module with a
    /// host comes before those without one.
    #[must_use]
    pub fn host(mut self, host: &str) -> Self {
        self.record_builder_call(Question::Host, format!(".host({host:?})"));
        if let Some(mount) = &mut self.mount {
            mount.host = host.to_ascii_lowercase();
        }
        self
    }

    /// Passes the requests of all origins to a web module, whose router must then defend against cross-site request forgery.
    ///
    /// By default, the node responds with 403 if a page of another origin opens a WebSocket, or sends a request with an
    /// unsafe method such as POST. Prefer to list the origins that you trust in `ingress.allowed_origins`. Webhooks and other
    /// clients that are not browsers need neither.
    ///
    /// ```
    /// use outpost::{BoxError, Module, web::WebService};
    /// # async fn new() -> Result<impl WebService, BoxError> {
    /// #     Ok(tower::service_fn(async |_| Ok::<_, BoxError>(http::Response::new(String::new()))))
    /// # }
    ///
    /// // Any site may embed this form, and it uses no cookies.
    /// let module = Module::web("feedback", new).at("/feedback").allow_cross_origin();
    /// ```
    #[must_use]
    pub fn allow_cross_origin(mut self) -> Self {
        self.record_builder_call(Question::Origins, ".allow_cross_origin()".to_owned());
        if let Some(mount) = &mut self.mount {
            mount.allows_cross_origin = true;
        }
        self
    }
}
