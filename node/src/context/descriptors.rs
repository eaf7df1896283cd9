//! The descriptors of the program's services. They are compiled in, and so known before any code of a module runs.

use outpost_proto::options::deliveries;

/// The descriptors of a service. Generated code submits them, one for each service.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "generated code makes it, in a constant")]
pub struct ServiceDescriptors {
    /// The full name of the service.
    pub service: &'static str,
    /// An encoded `FileDescriptorSet`: the service's file and all that the file imports.
    pub descriptors: &'static [u8],
    /// An encoded `FileDescriptorSet` of the application's own files, with their comments.
    pub comments: &'static [u8],
}

inventory::collect!(ServiceDescriptors);

/// Returns the descriptors of a service, if `outpost-build` generated its code.
pub(crate) fn of(service: &str) -> Option<&'static [u8]> {
    find(service).map(|described| described.descriptors)
}

/// Finds a service among descriptors that were registered by hand.
pub(crate) fn given_for(service: &str, given: &[&'static [u8]]) -> Option<&'static [u8]> {
    given.iter().copied().find(|set| deliveries(set, service).is_ok_and(|methods| !methods.is_empty()))
}

/// Returns the descriptors with comments, if `outpost-build` generated the code of a service.
pub(crate) fn comments(service: &str) -> Option<&'static [u8]> {
    find(service).map(|described| described.comments)
}

fn find(service: &str) -> Option<&'static ServiceDescriptors> {
    inventory::iter::<ServiceDescriptors>().find(|described| described.service == service)
}
