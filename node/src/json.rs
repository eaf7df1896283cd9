//! Translates between JSON and protobuf's wire format, and maps URLs to methods. Pure: all comes from descriptors.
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
mod http_rule;
mod openapi;
mod reader;
mod scalar;
mod schema;
mod template;
#[cfg(test)]
mod tests;
mod well_known;
mod writer;

pub(crate) use api::{Api, Method};
pub(crate) use http_rule::HttpRule;
pub(crate) use openapi::openapi;
pub(crate) use scalar::from_base64;

/// The most messages within one another. Decoders of protobuf have the same limit.
const MAX_DEPTH: usize = 100;

/// Returns the name of a gRPC code in the Connect protocol: `not_found`.
pub(crate) fn code_name(code: usize) -> String {
    outpost_proto::codes::NAMES[code].to_ascii_lowercase().replace("cancelled", "canceled")
}
