//! Controls which of a module's methods are exposed to clients, and validates that choice against the module's
//! descriptors.

use std::collections::HashMap;

use outpost_call::{
    auth::{callers::ServiceMethods, public_methods::PublicMethods},
    context::descriptors,
    web,
};
use outpost_module::{builder_call::ModuleOption, state_factory::StateParameter};
use outpost_proto::options::{MethodDelivery, deliveries, subscriptions};

use super::Module;

/// The set of methods that a module exposes to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Exposure {
    Private,
    Public,
    /// Only the listed methods, with names as passed to `public_methods`.
    Methods(Vec<String>),
}

impl Exposure {
    /// Returns the name of the corresponding builder method, for use in error messages.
    pub(super) fn declaration(&self) -> &'static str {
        match self {
            Self::Private | Self::Public => "public",
            Self::Methods(_) => "public_methods",
        }
    }
}

/// Error returned when a module's public methods are declared incorrectly.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExposureError {
    #[error("method `{method}` subscribes to `{event}`, so clients could forge that event; {LIST_METHODS}")]
    HasSubscriber { method: String, event: String },
    #[error("the module has entities, so clients could call methods that are meant for reminders; {LIST_METHODS}")]
    HasEntities,
    #[error("web modules are always public; to restrict access to routes, add a layer to the router")]
    WebModule,
    #[error("method `{name}` cannot be public because it is internal, retired or an event subscriber")]
    InternalMethod { name: String },
    #[error("method `{name}` not found (available methods: {})", list(.known))]
    UnknownMethod { name: String, known: Vec<String> },
    #[error("method name `{name}` is ambiguous; use one of {}", list(.matches))]
    AmbiguousMethod { name: String, matches: Vec<String> },
}

const LIST_METHODS: &str =
    "replace `.public()` with `.public_methods([..])` and list the methods that clients may call";

impl Module {
    /// Exposes the module's methods to clients over gRPC, gRPC-Web and JSON.
    ///
    /// Modules are private by default, which means that only other modules, the application itself and operators can
    /// call them. To expose only some methods, use [`public_methods`](Module::public_methods).
    ///
    /// Methods marked with `#[internal]` or `option (outpost.v1.internal) = true;` remain private.
    ///
    /// The application fails to start if a public module subscribes to events or has [entities](Module::entities),
    /// because clients could then forge an event or trigger a reminder by calling its method directly. Such modules
    /// must list their public methods explicitly.
    ///
    /// ```
    /// # use outpost::{BoxError, Module};
    /// # use tonic_health::{pb::health_server::HealthServer as CatalogServer, server::HealthService as Products};
    /// # async fn catalog() -> Result<CatalogServer<Products>, BoxError> { unimplemented!() }
    /// let module = Module::new("catalog", catalog).stateless().public();
    /// ```
    #[must_use]
    pub fn public(mut self) -> Self {
        self.record_builder_call(ModuleOption::Clients, ".public()".to_owned());
        self.exposure = Exposure::Public;
        self
    }

