//! Re-exports the items that generated code uses. Not a public API: code that one version of `outpost-build` generates
//! compiles only with the same version of this crate.

pub use bytes::Bytes;
pub use inventory;

pub use crate::{
    call::route::{Route, box_stream},
    context::{
        descriptors::ServiceDescriptors,
        direct_response::{BoxStream, CallFuture},
    },
    entity::EntityService,
    host::{
        encoded::{EncodedFuture, EncodedService, carry, carry_nothing},
        local::Direct,
    },
    module::{Limits, Reach, built},
};
