//! Metadata about the methods that are exposed to JSON clients.

use outpost_proto::{schema::Definition, signature::Signature};

use crate::schema::MessageId;

/// A gRPC method that can be called with JSON.
#[derive(Debug)]
pub struct JsonMethod {
    /// The gRPC path, such as `/shop.v1.Cart/Add`.
    pub path: String,
    pub(crate) input: MessageId,
    pub(crate) output: MessageId,
    /// Whether the method accepts a stream of requests.
    pub streams_requests: bool,
    /// Whether the method returns a stream of responses.
    pub streams_responses: bool,
    /// Whether the method is annotated with `option idempotency_level = NO_SIDE_EFFECTS;`.
    pub is_safe: bool,
    /// Whether the method has a key and belongs to a service with `option (outpost.v1.entities) = true;`.
    pub(crate) has_entity: bool,
    /// The method's types, if it is defined in Rust.
    pub(crate) signature: Option<Signature>,
}

impl JsonMethod {
    /// Returns `true` if the method has a single request and a single response.
    pub fn is_unary(&self) -> bool {
        !self.streams_requests && !self.streams_responses
    }

    /// Returns `true` if the method is defined in Rust and takes a key, which follows the method in its URL.
    pub fn has_key_in_url(&self) -> bool {
        self.signature.as_ref().is_some_and(|signature| signature.has_key)
    }

    /// Returns `true` if the method is defined in Rust and has an argument called `name`.
    pub fn has_argument(&self, name: &str) -> bool {
        let arguments = self.signature.as_ref().and_then(|signature| signature.arguments.schema.definitions.first());
        matches!(arguments, Some(Definition::Struct { fields, .. }) if fields.contains_key(name))
    }
}
