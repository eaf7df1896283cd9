//! Declares which methods of a module clients may call, and resolves that declaration against the module's descriptors.

use std::collections::HashMap;

use outpost_proto::options::{MethodDelivery, deliveries, subscriptions};

use super::{Module, builder_call::Question, state_maker::StateParameter};
use crate::{context::descriptors, security::PublicMethods};

/// The methods that a registration exposes to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Exposure {
    Private,
    Public,
    /// The methods with these names, as the registration spells them.
    Methods(Vec<String>),
}

impl Exposure {
    /// Returns the name of the registration's method that declares public methods in this way.
    pub(super) fn declaration(&self) -> &'static str {
        match self {
            Self::Private | Self::Public => "public",
            Self::Methods(_) => "public_methods",
        }
    }
}

/// An invalid declaration of public methods.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExposureError {
    #[error("`{method}` subscribes to `{event}`; {LIST_METHODS}")]
    HasSubscriber { method: String, event: String },
    #[error("the module has entities, and clients could call the methods of their reminders; {LIST_METHODS}")]
    HasEntities,
    #[error("a web module is always public; restrict its routes with a layer in its router")]
    WebModule,
    #[error("`{name}` is internal, retired or a subscriber, so it can't be public")]
    InternalMethod { name: String },
    #[error("the module has no method `{name}`; its methods are {}", list(.known))]
    UnknownMethod { name: String, known: Vec<String> },
    #[error("`{name}` is ambiguous; write one of {}", list(.matches))]
    AmbiguousMethod { name: String, matches: Vec<String> },
}

const LIST_METHODS: &str =
    "replace `.public()` with `.public_methods([..])`, and list the methods that are meant for clients";

impl Module {
    /// Lets clients call the module, over gRPC, gRPC-Web and JSON. Without this or [`public_methods`](Module::public_methods), only
    /// other modules, the program itself and operators can call it.
    ///
    /// Methods with `option (outpost.v1.internal) = true;` stay private.
    ///
    /// The start fails if the module subscribes to events or takes [`Entities`](crate::Entities). The node itself calls some
    /// methods of such a module, and a client must not be able to forge an event or fire a reminder. List its public methods
    /// instead.
    ///
    /// ```
    /// # use outpost::{BoxError, Module};
    /// # use tonic_health::{pb::health_server::HealthServer as CatalogServer, server::HealthService as Products};
    /// # async fn catalog() -> Result<CatalogServer<Products>, BoxError> { unimplemented!() }
    /// let module = Module::new("catalog", catalog).stateless().public();
    /// ```
    #[must_use]
    pub fn public(mut self) -> Self {
        self.record_builder_call(Question::Clients, ".public()".to_owned());
        self.exposure = Exposure::Public;
        self
    }

    /// Lets clients call these methods, over gRPC, gRPC-Web and JSON. All other methods stay private, including those that you add
    /// later.
    ///
    /// A name is spelled as in the `.proto` file: `Get`. If several services of the module have that method, write `Counter/Get` or
    /// `app.v1.Counter/Get`.
    ///
    /// The start fails if a name matches no method or several, or if the method is internal, retired or a subscriber.
    ///
    /// ```
    /// # use outpost_docs::counter;
    /// let module = outpost::Module::new("counter", counter::new).durable().public_methods(["Get"]);
    /// ```
    #[must_use]
    pub fn public_methods<'a>(mut self, methods: impl IntoIterator<Item = &'a str>) -> Self {
        let methods: Vec<String> = methods.into_iter().map(str::to_owned).collect();
        self.record_builder_call(Question::Clients, format!(".public_methods({methods:?})"));
        self.exposure = Exposure::Methods(methods);
        self
    }

    /// Returns the methods that clients may call. An invalid declaration exposes nothing, and fails the start.
    pub(crate) fn exposed(&self) -> PublicMethods {
        self.resolve_exposure().unwrap_or_default()
    }

    /// Returns the methods that clients may call.
    pub(super) fn resolve_exposure(&self) -> Result<PublicMethods, ExposureError> {
        let mut public = PublicMethods::default();
        match &self.exposure {
            Exposure::Private => {}
            Exposure::Public => {
                self.check_all_may_be_public()?;
                for service in &self.services {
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

    /// Fails if some methods of the module may be meant for the node alone.
    ///
    /// Any method of an entity can become the target of a reminder, and a subscriber can lose its option in a later version.
    /// Neither change touches the registration, so only a list keeps such a method private.
    fn check_all_may_be_public(&self) -> Result<(), ExposureError> {
        // The routes of a web module are not methods, so no reminder or event can reach them.
        if self.mount.is_some() {
            return Ok(());
        }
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

    /// Returns the path of the one method that `name` refers to.
    fn resolve_method(&self, name: &str) -> Result<String, ExposureError> {
        if self.mount.is_some() {
            return Err(ExposureError::WebModule);
        }
        let (qualifier, method) = name.rsplit_once('/').unwrap_or(("", name));
        let mut matches = Vec::new();
        let mut known = Vec::new();
        for service in &self.services {
            let is_named = qualifier.is_empty() || service == qualifier || service.ends_with(&format!(".{qualifier}"));
            let path = format!("/{service}/{method}");
            let Some(methods) = self.methods_of(service) else {
                // Without descriptors the name can't be checked. A typo then exposes nothing.
                if is_named {
                    matches.push(path);
                }
                continue;
            };
            if is_named && let Some(found) = methods.get(&path) {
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

    /// Returns the methods of a service by path, if its descriptors are known.
    fn methods_of(&self, service: &str) -> Option<HashMap<String, MethodDelivery>> {
        deliveries(self.descriptors_of(service)?, service).ok()
    }

    /// Returns the encoded descriptors of one of the module's services, if they are known.
    pub(crate) fn descriptors_of(&self, service: &str) -> Option<&'static [u8]> {
        descriptors::given_for(service, &self.descriptors).or_else(|| descriptors::of(service))
    }
}

fn list(paths: &[String]) -> String {
    let mut names: Vec<&str> = paths.iter().map(|path| path.trim_start_matches('/')).collect();
    names.sort_unstable();
    names.join(", ")
}
