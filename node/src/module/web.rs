//! Builder methods for web modules.

use outpost_call::{
    context::web::{self, mount::Mount},
    host::web::{WebService, local},
};
use outpost_module::{BuiltService, Factory, StateClass, builder_call::ModuleOption};
use outpost_placement::{HostingKind, ReplicaCount};

use super::{Module, public::Exposure};

impl Module {
    /// Creates a web module, whose factory returns an HTTP service such as an `axum::Router`.
    ///
    /// The module is served by every node's ingress, on the same port as gRPC. By default, it receives all requests
    /// that do not match a gRPC service or an HTTP rule. Use [`at`](Module::at) and [`host`](Module::host) to restrict
    /// it to a path prefix or hostname.
    ///
    /// A web module runs on every node, unless its factory takes a state parameter.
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
            kind: if module.state.is_some() {
                HostingKind::Exclusive
            } else {
                HostingKind::Replicated(ReplicaCount::Every)
            },
            state: module.state.or(Some(StateClass::None)),
            exposure: Exposure::Public,
            mount: Some(Mount::default()),
            ..module
        }
    }

    /// Mounts a web module at a path prefix.
    ///
    /// The prefix matches whole path segments, so `/admin` matches `/admin/users` but not `/administrator`. If several
    /// modules match, the longest prefix wins. The prefix is not stripped before the request reaches the router.
    #[must_use]
    pub fn at(mut self, prefix: &str) -> Self {
        self.record_builder_call(ModuleOption::Prefix, format!(".at({prefix:?})"));
        if let Some(mount) = &mut self.mount {
            prefix.trim_end_matches('/').clone_into(&mut mount.prefix);
        }
        self
    }

    /// Restricts a web module to requests for a hostname, such as `shop.example` or `*.shop.example`.
    ///
    /// The port is ignored. Modules with a matching hostname take precedence over modules without one.
    #[must_use]
    pub fn host(mut self, host: &str) -> Self {
        self.record_builder_call(ModuleOption::Host, format!(".host({host:?})"));
        if let Some(mount) = &mut self.mount {
            mount.host = host.to_ascii_lowercase();
        }
        self
    }

    /// Allows cross-origin requests to a web module, making its router responsible for preventing cross-site request
    /// forgery (CSRF).
    ///
    /// By default, the node responds with `403 Forbidden` to cross-origin WebSocket handshakes and to cross-origin
    /// requests with an unsafe method such as `POST`. Where possible, list trusted origins in `ingress.allowed_origins`
    /// instead of calling this method. Neither is needed for webhooks or other non-browser clients.
    ///
    /// ```
    /// use outpost::{BoxError, Module, web::WebService};
    /// # async fn new() -> Result<impl WebService, BoxError> {
    /// #     Ok(tower::service_fn(async |_| Ok::<_, BoxError>(http::Response::new(String::new()))))
    /// # }
    ///
    /// // This form can be embedded in any site and does not use cookies.
    /// let module = Module::web("feedback", new).at("/feedback").allow_cross_origin();
    /// ```
    #[must_use]
    pub fn allow_cross_origin(mut self) -> Self {
        self.record_builder_call(ModuleOption::Origins, ".allow_cross_origin()".to_owned());
        if let Some(mount) = &mut self.mount {
            mount.allows_cross_origin = true;
        }
        self
    }
}
