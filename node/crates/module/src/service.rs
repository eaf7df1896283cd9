//! The runtime of services that are defined in Rust, with `#[outpost::service]`.
//!
//! ```text
//!                      ┌─ local: the values are moved ─────────────────────────────┬─▶ method
//! handle ─▶ arguments ─┴─ remote: `outpost.v1.Json` ═▶ server ─▶ decode and check ─┘
//! ```
//!
//! To the rest of the node, such a service is a gRPC service whose methods all take and return one protobuf message. Its
//! descriptors are written at startup, and carry the Rust types in an option.
//!
//! Generated code names a type's serde traits in only one place, where it creates the type's [`Codec`](codec::Codec). A
//! missing derive is therefore reported once.

pub mod codec;
pub mod definition;
pub mod envelope;
pub mod error;
pub mod handle;
pub mod metadata;
pub mod method;
pub mod refusal;
pub mod server;
