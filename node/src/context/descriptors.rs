//! The descriptors of the program's services. They are compiled in, and so known before any code of a module runs.

/// The descriptors of a service. Generated code submits them, one for each service.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "generated code makes it, in a constant")]
pub struct ServiceDescriptors {
    /// The full name of the service.
    pub service: &'static str,
    /// An encoded `FileDescriptorSet`: the service's file and all that the file imports.
    pub descriptors: &'static [u8],
}

inventory::collect!(ServiceDescriptors);

/// Returns the descriptors of a service, if `outpost-build` generated its code.
pub(crate) fn of(service: &str) -> Option<&'static [u8]> {
    inventory::iter::<ServiceDescriptors>()
        .find(|described| described.service == service)
        .map(|described| described.descriptors)
}
