//! Offers server reflection on all modules, wherever they are: every node has the whole program.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use crate::{call::slot::Slot, context::descriptors, host::local::Tonic, security::CallPolicy};

/// The names of the two versions of the reflection service. Clients use one or the other.
pub(crate) const SERVICES: [&str; 2] =
    ["grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection"];

/// The descriptors of the program's services.
#[derive(Debug)]
pub(crate) struct Reflection {
    /// All services.
    services: Vec<Arc<Slot>>,
    /// The policy that decides which services clients can see.
    callers: CallPolicy,
    /// The descriptors that were registered by hand, and those of the node's own services.
    given: Vec<&'static [u8]>,
    /// The known descriptors, by service.
    known: BTreeMap<String, &'static [u8]>,
}

impl Reflection {
    /// Offers these services. `given` has the encoded descriptors that were registered by hand.
    pub(crate) fn new(services: Vec<Arc<Slot>>, callers: CallPolicy, given: Vec<&'static [u8]>) -> Self {
        let mut known = BTreeMap::new();
        for slot in &services {
            let service = slot.service();
            if let Some(set) = descriptors::given_for(service, &given) {
                slot.service.deliveries.learn(service, set);
                known.insert(service.to_owned(), set);
            } else if let Some(set) = descriptors::of(service) {
                known.insert(service.to_owned(), set);
            }
        }
        Self { services, callers, given, known }
    }

    /// Returns the encoded descriptors of these services, with all that they import, as far as they are known.
    pub(crate) fn descriptors_of<'a>(&self, services: &'a [String]) -> BTreeMap<&'a str, &'static [u8]> {
        services.iter().filter_map(|service| Some((service.as_str(), *self.known.get(service)?))).collect()
    }

    /// Returns the encoded descriptors of each service that has some.
    pub(crate) fn known(&self) -> BTreeMap<String, &'static [u8]> {
        self.known.clone()
    }

    /// Returns the slots of the two reflection services for clients. They show only what clients may call.
    ///
    /// # Errors
    /// Descriptors that contradict each other.
    pub(crate) fn for_clients(&self) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
        let mut services = Vec::new();
        let mut methods = HashSet::new();
        for slot in &self.services {
            let prefix = format!("/{}/", slot.service());
            let mut paths =
                if slot.is_built_in() { slot.service.deliveries.paths() } else { slot.facts().public.paths() };
            paths.retain(|path| path.starts_with(&prefix) && !self.callers.is_closed(slot.module(), path));
            if !paths.is_empty() {
                services.push(slot.service());
            }
            methods.extend(paths);
        }
        let files = outpost_proto::descriptors::retain_methods(&self.files()?, |path| methods.contains(path))?;
        slots(&files, &services)
    }

    /// Returns the slots of the two reflection services for operators. They show every service.
    ///
    /// # Errors
    /// Descriptors that contradict each other.
    pub(crate) fn for_operators(&self) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
        let services: Vec<&str> = self.services.iter().map(|slot| slot.service()).collect();
        slots(&self.files()?, &services)
    }

    fn files(&self) -> Result<Vec<u8>, prost::DecodeError> {
        outpost_proto::descriptors::merge(self.given.iter().chain(self.known.values()).copied())
    }
}

/// Returns the slots of reflection services that list `services`, and describe what is in `files`.
fn slots(files: &[u8], services: &[&str]) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
    let v1 = builder(files, services).with_service_name(SERVICES[0]).build_v1()?;
    let v1alpha = builder(files, services).with_service_name(SERVICES[1]).build_v1alpha()?;
    Ok([
        Arc::new(Slot::built_in(SERVICES[0], Box::new(Tonic(v1)))),
        Arc::new(Slot::built_in(SERVICES[1], Box::new(Tonic(v1alpha)))),
    ])
}

fn builder<'a>(files: &'a [u8], services: &[&str]) -> tonic_reflection::server::Builder<'a> {
    let mut builder = tonic_reflection::server::Builder::configure().register_encoded_file_descriptor_set(files);
    for service in services {
        builder = builder.with_service_name(*service);
    }
    builder
}
