//! Builder methods for web modules and for the routes of other modules.

use outpost_call::web::{
    self,
    mount::Mount,
    router::{WebService, local},
};
use outpost_core::BoxError;
use outpost_module::{BuiltService, ErasedFactory, Factory, Requirements, builder_call::ModuleOption};
use outpost_placement::{HostingKind, ReplicaCount};

use super::Module;

/// The host, path prefixes and cross-origin policy of a module's routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct WebOptions {
    host: String,
    prefixes: Vec<String>,
    cross_origin_routes: Vec<Mount>,
    pub(super) idempotent_routes: Vec<Mount>,
    /// Whether [`Module::routes`] was called twice, which is reported at startup.
    has_two_routers: bool,
}

impl Module {
    /// Creates a web module, whose factory returns an HTTP service such as an `axum::Router`.
    ///
    /// The module is served by every node's ingress, on the same port as gRPC. By default, it receives all requests
    /// that do not call a public method of a service. Use [`at`](Module::at) and [`host`](Module::host) to restrict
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
        let worker = Self::worker(name, async || Ok::<_, BoxError>(()));
        Self { kind: HostingKind::Replicated(ReplicaCount::Every), ..worker }.routes(factory)
    }

    /// Adds HTTP routes to a module that has services, so that one module can hold a whole domain.
    ///
    /// `factory` is like that of a [web module](Module::web). It can take the handle of the module's own service, and
    /// [`Queries`](crate::Queries) for its entities. The routes run wherever the module does, and move with it. In a sharded
    /// module, each shard has a router, and any of them can serve a request.
    ///
    /// # Examples
    ///
    /// ```
    /// use axum::{Router, extract::{Path, State}, routing::get};
    /// use outpost::prelude::*;
    ///
    /// struct Comments;
    ///
    /// #[outpost::service]
    /// impl Comments {
    ///     pub async fn count(&self, slug: String) -> usize {
    ///         slug.len()
    ///     }
    /// }
    ///
    /// async fn router(comments: CommentsHandle) -> Result<Router, BoxError> {
    ///     Ok(Router::new().route("/articles/{slug}/comments", get(count)).with_state(comments))
    /// }
    ///
    /// async fn count(comments: State<CommentsHandle>, Path(slug): Path<String>) -> web::Result<String> {
    ///     Ok(comments.count(slug).await?.to_string())
    /// }
    ///
    /// let module = Module::service("comments", || Comments).routes(router).at("/articles/{slug}/comments");
    /// ```
    #[must_use]
    pub fn routes<F: Factory<P, Output: WebService>, P>(mut self, factory: F) -> Self {
        let mut requirements = Requirements::default();
        F::declare(&mut requirements);
        let service = web::service(&self.name);
        if self.routes.is_some() {
            self.web.has_two_routers = true;
            return self;
        }
        // `outpost_proto::describe` relies on this being the last service.
        self.services.push(service.clone());
        let into_built = move |router| {
            #[cfg(feature = "axum")]
            let router = outpost_live::LiveRouter::new(router);
            vec![BuiltService { service, local: local(router) }]
        };
        self.routes = Some(ErasedFactory::new(factory, requirements.config, into_built));
        self.require(requirements);
        self
    }

    /// Mounts the module's routes at a path prefix. Call this again to add more prefixes.
    ///
    /// The prefix matches whole path segments, so `/admin` matches `/admin/users` but not `/administrator`. A segment
    /// such as `{slug}` matches any value. The prefix is not stripped before the request reaches the router.
    ///
    /// If several modules match, the more specific one wins: `/articles/{slug}/comments` takes precedence over
    /// `/articles`. If neither is more specific, as with that prefix and `/articles/feed`, the application fails to start.
    #[must_use]
    pub fn at(mut self, prefix: &str) -> Self {
        self.web.prefixes.push(prefix.trim_end_matches('/').to_owned());
        self
    }

    /// Restricts a web module to requests for a hostname, such as `shop.example` or `*.shop.example`.
    ///
    /// The port is ignored. Modules with a matching hostname take precedence over modules without one.
    #[must_use]
    pub fn host(mut self, host: &str) -> Self {
        self.record_builder_call(ModuleOption::Host, format!(".host({host:?})"));
        self.web.host = host.to_ascii_lowercase();
        self
    }

    /// Allows cross-origin requests to a web module, making its router responsible for preventing cross-site request
    /// forgery (CSRF).
    ///
    /// By default, the node responds with `403 Forbidden` to cross-origin WebSocket handshakes and to cross-origin
    /// requests with an unsafe method such as `POST`. Where possible, allow trusted origins with a `CorsLayer` or in
    /// `ingress.allowed_origins`, or only open some routes with [`Module::cross_origin_routes`]. None of this is needed for
    /// webhooks or other non-browser clients.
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
    pub fn allow_cross_origin(self) -> Self {
        self.cross_origin_routes("/")
    }

    /// Allows requests from any origin to the routes below a path prefix, while the module's other routes stay protected.
    ///
    /// Use this for a form that another site posts, such as the callback of a SAML or OpenID Connect provider. Its handler
    /// must verify the request, for example by its signature or its `state` parameter.
    ///
    /// The prefix has the same syntax as that of [`Module::at`]. Call this once for each prefix.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn site() -> Result<axum::Router, outpost::BoxError> { Ok(axum::Router::new()) }
    /// let site = outpost::Module::web("site", site).cross_origin_routes("/auth/{provider}/callback");
    /// ```
    #[must_use]
    pub fn cross_origin_routes(mut self, prefix: &str) -> Self {
        self.web.cross_origin_routes.push(Mount::at(prefix));
        self
    }

    /// Declares that the handlers below a path prefix record idempotency keys, usually with `Db::idempotent`.
    ///
    /// If the module's node is lost during such a request and it has an `Idempotency-Key`, the node that accepted it
    /// sends it to another host. `GET` and `HEAD` requests are always retried in that way.
    ///
    /// The prefix has the same syntax as that of [`Module::at`]. Call this once for each prefix.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn site() -> Result<axum::Router, outpost::BoxError> { Ok(axum::Router::new()) }
    /// let site = outpost::Module::web("site", site).idempotent_routes("/accounts/{id}/payments");
    /// ```
    #[must_use]
    pub fn idempotent_routes(mut self, prefix: &str) -> Self {
        self.web.idempotent_routes.push(Mount::at(prefix));
        self
    }

    /// Returns the locations at which the module's routes are mounted, if it has any.
    pub(crate) fn mounts(&self) -> Vec<Mount> {
        if self.routes.is_none() {
            return Vec::new();
        }
        let WebOptions { host, prefixes, .. } = self.web.clone();
        let prefixes = if prefixes.is_empty() { vec![String::new()] } else { prefixes };
        prefixes.into_iter().map(|prefix| Mount { host: host.clone(), prefix }).collect()
    }

    /// Returns the routes that accept requests from any origin.
    pub(crate) fn open_to_all_origins(&self) -> &[Mount] {
        &self.web.cross_origin_routes
    }

    /// Returns the module's services without the one that stands for its router.
    pub(crate) fn grpc_services(&self) -> impl Iterator<Item = &String> {
        self.services.iter().filter(|service| !web::is_service(service))
    }

    /// Returns the name and error message of each invalid web option.
    pub(super) fn web_errors(&self) -> Vec<(&'static str, String)> {
        let mut errors: Vec<_> = self.mounts().iter().flat_map(Mount::faults).collect();
        let routes = self.web.idempotent_routes.iter().flat_map(Mount::faults);
        errors.extend(routes.map(|(_, problem)| ("idempotent_routes", problem)));
        let routes = self.web.cross_origin_routes.iter().flat_map(Mount::faults);
        errors.extend(routes.map(|(_, problem)| ("cross_origin_routes", problem)));
        if self.web.has_two_routers {
            errors.push(("routes", "the module has two routers; merge them into one".to_owned()));
        }
        if self.routes.is_none() && self.web != WebOptions::default() {
            let problem = "a host, path prefix or allowed origins can only be set on a module created with `Module::web`, \
                 or on one that has `.routes(..)`";
            errors.push(("at", problem.to_owned()));
        }
        errors
    }
}
