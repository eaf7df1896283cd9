//! Defines the wire contract of an Outpost cluster.
//!
//! ```text
//! node ──serves──▶ outpost.admin.v1.Admin ◀──calls── outpost (the operator's tool)
//! node ──serves──▶ outpost.cluster.v1.*   ◀──calls── another node
//! an application's .proto files ──import──▶ outpost/v1/options.proto
//! ```
//!
//! This crate defines everything that two nodes, or a node and a tool, send to each other, and nothing else. The next
//! release must understand this one while a rollout is half done.

pub mod audit;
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
pub mod shard;
pub mod text;

/// `outpost.admin.v1`: the API that the operator's tool calls.
pub mod admin {
    /// Version 1.
    #[allow(
        missing_docs,
        unreachable_pub,
        clippy::allow_attributes_without_reason,
        clippy::missing_errors_doc,
        reason = "generated from the commented .proto file"
    )]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/outpost.admin.v1.rs"));
    }
}

/// `outpost.cluster.v1`: the API between nodes.
pub mod cluster {
    /// Version 1.
    #[allow(
        missing_docs,
        unreachable_pub,
        clippy::allow_attributes_without_reason,
        clippy::missing_errors_doc,
        clippy::enum_variant_names,
        clippy::large_enum_variant,
        reason = "generated from the commented .proto file"
    )]
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/outpost.cluster.v1.rs"));
    }
}

/// The text of `outpost/v1/options.proto`, which an application's `.proto` files may import.
pub const OPTIONS: &str = include_str!("../proto/outpost/v1/options.proto");

/// `outpost.v1`: the options that an application's `.proto` files can set.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    reason = "generated from the commented .proto file"
)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/outpost.v1.rs"));
}
