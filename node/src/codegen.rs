//! Re-exports the items that generated code uses. Not a public API: code that one version of `outpost-build` generates
//! compiles only with the same version of this crate.

pub use bytes::Bytes;
pub use inventory;

pub use crate::{
    call::{
        BoxStream, CallFuture, CarriedFuture, Carries, Direct, Route, box_stream, carry, carry_nothing,
        descriptors::Described,
    },
    module::{Limits, Reach, built, entities::EntityService},
};