    /// Exposes the given methods to clients over gRPC, gRPC-Web and JSON.
    ///
    /// All other methods remain private, including any that are added later.
    ///
    /// Use the name from the `impl` block or the `.proto` file, such as `get` or `Get`. If more than one of the module's services has a
    /// method with that name, qualify it as `Counter/Get` or `app.v1.Counter/Get`.
    ///
    /// The application fails to start if a name does not match exactly one method, or if the method is internal,
    /// retired or an event subscriber.
    ///
    /// ```
    /// # use outpost_docs::proto_counter::Counter;
    /// let module = outpost::Module::entities("counter", || Counter).public_methods(["Get"]);
    /// ```
    #[must_use]
    pub fn public_methods<'a>(mut self, methods: impl IntoIterator<Item = &'a str>) -> Self {
        let methods: Vec<String> = methods.into_iter().map(str::to_owned).collect();
        self.record_builder_call(ModuleOption::Clients, format!(".public_methods({methods:?})"));
        self.exposure = Exposure::Methods(methods);
        self
    }

    /// Returns the methods that clients may call. The result is empty if the declaration is invalid, which is reported
    /// separately during validation.
    pub(crate) fn exposed(&self) -> PublicMethods {
        self.resolve_exposure().unwrap_or_default()
    }

    /// Determines which methods clients may call, based on the module's declaration.
    pub(super) fn resolve_exposure(&self) -> Result<PublicMethods, ExposureError> {
        let mut public = PublicMethods::default();
        if self.routes.is_some() {
            public.add_service(&web::service(&self.name));
        }
        match &self.exposure {
            Exposure::Private => {}
            Exposure::Public => {
                self.check_can_expose_all()?;
                for service in self.grpc_services() {
                    let Some(methods) = self.methods_of(service) else {
                        public.add_service(service);
                        continue;
                    };
                    for (path, method) in methods {
                        if !method.internal {
                            public.add(path);
                        }
                    }
                }
            }
            Exposure::Methods(names) => {
                for name in names {
                    public.add(self.resolve_method(name)?);
                }
            }
        }
        Ok(public)
    }

    /// Returns an error if the module could have methods that only the node itself should call.
    ///
    /// Any entity method can become the target of a reminder, and a later version of the `.proto` file can remove the
    /// option that marks a method as a subscriber. Neither change affects the module's registration, so listing the
    /// public methods explicitly is the only reliable way to keep such methods private.
    fn check_can_expose_all(&self) -> Result<(), ExposureError> {
        for service in &self.services {
            let Some(descriptors) = self.descriptors_of(service) else { continue };
            if let Some((event, path)) = subscriptions(descriptors, service).unwrap_or_default().first() {
                let method = path.trim_start_matches('/').to_owned();
                return Err(ExposureError::HasSubscriber { method, event: event.clone() });
            }
        }
        if self.states.iter().any(|state| state.parameter == StateParameter::Entities) {
            return Err(ExposureError::HasEntities);
        }
        Ok(())
    }

    /// Resolves `name` to the full path of exactly one method.
    fn resolve_method(&self, name: &str) -> Result<String, ExposureError> {
        if self.routes.is_some() && self.grpc_services().next().is_none() {
            return Err(ExposureError::WebModule);
        }
        let (qualifier, method) = name.rsplit_once('/').unwrap_or(("", name));
        let mut matches = Vec::new();
        let mut known = Vec::new();
        for service in self.grpc_services() {
            let matches_service =
                qualifier.is_empty() || service == qualifier || service.ends_with(&format!(".{qualifier}"));
            let path = format!("/{service}/{method}");
            let Some(methods) = self.methods_of(service) else {
                // The name cannot be validated without descriptors. This is safe, because a misspelled name exposes
                // nothing.
                if matches_service {
                    matches.push(path);
                }
                continue;
            };
            if matches_service && let Some(found) = methods.get(&path) {
                if found.internal {
                    return Err(ExposureError::InternalMethod { name: name.to_owned() });
                }
                matches.push(path);
            }
            known.extend(methods.into_keys());
        }
        match matches.len() {
            1 => Ok(matches.remove(0)),
            0 => Err(ExposureError::UnknownMethod { name: name.to_owned(), known }),
            _ => Err(ExposureError::AmbiguousMethod { name: name.to_owned(), matches }),
        }
    }

    pub(crate) fn service_methods(&self) -> ServiceMethods {
        let mut services = ServiceMethods::new();
        for service in &self.services {
            let paths = self.methods_of(service).unwrap_or_default().into_keys();
            let names = paths.filter_map(|path| Some(path.rsplit_once('/')?.1.to_owned()));
            services.insert(service.clone(), names.collect());
        }
        services
    }

    /// Returns a service's methods keyed by path, or `None` if its descriptors are unavailable.
    fn methods_of(&self, service: &str) -> Option<HashMap<String, MethodDelivery>> {
        deliveries(self.descriptors_of(service)?, service).ok()
    }

    /// Returns the encoded descriptors for one of the module's services, if available.
    pub(crate) fn descriptors_of(&self, service: &str) -> Option<&'static [u8]> {
        descriptors::find_registered(service, &self.descriptors).or_else(|| descriptors::of(service))
    }
}

fn list(paths: &[String]) -> String {
    let mut names: Vec<&str> = paths.iter().map(|path| path.trim_start_matches('/')).collect();
    names.sort_unstable();
    names.join(", ")
}
