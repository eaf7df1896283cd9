//! gRPC server reflection.
//!
//! Every node runs the entire application, so it can describe all modules regardless of where they are hosted.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use outpost_call::{auth::callers::CallPolicy, context::descriptors, host::local::TonicService, routing::slot::Slot};

/// Service names of the two reflection protocol versions. Both are served because clients differ in which one they use.
pub(crate) const SERVICES: [&str; 2] =
    ["grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection"];

/// Registry of the protobuf descriptors for the application's services.
#[derive(Debug)]
pub struct Reflection {
    /// Slots of all registered services.
    services: Vec<Arc<Slot>>,
    /// Authorization policy, which determines the services that are visible to clients.
    callers: CallPolicy,
    /// Manually registered descriptor sets, plus those of the built-in services.
    registered: Vec<&'static [u8]>,
    /// Encoded descriptor sets, keyed by service name.
    known: BTreeMap<String, &'static [u8]>,
}

impl Reflection {
    /// Creates a registry for `services`. `registered` contains the manually registered descriptor sets, which take
    /// precedence over generated ones.
    pub fn new(services: Vec<Arc<Slot>>, callers: CallPolicy, registered: Vec<&'static [u8]>) -> Self {
        let mut known = BTreeMap::new();
        for slot in &services {
            let service = slot.service();
            if let Some(set) = descriptors::find_registered(service, &registered) {
                slot.service.deliveries.load_descriptors(service, set);
                known.insert(service.to_owned(), set);
            } else if let Some(set) = descriptors::of(service) {
                known.insert(service.to_owned(), set);
            }
        }
        Self { services, callers, registered, known }
    }

    /// Returns the encoded descriptor set, including imports, for each of `services` that has one.
    pub fn descriptors_of<'a>(&self, services: &'a [String]) -> BTreeMap<&'a str, &'static [u8]> {
        services.iter().filter_map(|service| Some((service.as_str(), *self.known.get(service)?))).collect()
    }

    /// Returns all known descriptor sets, keyed by service name.
    pub fn known(&self) -> BTreeMap<String, &'static [u8]> {
        self.known.clone()
    }

    /// Builds the client-facing v1 and v1alpha reflection services. They only expose methods that clients are allowed
    /// to call.
    ///
    /// # Errors
    ///
    /// Returns an error if the descriptors are invalid or conflict with each other.
    pub fn for_clients(&self) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
        let mut services = Vec::new();
        let mut methods = HashSet::new();
        for slot in &self.services {
            let prefix = format!("/{}/", slot.service());
            let mut paths =
                if slot.is_built_in() { slot.service.deliveries.paths() } else { slot.module_info().public.paths() };
            paths.retain(|path| path.starts_with(&prefix) && !self.callers.is_closed(slot.module(), path));
            if !paths.is_empty() {
                services.push(slot.service());
            }
            methods.extend(paths);
        }
        let files = outpost_proto::descriptors::retain_methods(&self.files()?, |path| methods.contains(path))?;
        slots(&files, &services)
    }

    /// Builds the operator-facing v1 and v1alpha reflection services. They expose all services.
    ///
    /// # Errors
    ///
    /// Returns an error if the descriptors are invalid or conflict with each other.
    pub fn for_operators(&self) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
        let services: Vec<&str> = self.services.iter().map(|slot| slot.service()).collect();
        slots(&self.files()?, &services)
    }

    fn files(&self) -> Result<Vec<u8>, prost::DecodeError> {
        outpost_proto::descriptors::merge(self.registered.iter().chain(self.known.values()).copied())
    }
}

/// Builds reflection services that list `services` and serve the descriptors in `files`.
fn slots(files: &[u8], services: &[&str]) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
    let v1 = builder(files, services).with_service_name(SERVICES[0]).build_v1()?;
    let v1alpha = builder(files, services).with_service_name(SERVICES[1]).build_v1alpha()?;
    Ok([
        Arc::new(Slot::built_in(SERVICES[0], Box::new(TonicService(v1)))),
        Arc::new(Slot::built_in(SERVICES[1], Box::new(TonicService(v1alpha)))),
    ])
}

fn builder<'a>(files: &'a [u8], services: &[&str]) -> tonic_reflection::server::Builder<'a> {
    let mut builder = tonic_reflection::server::Builder::configure().register_encoded_file_descriptor_set(files);
    for service in services {
        builder = builder.with_service_name(*service);
    }
    builder
}
