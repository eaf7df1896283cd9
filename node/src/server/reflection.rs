//! Offers server reflection on all modules, wherever they are: every node has the whole program.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::options::deliveries;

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

/// Finds a service among descriptors that were registered by hand.
pub(crate) fn given_for(service: &str, given: &[&'static [u8]]) -> Option<&'static [u8]> {
    given.iter().copied().find(|set| deliveries(set, service).is_ok_and(|methods| !methods.is_empty()))
}

impl Reflection {
    /// Offers these services. `given` has the encoded descriptors that were registered by hand.
    pub(crate) fn new(services: Vec<Arc<Slot>>, callers: CallPolicy, given: Vec<&'static [u8]>) -> Self {
        let mut known = BTreeMap::new();
        for slot in &services {
            let service = slot.service();
            if let Some(set) = given_for(service, &given) {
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
        self.slots(|slot| self.callers.exposes(slot.module(), slot.facts().exposed))
    }

    /// Returns the slots of the two reflection services for operators. They show every service.
    ///
    /// # Errors
    /// Descriptors that contradict each other.
    pub(crate) fn for_operators(&self) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
        self.slots(|_| true)
    }

    fn slots(&self, shows: impl Fn(&Slot) -> bool) -> Result<[Arc<Slot>; 2], tonic_reflection::server::Error> {
        let files = outpost_proto::descriptors::merge(self.given.iter().chain(self.known.values()).copied())?;
        let builder = || {
            let builder = tonic_reflection::server::Builder::configure();
            let builder = builder.register_encoded_file_descriptor_set(&files);
            let told = self.services.iter().filter(|slot| shows(slot));
            told.fold(builder, |builder, slot| builder.with_service_name(slot.service()))
        };
        let v1 = builder().with_service_name(SERVICES[0]).build_v1()?;
        let v1alpha = builder().with_service_name(SERVICES[1]).build_v1alpha()?;
        Ok([
            Arc::new(Slot::built_in(SERVICES[0], Box::new(Tonic(v1)))),
            Arc::new(Slot::built_in(SERVICES[1], Box::new(Tonic(v1alpha)))),
        ])
    }
}
