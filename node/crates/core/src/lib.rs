//! The foundation of a node: clocks, sockets and threads, their simulated twins, and the settings.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may not use any other crate of the node. An edit here rebuilds all of them, so keep it small.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

pub mod config;
pub mod health;
pub mod histogram;
pub mod machine;
pub mod util;

/// Alias for a type-erased error type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Implements `Debug` using only the listed fields, for types whose other fields are not `Debug` or are too verbose.
#[macro_export]
macro_rules! debug_fields {
    ($type:ident { $($field:ident),* }) => {
        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($type))$(.field(stringify!($field), &self.$field))*.finish_non_exhaustive()
            }
        }
    };
}
