//! The wire protocol of an Outpost cluster.
//!
//! ```text
//! node ──serves──▶ outpost.admin.v1.Admin ◀──calls── outpost (the CLI)
//! node ──serves──▶ outpost.cluster.v1.*   ◀──calls── another node
//! an application's .proto files ──import──▶ outpost/v1/options.proto
//! ```
//!
//! This crate defines the messages that nodes exchange with each other and with the CLI. Changes must be backward
//! compatible, because consecutive releases run side by side during a rolling upgrade.

pub mod audit;
#[cfg(feature = "grpc")]
pub mod codec;
#[cfg(feature = "grpc")]
pub mod codes;
pub mod compat;
pub mod delivery;
pub mod describe;
pub mod descriptors;
pub mod external;
pub mod graph;
pub mod id;
pub mod keys;
pub mod options;
pub mod protocol;
pub mod routing;
#[allow(missing_docs, reason = "the fields are named after what they hold")]
pub mod schema;
pub mod shard;
pub mod signature;
pub mod text;

/// The admin API used by the CLI (`outpost.admin.v1`).
pub mod admin {
    /// Generated types for version 1 of the admin API.
    #[allow(
        missing_docs,
        unreachable_pub,
        clippy::allow_attributes_without_reason,
        clippy::missing_errors_doc,
        reason = "generated code"
    )]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/outpost.admin.v1.rs"));
    }
}

/// The node-to-node API (`outpost.cluster.v1`).
pub mod cluster {
    /// Generated types for version 1 of the node-to-node API.
    #[allow(
        missing_docs,
        unreachable_pub,
        clippy::allow_attributes_without_reason,
        clippy::missing_errors_doc,
        clippy::enum_variant_names,
        clippy::large_enum_variant,
        reason = "generated code"
    )]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/outpost.cluster.v1.rs"));
    }
}

/// The source of `outpost/v1/options.proto`, which applications can import from their own `.proto` files.
pub const OPTIONS: &str = include_str!("../proto/outpost/v1/options.proto");

/// Generated types for the options that applications can set in their `.proto` files (`outpost.v1`).
#[allow(missing_docs, unreachable_pub, clippy::allow_attributes_without_reason, reason = "generated code")]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/outpost.v1.rs"));
}
