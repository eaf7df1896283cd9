//! Transcoding between JSON and the protobuf wire format, and routing of URLs to gRPC methods.
//!
//! This crate is driven entirely by descriptors and performs no I/O. The node ingress uses [`JsonApi`] and the CLI uses
//! [`Mapping`]; both share the same reader and writer.
//!
//! ```text
//! descriptors ─▶ schema ─┬─▶ reader: JSON ─▶ wire bytes
//!                        ├─▶ writer: wire bytes ─▶ JSON
//!                        └─▶ api: methods and their `google.api.http` rules ─▶ openapi
//! ```
//! The JSON format follows the standard protobuf mapping: <https://protobuf.dev/programming-guides/json/>. A method that
//! is defined in Rust needs no mapping, because its messages carry JSON in an envelope. `generated` gives the serde
//! implementations of generated messages the same format.
//!
//! **Invariant:** transcoding never materializes a message in memory. Both directions convert bytes to bytes in a single pass.

mod api;
mod code;
mod comments;
mod envelope;
mod error;
mod field_mask;
#[doc(hidden)]
pub mod generated;
mod http_body;
mod http_rule;
mod mapping;
mod method;
mod openapi;
mod query;
mod reader;
mod scalar;
mod schema;
mod template;
#[cfg(test)]
mod tests;
mod well_known;
mod wire;
mod writer;

pub use api::JsonApi;
pub use code::CODE_NAMES;
pub use comments::Comments;
pub use envelope::{unwrap_json, wrap_json};
pub use error::ReadError;
pub use http_body::HttpBody;
pub use http_rule::HttpRule;
pub use mapping::{JsonText, Mapping};
pub use method::JsonMethod;
pub use openapi::openapi;
pub use query::parameters;
pub use reader::{ReadOptions, UnknownNames};
pub use scalar::from_base64;
pub use writer::WriteOptions;
