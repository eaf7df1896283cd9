//! Describes a method as JSON clients see it.

use crate::schema::MessageId;

/// A method of a service.
#[derive(Debug)]
pub struct Method {
    /// The path of gRPC: `/shop.v1.Cart/Add`.
    pub path: String,
    pub(crate) input: MessageId,
    pub(crate) output: MessageId,
    /// Whether the method takes a stream.
    pub streams_requests: bool,
    /// Whether the method answers with a stream.
    pub streams_responses: bool,
    /// Whether the method has `option idempotency_level = NO_SIDE_EFFECTS;`.
    pub is_safe: bool,
}

impl Method {
    /// Returns whether the method takes one message, and answers with one.
    pub fn is_unary(&self) -> bool {
        !self.streams_requests && !self.streams_responses
    }
}
