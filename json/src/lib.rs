//! Translates between JSON and protobuf's wire format, and maps URLs to methods. Pure: all comes from descriptors.
//!
//! A node's ingress uses [`Api`], and the operator's tool uses [`Mapping`]. Both have the same reader and writer.
//!
//! ```text
//! descriptors ─▶ schema ─┬─▶ reader: JSON ─▶ wire bytes
//!                        ├─▶ writer: wire bytes ─▶ JSON
//!                        └─▶ api: methods, and their `google.api.http` rules ─▶ openapi
//! ```
//! The mapping is protobuf's own: <https://protobuf.dev/programming-guides/json/>.
//!
//! **Invariant:** no message is built in memory. Each direction is one pass from bytes to bytes.

mod api;
mod code;
mod comments;
mod error;
mod field_mask;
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

pub use api::Api;
pub use code::CODE_NAMES;
pub use comments::Comments;
pub use error::ReadError;
pub use http_body::HttpBody;
pub use http_rule::HttpRule;
pub use mapping::{JsonText, Mapping};
pub use method::Method;
pub use openapi::openapi;
pub use query::parameters;
pub use reader::{ReadOptions, UnknownNames};
pub use scalar::from_base64;
pub use writer::WriteOptions;
