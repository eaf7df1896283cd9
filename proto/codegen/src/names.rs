//! Renames services and methods whose Rust names would collide with names in tonic's generated code.
//!
//! Only the Rust identifiers are affected. The names used on the wire do not change.

use std::collections::HashSet;

use prost_build::Service;

/// Type names that tonic's server modules use unqualified. A service trait with one of these names would shadow the
/// type.
const RESERVED_TYPES: [&str; 22] = [
    "Arc",
    "B",
    "Body",
    "Box",
    "BoxFuture",
    "BoxStream",
    "Clone",
    "CompressionEncoding",
    "Context",
    "Default",
    "EnabledCompressionEncodings",
    "F",
    "Future",
    "InterceptedService",
    "Into",
    "Option",
    "Poll",
    "Send",
    "Service",
    "StdError",
    "Sync",
    "T",
];

/// Methods that tonic defines on every generated client.
const RESERVED_METHODS: [&str; 8] = [
    "accept_compressed",
    "connect",
    "max_decoding_message_size",
    "max_encoding_message_size",
    "new",
    "send_compressed",
    "with_interceptor",
    "with_origin",
];

/// Primitive types that prost substitutes for wrapper messages such as `google.protobuf.Int64Value`.
///
/// These must be fully qualified, because tonic would otherwise treat them as types defined in the package.
const PRIMITIVE_TYPES: [&str; 7] = ["bool", "f32", "f64", "i32", "i64", "u32", "u64"];

/// Resolves name collisions in `service`.
///
/// For example, a service named `Poll` becomes `PollService`, and a method named `connect` becomes `connect_`. Methods
/// whose names differ only in case or underscores are also disambiguated.
pub(crate) fn make_unique(service: &mut Service) {
    if RESERVED_TYPES.contains(&service.name.as_str()) {
        service.name.push_str("Service");
    }
    let mut taken: HashSet<String> = RESERVED_METHODS.map(str::to_owned).into();
    for method in &mut service.methods {
        while !taken.insert(method.name.clone()) {
            method.name.push('_');
        }
        for message in [&mut method.input_type, &mut method.output_type] {
            if PRIMITIVE_TYPES.contains(&message.as_str()) {
                message.insert_str(0, "::core::primitive::");
            }
        }
    }
}
