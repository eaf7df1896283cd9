//! Writes the descriptors of a service that is defined in Rust, so that a node can treat it like any other.

use prost::Message as _;
use prost_types::{SourceCodeInfo, method_options::IdempotencyLevel, source_code_info::Location};

use super::{File, FileSet, Method, MethodOptions, Service, ServiceOptions};
use crate::{
    signature::{ENVELOPE, Signature},
    v1::Keyless,
};

/// An encoded `FileDescriptorSet` with `outpost/v1/options.proto` and its imports.
const OPTIONS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/options.bin"));

/// The field numbers of `FileDescriptorProto.service` and `ServiceDescriptorProto.method`.
pub(crate) const SERVICE_FIELD: i32 = 6;
pub(crate) const METHOD_FIELD: i32 = 2;

/// A method of a Rust service.
#[derive(Debug, Clone, Default)]
pub struct RustMethod {
    /// The name on the wire.
    pub name: &'static str,
    /// The text that reflection and OpenAPI show for the method.
    pub comment: String,
    /// The method's types, or `None` if they are defined in a `.proto` file.
    pub signature: Option<Signature>,
    /// Whether calls name a key.
    pub has_key: bool,
    /// Whether the method returns a stream.
    pub is_stream: bool,
    /// Whether the method only reads its entity.
    pub is_read_only: bool,
    /// Whether a call can be retried after its response was lost.
    pub is_idempotent: bool,
    /// Whether clients are never allowed to call the method.
    pub is_internal: bool,
    /// Whether the method will be removed in the next release.
    pub is_retired: bool,
    /// Name of the event that the method subscribes to.
    pub event: Option<String>,
    /// The method whose replies this one receives, in the format of the `reply_to` option.
    pub reply_to: Option<String>,
}

/// Returns an encoded `FileDescriptorSet` that defines the service with the fully qualified name `name`.
#[must_use]
pub fn descriptors(name: &str, comment: &str, has_entities: bool, methods: Vec<RustMethod>) -> Vec<u8> {
    let (package, short_name) = name.rsplit_once('.').unwrap_or(("", name));
    let mut location = vec![comment_at(vec![SERVICE_FIELD, 0], comment)];
    for (index, method) in (0..).zip(&methods) {
        location.push(comment_at(vec![SERVICE_FIELD, 0, METHOD_FIELD, index], &method.comment));
    }
    let service = Service {
        name: short_name.to_owned(),
        method: methods.into_iter().map(|method| describe(method, has_entities)).collect(),
        options: Some(ServiceOptions { entities: has_entities }),
    };
    let file = File {
        name: format!("outpost/services/{name}.proto"),
        package: package.to_owned(),
        dependency: vec!["outpost/v1/options.proto".to_owned()],
        service: vec![service],
        source_code_info: Some(SourceCodeInfo { location }),
        syntax: "proto3".to_owned(),
    };
    // Concatenating two messages merges their repeated fields.
    [OPTIONS, &FileSet { file: vec![file] }.encode_to_vec()].concat()
}

fn comment_at(path: Vec<i32>, comment: &str) -> Location {
    Location { path, span: vec![0, 0, 0], leading_comments: Some(comment.to_owned()), ..Location::default() }
}

fn describe(method: RustMethod, has_entities: bool) -> Method {
    let idempotency_level = if method.is_read_only {
        IdempotencyLevel::NoSideEffects
    } else if method.is_idempotent {
        IdempotencyLevel::Idempotent
    } else {
        IdempotencyLevel::IdempotencyUnknown
    };
    let keyless = if has_entities && !method.has_key { Keyless::Any } else { Keyless::Unspecified };
    let input = if method.reply_to.is_some() { "outpost.v1.Reply" } else { ENVELOPE };
    let signature = method.signature.map(|it| serde_json::to_string(&it).expect("a signature only has string keys"));
    let options = MethodOptions {
        idempotency_level: idempotency_level.into(),
        method_key: method.has_key.then(|| "key".to_owned()),
        keyless: keyless.into(),
        internal: method.is_internal,
        subscribe: method.event.is_some(),
        retired: method.is_retired,
        reply_to: method.reply_to,
        signature,
        event: method.event,
    };
    Method {
        name: method.name.to_owned(),
        input_type: format!(".{input}"),
        output_type: format!(".{ENVELOPE}"),
        options: Some(options),
        client_streaming: false,
        server_streaming: method.is_stream,
    }
}
